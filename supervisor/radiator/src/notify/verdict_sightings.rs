//! The problems of the verdict, as the member that speaks for the home publishes them to the tracker.

use crate::notify::outbox::{is_folded, may_be_folded, stand_in_key};
use crate::notify::problem_tracker::{Sighting, Sightings, all_gone, open_under};
use std::time::Duration;
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::{Condition, Verdict};
use thermidor_model::backup::Subject;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_AFTER_MS, BEGUN_TOPIC, ENDED_TOPIC, with_full_stop};
use thermidor_model::sentences::reasons::{first_sentence, without_last_output};
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::state::{Event, Turn, Weight};
use thermidor_model::{Problem, ProblemCode, State};

/// How long a problem must stay away, ms; the longer time if it has come back within an hour.
const ENDED_AFTER_MS: u64 = 60_000;
const ENDED_AGAIN_AFTER_MS: u64 = 30 * 60_000;
const HOUR_MS: u64 = 3_600_000;

/// A failure that was held back for its cause is sent after all, if no cause is sent for so long.
const UNEXPLAINED_MAX: Duration = Duration::from_millis(BEGUN_AFTER_MS + 60_000);

/// Whether the part that finds such a problem itself says when it begins and when it ends.
fn has_own_events(code: &ProblemCode) -> bool {
    use ProblemCode::*;
    matches!(
        code,
        Superseded
            | ServiceSick
            | PartUnwell
            | Heat
            | Price
            | HeaterUnwatched
            | BackupAtRisk
            | VolumeDegraded
            | FriendKit
    )
}

/// Whether the radiator that would report a problem is away, the volume is not mounted or still lacks copies, or the
/// service or its web server has still not come back. Then it has not ended.
fn is_unknown(state: &State, id: &str, home: &HomeStatus) -> bool {
    let needed = services_of(state, id);
    let lines = home.services.iter().filter(|line| needed.contains(&line.name.as_str()));
    let mut conditions = lines.map(|line| (line.name.as_str(), Condition::of(home, line)));
    let is_absent = |it: Condition| it < Condition::Running && it != Condition::Unhealthy;
    match id.split('/').collect::<Vec<_>>()[..] {
        [code, "radiator", name]
            if ProblemCode::from(code.to_owned()) != ProblemCode::RadiatorUnreachable =>
        {
            home.radiators.iter().any(|line| line.name == name && line.power_w.is_none())
        }
        [code, "volume", name]
            if ProblemCode::from(code.to_owned()) == ProblemCode::VolumeDegraded
                && lacks_copies(state, name) =>
        {
            true
        }
        [_, "service", name] => {
            conditions.any(|(service, it)| is_absent(it) || service == name && it == Condition::Unhealthy)
        }
        _ => conditions.any(|(_, it)| is_absent(it)),
    }
}

/// The services that must run for a problem to be seen.
fn services_of<'a>(state: &'a State, id: &'a str) -> Vec<&'a str> {
    match Vec::from_iter(id.split('/'))[..] {
        [code, "service", name] if ProblemCode::from(code.to_owned()) == ProblemCode::SiteFailing => {
            let server = state.spec().and_then(|spec| spec.web_server());
            [name].into_iter().chain(server.map(|(server, ..)| server.as_str())).collect()
        }
        [_, "service", name] => vec![name],
        [_, "volume", name] => Vec::from_iter(state.volumes.get(name).map(|it| it.service.as_str())),
        _ => Vec::new(),
    }
}

/// "stopped" or "removed", if a person has done that to a service.
fn given_up(state: &State, service: &str) -> Option<&'static str> {
    match state.spec()?.services.contains_key(service) {
        true => state.overrides.stopped.contains(service).then_some("stopped"),
        false => Some("removed"),
    }
}

