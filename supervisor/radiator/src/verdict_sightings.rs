//! The problems of the verdict, as the member that speaks for the home publishes them to the tracker.

use crate::problem_tracker::{Sighting, Sightings, all_gone, open_under};
use std::time::Duration;
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::{Condition, Verdict};
use thermidor_model::backup::Subject;
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_AFTER_MS, BEGUN_TOPIC, ENDED_TOPIC, with_full_stop};
use thermidor_model::sentences::reasons::{first_sentence, without_last_output};
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::state::Turn;
use thermidor_model::{Problem, ProblemCode, State};

/// How long a problem must stay away, ms; the longer time if it has come back within an hour.
const ENDED_AFTER_MS: u64 = 60_000;
const ENDED_AGAIN_AFTER_MS: u64 = 30 * 60_000;
const HOUR_MS: u64 = 3_600_000;

/// Whether the part that finds such a problem itself says when it begins and when it ends.
fn has_own_events(code: &ProblemCode) -> bool {
    use ProblemCode::*;
    matches!(
        code,
        Superseded
            | ServiceSick
            | PartUnwell
            | Heat
            | HeaterUnwatched
            | BackupAtRisk
            | VolumeDegraded
            | FriendKit
    )
}

/// Whether the radiator that would report a problem is away, the volume is not mounted, or the service has still not come
/// back. Then it has not ended.
fn is_unknown(id: &str, home: &HomeStatus) -> bool {
    match id.split('/').collect::<Vec<_>>()[..] {
        [code, "radiator", name]
            if ProblemCode::from(code.to_owned()) != ProblemCode::RadiatorUnreachable =>
        {
            home.radiators.iter().any(|line| line.name == name && line.power_w.is_none())
        }
        [_, "volume", name] => home.volumes.iter().filter(|volume| volume.name == name).any(|volume| {
            let mut services = home.services.iter().filter(|line| line.name == volume.service);
            services
                .any(|line| ![Condition::Running, Condition::Unhealthy].contains(&Condition::of(home, line)))
        }),
        [_, "service", name] => {
            let mut services = home.services.iter().filter(|line| line.name == name);
            services.any(|line| Condition::of(home, line) < Condition::Running)
        }
        _ => false,
    }
}

/// "stopped" or "removed", if a person has done that to a service.
fn given_up(state: &State, service: &str) -> Option<&'static str> {
    match state.spec()?.services.contains_key(service) {
        true => state.overrides.stopped.contains(service).then_some("stopped"),
        false => Some("removed"),
    }
}

/// The details come last, because a phone shows only the first lines.
fn message(problem: &Problem) -> String {
    // Events are not sealed, and a build may print anything.
    let (title, text) = (without_last_output(problem.heading()), without_last_output(&problem.text));
    let details = (text != title).then(|| format!("Details: {text}"));
    let parts = [Some(title.to_owned()), problem.meaning.clone(), problem.remedy(), details];
    Vec::from_iter(parts.iter().flatten().map(|it| with_full_stop(it))).join(" ")
}

/// `now` is the wall clock.
pub fn of(state: &State, home: &HomeStatus, verdict: &Verdict, now: UnixMs) -> Sightings {
    let mut all = without_watcher(state);
    for (id, begun) in open_under(state, &format!("{BEGUN_TOPIC}/")) {
        let ended_before = state.last_told(&format!("{ENDED_TOPIC}/{id}"));
        let has_returned = ended_before.is_some_and(|ended| begun.at_ms.abs_diff(ended.at_ms) < HOUR_MS);
        let after_ms = if has_returned { ENDED_AGAIN_AFTER_MS } else { ENDED_AFTER_MS };
        let lasted = rounded_duration((now + BEGUN_AFTER_MS).saturating_sub(begun.at_ms + after_ms));
        let how = match id.split_once("/service/").and_then(|(_, name)| Some((name, given_up(state, name)?)))
        {
            Some((name, fate)) => format!("closed after {lasted}, because {name} was {fate}"),
            None if is_unknown(id, home) => continue,
            None => format!("solved after {lasted}"),
        };
        let text = format!("{how}: {}", first_sentence(&begun.text));
        all.insert(begun.key.clone(), Sighting::Gone(Duration::from_millis(after_ms), text));
    }
    let is_tracked = |it: &&Problem| it.needs_a_person() && !has_own_events(&it.code);
    let causes = verdict.causes();
    // The causes come last, so that they win where a consequence has the same key.
    let consequences = causes.iter().flat_map(|cause| {
        verdict.consequences(cause).into_iter().map(|it| (it, it.severity >= cause.severity))
    });
    for (problem, is_quiet) in
        consequences.chain(causes.iter().map(|it| (*it, false))).filter(|(it, _)| is_tracked(it))
    {
        let after_ms = if problem.code == ProblemCode::MachineReturned { 0 } else { BEGUN_AFTER_MS };
        let sighting = if is_quiet { Sighting::Consequence } else { Sighting::Present };
        let key = format!("{BEGUN_TOPIC}/{}", problem.id());
        all.insert(key, sighting(Duration::from_millis(after_ms), message(problem)));
    }
    all
}

