//! Makes one event when a problem of the verdict begins, and one when it ends. The home remembers which are open, so a
//! new leader repeats none. Pure: time comes in as an argument.

use std::collections::BTreeMap;
use thermidor_api::status::HomeStatus;
use thermidor_api::verdict::{Condition, Verdict};
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{BEGUN_AFTER_MS, BEGUN_TOPIC, ENDED_TOPIC};
use thermidor_model::sentences::reasons::without_last_output;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::state::Weight;
use thermidor_model::{Command, Problem, ProblemCode, State};

/// How long a problem must stay away, ms; the longer time if it has come back within an hour.
const ENDED_AFTER_MS: u64 = 60_000;
const ENDED_AGAIN_AFTER_MS: u64 = 30 * 60_000;
const HOUR_MS: u64 = 3_600_000;

/// What one leader has seen, by the ids of problems. Times are of a clock that never jumps, ms.
#[derive(Debug, Default)]
pub struct ProblemEvents {
    there_since: BTreeMap<String, u64>,
    gone_since: BTreeMap<String, u64>,
    /// The last text of each, for the message about its end.
    texts: BTreeMap<String, String>,
}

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
            | MachineReturned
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

impl ProblemEvents {
    /// The events that are due. `now` is the wall clock.
    pub fn look(
        &mut self,
        state: &State,
        home: &HomeStatus,
        verdict: &Verdict,
        (steady_ms, now): (u64, UnixMs),
    ) -> Vec<Command> {
        let told = verdict.problems.iter().filter(|it| it.needs_a_person() && !has_own_events(&it.code));
        let present: BTreeMap<String, &Problem> = told.map(|problem| (problem.id(), problem)).collect();
        let open: BTreeMap<&str, _> = state.open_problems().collect();
        self.there_since.retain(|id, _| present.contains_key(id));
        self.texts.retain(|id, _| present.contains_key(id) || open.contains_key(id.as_str()));
        self.gone_since.retain(|id, _| {
            open.contains_key(id.as_str()) && !present.contains_key(id) && !is_unknown(id, home)
        });
        let tell = |topic: &str, id: &str, text| Command::Tell {
            weight: Weight::Mail,
            key: format!("{topic}/{id}"),
            text,
        };
        let mut due = Vec::new();
        for (id, problem) in &present {
            // Events are not sealed, and a build may print anything.
            let problem =
                Problem { text: without_last_output(&problem.text).to_owned(), ..(*problem).clone() };
            self.texts.insert(id.clone(), problem.text.clone());
            let since = *self.there_since.entry(id.clone()).or_insert(steady_ms);
            if steady_ms - since >= BEGUN_AFTER_MS && !open.contains_key(id.as_str()) {
                due.push(tell(BEGUN_TOPIC, id, problem.sentences().join(" ")));
            }
        }
        for (id, begun) in
            open.into_iter().filter(|(id, _)| !present.contains_key(*id) && !is_unknown(id, home))
        {
            let gone_ms = steady_ms - *self.gone_since.entry(id.to_owned()).or_insert(steady_ms);
            let ended_before = state.last_told(&format!("{ENDED_TOPIC}/{id}"));
            let has_returned = ended_before.is_some_and(|ended| begun.at_ms.abs_diff(ended.at_ms) < HOUR_MS);
            if gone_ms >= if has_returned { ENDED_AGAIN_AFTER_MS } else { ENDED_AFTER_MS } {
                let lasted = rounded_duration((now + BEGUN_AFTER_MS).saturating_sub(begun.at_ms + gone_ms));
                let what = self.texts.get(id).unwrap_or(&begun.text);
                due.push(tell(ENDED_TOPIC, id, format!("solved after {lasted}: {what}")));
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::verdict::Level;
    use thermidor_model::testing::{flood, serving_home};
    use thermidor_model::{ProblemSubject, Proposal};

    struct Watched {
        state: State,
        home: HomeStatus,
        events: ProblemEvents,
        now: UnixMs,
    }

    impl Watched {
        fn new() -> Self {
            let state = serving_home(3, 1);
            let mut home = HomeStatus::of(&state, None);
            home.radiators.iter_mut().for_each(|line| line.power_w = Some(10.0));
            Self { state, home, events: ProblemEvents::default(), now: HOUR_MS }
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
                for command in self.events.look(&self.state, &self.home, &verdict, (self.now, self.now)) {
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
        watched.events = ProblemEvents::default();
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
}