/// A consequence gets the remedy of its cause. The details come last, because a phone shows only the first lines.
fn message(verdict: &Verdict, problem: &Problem) -> String {
    // Events are not sealed, and a build may print anything.
    let (title, text) = (without_last_output(problem.heading()), without_last_output(&problem.text));
    let details = (text != title).then(|| format!("Details: {text}"));
    let cause = cause_of(verdict, problem);
    let mut parts = vec![title.to_owned()];
    parts.extend(problem.meaning.clone());
    parts.extend(cause.map(|it| format!("Cause: {}", without_last_output(it.heading()))));
    let results = verdict.consequences(problem).into_iter().map(|it| without_last_output(it.heading()));
    parts.extend(results.filter(|it| *it != title).map(|it| format!("As a result: {it}")));
    parts.dedup();
    parts.extend(cause.unwrap_or(problem).remedy());
    parts.extend(details);
    Vec::from_iter(parts.iter().map(|it| with_full_stop(it))).join(" ")
}

fn cause_of<'v>(verdict: &'v Verdict, problem: &Problem) -> Option<&'v Problem> {
    let id = problem.cause.as_ref()?;
    verdict.problems.iter().find(|it| it.cause.is_none() && it.id() == *id)
}

fn sent_event<'s>(state: &'s State, problem: &Problem) -> Option<&'s Event> {
    state.open_problem(&problem.id()).filter(|it| it.weight == Weight::Mail)
}

/// Whether the message of its cause says enough. It does not if something worse has begun since that was sent. What had
/// begun before is recorded within [`BEGUN_AFTER_MS`].
fn is_covered(state: &State, problem: &Problem, cause: &Problem, now: UnixMs) -> bool {
    problem.severity >= cause.severity
        || state.open_problem(&problem.id()).is_some()
        || sent_event(state, cause).is_some_and(|sent| now.abs_diff(sent.at_ms) <= BEGUN_AFTER_MS)
}

/// Takes over the failure that a `sick/` or `volume/` event reports, if it follows from another problem. The outbox then
/// sends neither that event nor its all-clear.
fn stand_in(
    state: &State,
    verdict: &Verdict,
    codes: &[ProblemCode],
    event: &Event,
    now: UnixMs,
) -> Option<(String, Sighting)> {
    let (key, (_, name)) = stand_in_key(&event.key).zip(event.key.split_once('/'))?;
    let problem =
        verdict.problems.iter().find(|it| codes.contains(&it.code) && it.subject.name() == Some(name));
    let cause = problem.and_then(|it| cause_of(verdict, it)).filter(|it| !has_own_events(&it.code));
    let is_cause_sent = cause.is_some_and(|it| sent_event(state, it).is_some());
    let text = problem.map_or_else(|| event.text.clone(), |it| message(verdict, it));
    let open = state.open_event(&key);
    // It has failed once more under the same note, or just as that was closed. Waiting anew each time might never end.
    let is_relapse = open.is_none_or(|it| it.number < event.number)
        && event.turn != Some(Turn::Recovery)
        && is_folded(state, event);
    let sighting = if open.is_some() && is_cause_sent {
        Sighting::Consequence(Duration::ZERO, text)
    } else if is_relapse {
        Sighting::Present(Duration::ZERO, text)
    } else if open.is_none() {
        // No volume falls below its durability silently, and a message that has left can't name it any more.
        let is_grave = problem?.severity < cause?.severity || problem?.code == ProblemCode::VolumeDegraded;
        let is_news = is_grave && is_cause_sent;
        (!is_news && may_be_folded(state, event, now))
            .then_some(Sighting::Consequence(Duration::ZERO, text))?
    } else if problem.is_some_and(|it| !it.needs_a_person()) {
        Sighting::Present(Duration::from_millis(HOUR_MS), text)
    } else {
        Sighting::Present(UNEXPLAINED_MAX, text)
    };
    Some((key, sighting))
}

fn lacks_copies(state: &State, volume: &str) -> bool {
    state.volumes.get(volume).is_some_and(|it| it.in_sync.len() < it.durability as usize)
}