/// The problems that have ended in a way that nothing else reports, as by the removal of their subject.
fn without_watcher(state: &State) -> Sightings {
    let is_room = |name: &str| {
        state.members.values().any(|it| it.name.as_str() == name)
            && state.spec().is_some_and(|spec| spec.radiators.contains_key(name))
    };
    let is_failure = |key: &str| state.last_told(key).is_some_and(|it| it.turn() == Some(Turn::Failure));
    let open = ["sick/", "heat/", "air/", "dkim/", "volume/", "backup/", "shares/"]
        .into_iter()
        .flat_map(|topic| all_gone(state, topic));
    open.filter(|(key, _)| match Vec::from_iter(key.split('/'))[..] {
        ["sick", service] => given_up(state, service).is_some(),
        ["heat" | "air", room, _, ..] => !is_room(room),
        ["dkim", service, "failure"] => {
            state.told_under(&format!("dkim/{service}/")).last().is_some_and(|it| it.key != *key)
        }
        ["volume", name] => {
            is_failure(key)
                && state.volumes.get(name).is_none_or(|it| it.in_sync.len() >= it.durability as usize)
        }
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
    use crate::problem_tracker::Episodes;
    use thermidor_api::verdict::Level;
    use thermidor_model::testing::{flood, serving_home};
    use thermidor_model::{ProblemSubject, Proposal};

    struct Watched {
        state: State,
        home: HomeStatus,
        events: Episodes,
        began: std::time::Instant,
        now: UnixMs,
    }

    impl Watched {
        fn new() -> Self {
            let state = serving_home(3, 1);
            let mut home = HomeStatus::of(&state, None);
            home.radiators.iter_mut().for_each(|line| line.power_w = Some(10.0));
            Self { state, home, events: Episodes::default(), began: std::time::Instant::now(), now: HOUR_MS }
        }

        /// The texts of the events in so many minutes.
        fn pass(&mut self, minutes: u64, is_full: bool) -> Vec<String> {
            let full = Problem::new(ProblemCode::DiskFull, "cave: the disk is nearly full");
            let full =
                full.about(ProblemSubject::Radiator { name: "cave".into() }).with_hint("free some space");
            let problems = Vec::from_iter(is_full.then_some(full));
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
            }
            texts
        }
    }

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
    fn a_problem_that_comes_and_goes_is_told_twice_and_its_last_word_is_true() {
        let mut watched = Watched::new();
        let all: Vec<String> =
            (0..20).flat_map(|_| [watched.pass(5, true), watched.pass(5, false)].concat()).collect();
        assert_eq!((all.len(), all[2].as_str()), (3, BEGUN), "{all:?}");
        assert!(watched.pass(60, false)[0].starts_with("solved"));
    }

    #[test]
    fn a_service_that_is_down_for_another_reason_is_not_solved() {
        let home = Watched::new().home;
        assert!(is_unknown("service-waiting/service/mail", &home));
        assert!(!is_unknown("service-waiting/service/removed", &home));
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
            let command = thermidor_model::Command::Tell {
                weight: thermidor_model::state::Weight::Mail,
                key: key.into(),
                text: key.into(),
            };
            watched.state.apply(&Proposal { at_ms: watched.now, command });
        }
        watched.state.overrides.stopped.insert(thermidor_model::testing::mail());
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
        let volume = thermidor_model::testing::box_volume();
        watched.state.volumes.get_mut(&volume).unwrap().in_sync = [1].into();
        for (key, text) in
            [("volume/box", "1 in sync, below its durability of 2"), ("backup/usb", "it fails: full")]
        {
            let command = thermidor_model::Command::Tell {
                weight: thermidor_model::state::Weight::Mail,
                key: key.into(),
                text: text.into(),
            };
            watched.state.apply(&Proposal { at_ms: watched.now, command });
        }
        assert_eq!(watched.pass(5, false), ["this no longer applies: it fails: full"]);
        watched.state.volumes.get_mut(&volume).unwrap().durability = 1;
        assert_eq!(watched.pass(5, false).len(), 1);
        assert!(crate::outbox::is_sent(watched.state.events.back().unwrap()));
    }
}
