//! If a newer generation of this home exists, all services stop, unless a person overrules that.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::RestoreEvent;
use crate::name::{HomeName, UnixMs};
use crate::refusal::RestoreRefusal;
use crate::state::{Phase, State};
use crate::superseded::NewerGeneration;

impl State {
    /// Stops all services because of a newer generation. The proposer has verified the notice's signature. Repeating
    /// the notice changes nothing.
    pub(super) fn stand_down(
        &mut self,
        at: UnixMs,
        generation: u64,
        since_ms: UnixMs,
        from: &HomeName,
    ) -> Applied {
        if generation <= self.generation {
            return refuse(RestoreRefusal::NoticeOutdated(self.generation));
        }
        if self.newer_generation.as_ref().is_some_and(|known| known.generation >= generation) {
            return Ok(Outcome::Done);
        }

        let outlived =
            NewerGeneration { generation, since_ms, from: from.clone(), received_ms: at, overruled_ms: None };
        for service in self.services.values_mut() {
            service.requested_move = None;
            service.moving = None;
            if service.active.is_some() {
                service.phase = Phase::Stop { next: None };
            }
        }
        self.newer_generation = Some(outlived);
        self.record(at, RestoreEvent::Superseded { home: self.home.clone(), from: from.clone() });
        Ok(Outcome::Done)
    }

    /// Lets services run again, because a person declares that the newer generation is a thief's.
    pub(super) fn overrule(&mut self, at: UnixMs, generation: u64) -> Applied {
        let Some(known) = &mut self.newer_generation else {
            return refuse(RestoreRefusal::NotSuperseded);
        };
        if known.generation != generation {
            return refuse(RestoreRefusal::RecoveredAgain);
        }

        if known.overruled_ms.is_none() {
            known.overruled_ms = Some(at);
            self.record(at, RestoreEvent::Resumed);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use crate::command::{ActivationReason, Command, Outcome};
    use crate::name::HomeName;
    use crate::state::{Phase, State};
    use crate::testing::{box_volume, done, home_spec, mail, serving_home};
    use crate::{Proposal, testing};

    fn notice(generation: u64) -> Command {
        Command::StandDown { generation, since_ms: 77, from: HomeName::new("alpes").unwrap() }
    }

    fn apply(state: &mut State, command: Command) -> Outcome {
        let before = state.clone();
        let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
        if matches!(outcome, Outcome::Refused(_)) {
            assert_eq!(before, *state, "a refusal changed something");
        }
        assert_eq!(state.check(), Vec::<String>::new());
        outcome
    }

    fn activate(state: &State) -> Command {
        let sets = [(box_volume(), state.volumes[&box_volume()].set_version)].into();
        let service = mail();
        let reason = crate::placement::StartReason::Requested;
        Command::Activate {
            service,
            epoch_was: state.services[&mail()].epoch,
            to: 1,
            sets,
            cause: ActivationReason::Start,
            reason,
        }
    }

    #[test]
    fn a_superseded_home_stops_all_services_and_keeps_its_data() {
        let mut state = serving_home(3, 2);
        let volumes = state.volumes.clone();
        done(&mut state, Command::RequestMove { service: mail(), to: 3 });
        done(&mut state, notice(2));

        let service = &state.services[&mail()];
        assert_eq!((service.active, service.phase), (Some(2), Phase::Stop { next: None }));
        assert_eq!((service.requested_move, service.moving), (None, None));
        assert_eq!(state.volumes, volumes, "nothing of the data is touched");
        let superseded =
            super::RestoreEvent::Superseded { home: state.home.clone(), from: "alpes".parse().unwrap() };
        assert_eq!(*testing::last_fact(&state), superseded.into());

        // The same notice again, from this friend or another, changes nothing.
        let before = state.clone();
        assert_eq!(apply(&mut state, notice(2)), Outcome::Done);
        assert_eq!(state, before);

        let epoch_was = state.services[&mail()].epoch;
        done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 2 });
        assert_eq!(state.services[&mail()].active, None);
        assert_eq!(state.volumes[&box_volume()].in_sync, volumes[&box_volume()].in_sync);
    }

    #[test]
    fn a_superseded_home_refuses_changes_also_after_loading_a_snapshot() {
        let mut state = serving_home(3, 2);
        done(&mut state, notice(2));
        let epoch_was = state.services[&mail()].epoch;
        done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 2 });

        let text = serde_json::to_string(&state).unwrap();
        let mut after: State = serde_json::from_str(&text).unwrap();
        assert_eq!(after, state);

        for command in [
            activate(&after),
            Command::RequestMove { service: mail(), to: 1 },
            testing::declare(&after, home_spec(3)),
            Command::HoldAddress { epoch_was: after.address.epoch, to: Some(1) },
        ] {
            match apply(&mut after, command.clone()) {
                Outcome::Refused(refusal) => {
                    assert!(refusal.to_string().contains("rescued elsewhere"), "{refusal}")
                }
                other => panic!("{command:?}: {other:?}"),
            }
        }

        let nobody = Command::HoldAddress { epoch_was: after.address.epoch, to: None };
        assert_eq!(apply(&mut after, nobody), Outcome::Done);
    }

    #[test]
    fn only_a_later_generation_supersedes_a_home() {
        let mut state = serving_home(3, 2);
        for generation in [0, 1] {
            assert!(matches!(apply(&mut state, notice(generation)), Outcome::Refused(_)));
        }

        // A notice for the home before the rescue is replayed to the home after it.
        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![1, 2, 3] });
        assert!(matches!(apply(&mut state, notice(2)), Outcome::Refused(_)));
        assert_eq!(state.superseded_by(), None);
        assert_eq!(apply(&mut state, notice(3)), Outcome::Done);
    }

    #[test]
    fn a_state_of_an_earlier_version_is_not_superseded() {
        let state = serving_home(2, 1);
        let mut value = serde_json::to_value(&state).unwrap();
        let fields = value.as_object_mut().unwrap();
        assert!(fields.remove("outlived").is_some() && fields.remove("generation_ms").is_some());
        assert_eq!(serde_json::from_value::<State>(value).unwrap(), state);
    }

    #[test]
    fn a_person_can_resume_a_superseded_home_until_a_still_later_generation() {
        let mut state = serving_home(3, 2);
        assert!(matches!(apply(&mut state, Command::Overrule { generation: 2 }), Outcome::Refused(_)));
        done(&mut state, notice(2));
        let epoch_was = state.services[&mail()].epoch;
        done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 2 });
        assert!(matches!(apply(&mut state, Command::Overrule { generation: 3 }), Outcome::Refused(_)));

        done(&mut state, Command::Overrule { generation: 2 });
        let again = activate(&state);
        done(&mut state, again);

        // The same notice again, from any friend, changes nothing.
        assert_eq!(apply(&mut state, notice(2)), Outcome::Done);
        assert_eq!(state.services[&mail()].phase, Phase::Run);
        done(&mut state, notice(3));
        assert_eq!(state.services[&mail()].phase, Phase::Stop { next: None });
    }
}