/// `now` is the wall clock.
pub fn of(state: &State, home: &HomeStatus, verdict: &Verdict, now: UnixMs) -> Sightings {
    let mut all = without_watcher(state);
    for (id, begun) in open_under(state, &format!("{BEGUN_TOPIC}/")) {
        let ended_before = state.last_told(&format!("{ENDED_TOPIC}/{id}"));
        let has_returned = ended_before.is_some_and(|ended| begun.at_ms.abs_diff(ended.at_ms) < HOUR_MS);
        let after_ms = if has_returned { ENDED_AGAIN_AFTER_MS } else { ENDED_AFTER_MS };
        let lasted = rounded_duration((now + BEGUN_AFTER_MS).saturating_sub(begun.at_ms + after_ms));
        let how =
            match services_of(state, id).into_iter().find_map(|name| Some((name, given_up(state, name)?))) {
                Some((name, fate)) => format!("closed after {lasted}, because {name} was {fate}"),
                None if is_unknown(state, id, home) => continue,
                None => format!("solved after {lasted}"),
            };
        let text = format!("{how}: {}", first_sentence(&begun.text));
        all.insert(begun.key.clone(), Sighting::Gone(Duration::from_millis(after_ms), text));
    }
    // An unarmed tie-breaker is a notice until the tracker has seen it last.
    let is_tracked = |it: &&Problem| {
        (it.needs_a_person() || it.code == ProblemCode::TieBreakerUnarmed) && !has_own_events(&it.code)
    };
    let causes = verdict.causes();
    // The causes come last, so that they win where a consequence has the same key.
    let consequences = causes.iter().flat_map(|cause| {
        verdict.consequences(cause).into_iter().map(move |it| (it, is_covered(state, it, cause, now)))
    });
    for (problem, is_quiet) in
        consequences.chain(causes.iter().map(|it| (*it, false))).filter(|(it, _)| is_tracked(it))
    {
        let after = match cause_of(verdict, problem) {
            _ if problem.code == ProblemCode::MachineReturned => Duration::ZERO,
            Some(cause) if !is_quiet && sent_event(state, cause).is_none() => UNEXPLAINED_MAX,
            _ => Duration::from_millis(BEGUN_AFTER_MS),
        };
        let sighting = if is_quiet { Sighting::Consequence } else { Sighting::Present };
        let key = format!("{BEGUN_TOPIC}/{}", problem.id());
        all.insert(key, sighting(after, message(verdict, problem)));
    }
    for (_, event) in open_under(state, "sick/") {
        all.extend(stand_in(
            state,
            verdict,
            &[ProblemCode::ServiceSick, ProblemCode::PartUnwell],
            event,
            now,
        ));
    }
    let degraded = state.volumes.keys().filter(|name| lacks_copies(state, name.as_str()));
    for event in degraded.filter_map(|name| state.last_told(&format!("volume/{name}"))) {
        all.extend(stand_in(state, verdict, &[ProblemCode::VolumeDegraded], event, now));
    }
    all
}

/// The problems that have ended in a way that nothing else reports, as by the removal of their subject.
fn without_watcher(state: &State) -> Sightings {
    let is_room = |name: &str| {
        state.members.values().any(|it| it.name.as_str() == name)
            && state.spec().is_some_and(|spec| spec.radiators.contains_key(name))
    };
    let is_failure = |key: &str| state.last_told(key).is_some_and(|it| it.turn == Some(Turn::Failure));
    let mail =
        |service: &str| state.mail_services().find(|(name, _)| name.as_str() == service).map(|(_, it)| it);
    let open = ["sick/", "heat/", "air/", "dkim/", "relay/", "certificate/", "volume/", "backup/", "shares/"]
        .into_iter()
        .flat_map(|topic| all_gone(state, topic));
    open.filter(|(key, _)| match Vec::from_iter(key.split('/'))[..] {
        ["sick", service] => given_up(state, service).is_some(),
        ["heat" | "air", room, _, ..] => !is_room(room),
        ["certificate", service] => mail(service).is_none(),
        ["relay", service, "fails"] => {
            let last = state.last_told_of(&[key.clone(), format!("relay/{service}/works")]);
            last.is_some_and(|it| it.key == *key)
                && mail(service).is_none_or(|it| it.features.relays.is_empty())
        }
        ["dkim", service, "failure"] => {
            mail(service).is_none_or(|it| !it.features.dkim)
                || state.told_under(&format!("dkim/{service}/")).last().is_some_and(|it| it.key != *key)
        }
        ["volume", name] => is_failure(key) && !lacks_copies(state, name),
        ["backup" | "shares", ..] => is_failure(key) && !has_failing_backup(state, key),
        _ => false,
    })
    .collect()
}

/// Whether a declared backup still fails at the place or friend with which this key ends.
fn has_failing_backup(state: &State, key: &str) -> bool {
    let at = key.rsplit('/').next().unwrap_or_default();
    let backups =
        state.spec().into_iter().flat_map(|spec| spec.services.values()).filter_map(|it| it.backup.as_ref());
    let mut places = backups
        .flat_map(|it| it.places().chain(it.spread.clone()))
        .chain(state.backup_places().map(|(name, _)| name.clone()));
    let is_declared = |subject: &Subject| {
        *subject == Subject::HomeItself || given_up(state, subject.as_str()) != Some("removed")
    };
    let mut records =
        state.backups.iter().filter(|(subject, _)| is_declared(subject)).flat_map(|(_, all)| all);
    places.any(|it| it.as_str() == at)
        && records.any(|(place, record)| {
            let holder = record.spread.as_ref().and_then(|spread| spread.holders.get(at));
            (place.as_str() == at && record.failure.is_some())
                || holder.is_some_and(|it| it.trouble.is_some())
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::outbox::{SentFailures, due_mail, last_word, late_notes};
    use crate::notify::problem_tracker::Episodes;
    use thermidor_api::verdict::Level;
    use thermidor_model::spec::{RecipeSpec, ServiceSpec};
    use thermidor_model::testing::{box_volume, flood, mail, mail_on, serving_home};
    use thermidor_model::{Command, ProblemSubject, Proposal};

    struct Watched {
        state: State,
        home: HomeStatus,
        events: Episodes,
        began: std::time::Instant,
        now: UnixMs,
        /// The lines of all messages.
        sent: Vec<String>,
        failures: SentFailures,
    }

    impl Watched {
        fn new() -> Self {
            let mut state = serving_home(3, 1);
            state.notified = state.next_event - 1;
            let mut home = HomeStatus::of(&state, None);
            home.radiators.iter_mut().for_each(|line| line.power_w = Some(10.0));
            Self {
                state,
                home,
                events: Episodes::default(),
                began: std::time::Instant::now(),
                now: HOUR_MS,
                sent: Vec::new(),
                failures: SentFailures::new(),
            }
        }

        /// The texts of the events in so many minutes.
        fn pass(&mut self, minutes: u64, is_full: bool) -> Vec<String> {
            self.pass_with(minutes, Vec::from_iter(is_full.then(full_disk)))
        }

        fn tell(&mut self, weight: Weight, key: &str, text: &str) {
            let command = Command::Tell { weight, key: key.into(), text: text.into() };
            self.state.apply(&Proposal { at_ms: self.now, command });
        }

        /// Records an event as the state machine does.
        fn tell_turn(&mut self, turn: Turn, key: &str, text: &str) {
            thermidor_model::testing::tell_turn(&mut self.state, self.now, key, text, turn);
        }

        fn declare(&mut self, name: &str, service: ServiceSpec) {
            self.state.declared.as_mut().unwrap().spec.services.insert(name.parse().unwrap(), service);
        }

        fn pass_with(&mut self, minutes: u64, problems: Vec<Problem>) -> Vec<String> {
            let verdict =
                Verdict { level: Level::Good, text: String::new(), problems, to_do: Vec::new(), plugs: None };
            let mut texts = Vec::new();
            for _ in 0..minutes * 6 {
                self.now += 10_000;
                let seen = of(&self.state, &self.home, &verdict, self.now);
                for command in self
                    .events
                    .due(&self.state, seen, self.began + Duration::from_millis(self.now))
                    .into_values()
                {
                    self.state.apply(&Proposal { at_ms: self.now, command });
                    texts.push(self.state.events.back().unwrap().text.clone());
                }
                assert!(last_word(&self.state, self.now).is_none());
                for note in late_notes(&self.state, &mut self.failures) {
                    self.tell(Weight::Mail, &note.key, &note.text);
                }
                if let Some(digest) = due_mail(&self.state, self.now) {
                    self.failures.extend(digest.failures);
                    self.state.notified = digest.up_to;
                    self.sent.extend(digest.body.lines().map(str::to_owned));
                }
            }
            texts
        }
    }

    fn full_disk() -> Problem {
        let full = Problem::new(ProblemCode::DiskFull, "cave: the disk is nearly full");
        full.about(ProblemSubject::Radiator { name: "cave".into() }).with_hint("free some space")
    }

    fn consequence(code: ProblemCode, subject: impl Into<ProblemSubject>) -> Problem {
        Problem {
            cause: Some(full_disk().id()),
            ..Problem::new(code, "it suffers").about(subject).with_hint("look at it")
        }
    }

    const WITH_RESULT: &str = "cave: the disk is nearly full. As a result: it suffers. Free some space.";
    const BEGUN: &str = "cave: the disk is nearly full. Free some space.";

    #[test]
    fn a_problem_is_told_once_when_it_begins_and_once_when_it_ends_whoever_leads() {
        let mut watched = Watched::new();
        assert_eq!([watched.pass(1, true), watched.pass(5, false)], [[""; 0]; 2], "it has passed by itself");
        assert_eq!(watched.pass(10, true), [BEGUN]);
        watched.events = Episodes::default();
        flood(&mut watched.state);
        assert_eq!(watched.pass(20, true), [""; 0]);
        assert_eq!(watched.pass(60, false), ["solved after 30 min: cave: the disk is nearly full"]);
    }

    #[test]
    fn an_unarmed_tie_breaker_is_told_if_it_lasts() {
        let mut unarmed = Problem::new(ProblemCode::TieBreakerUnarmed, "nas is away");
        unarmed.severity = thermidor_model::problem::Severity::Notice;
        let mut watched = Watched::new();
        assert_eq!(watched.pass_with(1, vec![unarmed.clone()]), [""; 0]);
        assert_eq!(watched.pass_with(5, vec![unarmed]), ["nas is away."]);
    }

    #[test]
    fn a_problem_that_comes_and_goes_is_told_twice_and_its_last_word_is_true() {
        let mut watched = Watched::new();
        let all: Vec<String> =
            (0..20).flat_map(|_| [watched.pass(5, true), watched.pass(5, false)].concat()).collect();
        assert_eq!((all.len(), all[2].as_str()), (3, BEGUN), "{all:?}");
        assert!(watched.pass(60, false)[0].starts_with("solved"));
    }

    #[test]
    fn a_service_that_is_down_for_another_reason_is_not_solved() {
        let Watched { state, home, .. } = Watched::new();
        assert!(is_unknown(&state, "service-waiting/service/mail", &home));
        assert!(!is_unknown(&state, "service-waiting/service/removed", &home));
    }

    #[test]
    fn a_problem_has_not_ended_while_its_radiator_is_away() {
        let mut watched = Watched::new();
        watched.pass(10, true);
        watched.home.radiators.iter_mut().for_each(|line| line.power_w = None);
        assert_eq!(watched.pass(60, false), [""; 0]);
    }

    #[test]
    fn what_was_sent_about_a_stopped_service_or_a_former_room_is_closed_and_not_called_solved() {
        let mut watched = Watched::new();
        for key in
            ["problem/service-down/service/mail", "sick/mail", "heat/attic/sensor", "heat/salon/sensor"]
        {
            watched.tell(Weight::Mail, key, key);
        }
        watched.state.overrides.stopped.insert(mail());
        assert_eq!(
            watched.pass(5, false),
            [
                "this no longer applies: heat/attic/sensor",
                "this no longer applies: sick/mail",
                "closed after 2 min, because mail was stopped: problem/service-down/service/mail"
            ]
        );
    }

    #[test]
    fn a_failure_that_the_state_machine_has_reported_is_closed_once_it_is_no_longer_declared() {
        let mut watched = Watched::new();
        let volume = box_volume();
        watched.state.volumes.get_mut(&volume).unwrap().in_sync = [1].into();
        for (key, text) in
            [("volume/box", "1 in sync, below its durability of 2"), ("backup/usb", "it fails: full")]
        {
            watched.tell_turn(Turn::Failure, key, text);
        }
        assert_eq!(watched.pass(5, false), ["this no longer applies: it fails: full"]);
        watched.state.volumes.get_mut(&volume).unwrap().durability = 1;
        assert_eq!(watched.pass(5, false).len(), 1);
        assert!(crate::notify::outbox::is_sent(watched.state.events.back().unwrap()));
    }

    #[test]
    fn missing_copies_are_sent_and_cleared_with_their_cause() {
        let mut watched = Watched::new();
        watched.home.services.clear();
        watched.state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1].into();
        watched.tell_turn(Turn::Failure, "volume/box", "1 in sync, below its durability of 2");
        watched.pass_with(90, vec![full_disk(), consequence(ProblemCode::VolumeDegraded, &box_volume())]);
        watched.state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1, 2].into();
        watched.tell_turn(Turn::Recovery, "volume/box", "box is in sync on cave");
        watched.pass(90, false);
        assert_eq!(watched.sent, [WITH_RESULT, "solved after 90 min: cave: the disk is nearly full"]);
    }

    #[test]
    fn missing_copies_are_not_solved_when_their_first_event_is_forgotten() {
        let mut watched = Watched::new();
        watched.home.services.clear();
        watched.state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1].into();
        watched.tell_turn(Turn::Failure, "volume/box", "1 in sync, below its durability of 2");
        watched.now += thermidor_model::memory::TOLD_FOR_MS / 2;
        watched.tell(Weight::Mail, "problem/volume-degraded/volume/box", "it has one copy");
        watched.now += thermidor_model::memory::TOLD_FOR_MS / 2 + HOUR_MS;
        watched.tell(Weight::Note, "job", "a job has ended");
        assert_eq!(watched.pass(5, false), [""; 0]);
        watched.state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1, 2].into();
        assert!(watched.pass(5, false)[0].starts_with("solved"));
    }

    #[test]
    fn an_unhealthy_service_is_sent_only_if_it_outlasts_its_cause_or_has_none() {
        let mut watched = Watched::new();
        watched.home.services.clear();
        watched.tell(Weight::Mail, "sick/mail", "it is sick");
        watched.pass_with(10, vec![full_disk(), consequence(ProblemCode::ServiceSick, &mail())]);
        assert_eq!(watched.sent, [WITH_RESULT]);
        watched.pass(10, false);
        for (key, text) in [
            ("well/mail", "it is well"),
            ("sick/mail", "it is sick again"),
            ("well/mail", "it is well again"),
        ] {
            watched.tell(Weight::Mail, key, text);
            watched.pass(5, false);
        }
        assert_eq!(
            watched.sent[2..],
            ["it is sick", "solved after 9 min: it is sick", "it is sick again", "it is well again"]
        );
    }

    #[test]
    fn a_failure_that_was_sent_gets_its_all_clear_although_a_late_note_takes_it_over() {
        // A note that has waited for a majority bears the time at which it was proposed.
        for proposed_after_ms in [10_000, 60_000] {
            let mut watched = Watched::new();
            watched.home.services.clear();
            watched.tell(Weight::Mail, "sick/mail", "it is sick");
            let (at_ms, key) = (watched.now + proposed_after_ms, stand_in_key("sick/mail").unwrap());
            watched.pass(1, false);
            let command = Command::Tell { weight: Weight::Note, key, text: "it suffers".into() };
            watched.state.apply(&Proposal { at_ms, command });
            watched.tell(Weight::Mail, "well/mail", "it is well");
            watched.pass(5, false);
            assert_eq!((watched.sent.len(), watched.failures.len()), (3, 0), "{:?}", watched.sent);
            assert!(watched.sent[2].starts_with("solved"), "{:?}", watched.sent);
        }
    }

    #[test]
    fn a_worse_consequence_is_sent_only_if_it_begins_after_its_cause_was_and_with_that_remedy() {
        let later = "it suffers. Cause: cave: the disk is nearly full. Free some space.";
        for (minutes, sent) in [(0, vec![WITH_RESULT]), (1, vec![WITH_RESULT]), (3, vec![BEGUN, later])] {
            let mut watched = Watched::new();
            watched.pass(minutes, true);
            watched.pass_with(10, vec![full_disk(), consequence(ProblemCode::ServiceDown, &mail())]);
            assert_eq!(watched.sent, sent);
        }
    }

    #[test]
    fn a_worse_consequence_is_sent_although_its_cause_comes_and_goes() {
        let (mut watched, down) = (Watched::new(), consequence(ProblemCode::ServiceDown, &mail()));
        for _ in 0..2 {
            watched.pass_with(1, vec![full_disk(), down.clone()]);
            watched.pass_with(1, vec![Problem { cause: None, ..down.clone() }]);
        }
        assert_eq!(watched.sent, ["it suffers. Look at it."]);
    }

    #[test]
    fn a_relapse_is_sent_at_once_also_if_the_note_of_the_first_failure_is_just_being_closed() {
        for is_closed in [false, true] {
            let mut watched = Watched::new();
            watched.tell(Weight::Mail, "sick/mail", "it is sick");
            watched.pass_with(1, vec![full_disk(), consequence(ProblemCode::ServiceSick, &mail())]);
            watched.tell(Weight::Mail, "well/mail", "it is well");
            watched.tell(Weight::Mail, "sick/mail", "it is sick again");
            if is_closed {
                watched.tell(Weight::Note, "solved/service-sick/service/mail", "solved");
            }
            watched.pass(1, false);
            assert_eq!(watched.sent, ["it is sick again"]);
        }
    }

    #[test]
    fn missing_copies_are_sent_after_an_old_cause_and_if_copying_does_not_end() {
        let text = "1, below its durability of 2";
        for (full_minutes, last) in [(9, text), (0, "it suffers. Look at it.")] {
            let mut watched = Watched::new();
            watched.pass(full_minutes, true);
            watched.state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1].into();
            watched.tell_turn(Turn::Failure, "volume/box", text);
            let degraded = consequence(ProblemCode::VolumeDegraded, &box_volume());
            watched.pass_with(1, vec![full_disk(), degraded.clone()]);
            let severity = thermidor_model::problem::Severity::Notice;
            watched.pass_with(61, vec![Problem { cause: None, severity, ..degraded }]);
            assert!(watched.sent.iter().any(|it| it == last), "{:?}", watched.sent);
        }
    }

    #[test]
    fn a_problem_is_closed_when_the_service_that_shows_it_is_stopped() {
        for (id, service) in [("volume-full/volume/box", "mail"), ("site-failing/service/mail", "web")] {
            let mut watched = Watched::new();
            let recipe = Some(RecipeSpec::Web(Default::default()));
            watched.declare("web", ServiceSpec { recipe, ..thermidor_model::testing::plain_service() });
            watched.home.services[0].name = service.into();
            watched.tell(Weight::Mail, &format!("problem/{id}"), "it fails");
            assert_eq!(watched.pass(5, false), [""; 0], "{service} is only down");
            watched.state.overrides.stopped.insert(service.parse().unwrap());
            watched.pass(5, false);
            assert_eq!(
                watched.sent[1..],
                [format!("closed after 7 min, because {service} was stopped: it fails")]
            );
        }
    }

    #[test]
    fn a_relay_and_a_dkim_key_get_one_all_clear_when_they_work() {
        let (mut watched, mut service) = (Watched::new(), mail_on(box_volume()));
        let Some(RecipeSpec::Mail(settings)) = &mut service.recipe else { unreachable!() };
        settings.features.dkim = true;
        watched.declare("mail", service);
        watched.tell(Weight::Mail, "dkim/mail/failure", "no key");
        watched.tell(Weight::Mail, "relay/mail/fails", "mail waits");
        watched.tell(Weight::Note, "relay/mail/works", "mail leaves");
        assert_eq!(watched.pass(5, false), [""; 0]);
        watched.tell(Weight::Note, "dkim/mail/key", "it has a key");
        watched.pass(5, false);
        assert_eq!(watched.sent, ["no key", "mail waits", "mail leaves", "this no longer applies: no key"]);
    }

    #[test]
    fn a_relay_a_dkim_key_and_a_certificate_get_one_all_clear_when_they_are_no_longer_declared() {
        for key in ["relay/mail/fails", "dkim/mail/failure", "certificate/mail"] {
            let mut watched = Watched::new();
            watched.tell(Weight::Mail, key, "it fails");
            watched.state.notified = watched.state.next_event - 1;
            watched.pass(5, false);
            assert_eq!(watched.sent, ["this no longer applies: it fails"], "{key}");
        }
    }
}
