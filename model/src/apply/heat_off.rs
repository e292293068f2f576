//! Radiators whose heat a person has switched off. home.yaml has no such setting, so `apply` leaves it as it is.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::SettingEvent;
use crate::name::{RadiatorName, UnixMs};
use crate::refusal::SettingRefusal;
use crate::state::State;

impl State {
    pub(super) fn set_heat(&mut self, at: UnixMs, radiator: &RadiatorName, on: bool) -> Applied {
        if !self.spec().is_some_and(|spec| spec.radiators.contains_key(radiator)) {
            return refuse(SettingRefusal::MakesNoHeat(radiator.clone()));
        }

        let off = &mut self.overrides.heat_off;
        let has_changed = if on { off.remove(radiator) } else { off.insert(radiator.clone()) };
        if has_changed {
            self.record(at, SettingEvent::HeatSwitched { radiator: radiator.clone(), on });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{declare, done, home_of, home_spec, serving_home};
    use crate::{Command, Proposal};

    fn set(radiator: &str, on: bool) -> Command {
        Command::SetHeat { radiator: radiator.parse().unwrap(), on }
    }

    #[test]
    fn the_only_radiator_can_switch_its_heat_off_and_nothing_else_changes() {
        let before = serving_home(1, 1);
        let mut state = before.clone();
        for on in [false, false, true, true] {
            done(&mut state, set("salon", on));
            assert_eq!(state.overrides.heat_off.is_empty(), on);
            assert_eq!((&state.members, &state.services), (&before.members, &before.services));
        }

        let facts =
            Vec::from_iter(state.events.iter().skip(before.events.len()).map(|event| event.fact.clone()));
        let switched = |on| SettingEvent::HeatSwitched { radiator: "salon".parse().unwrap(), on }.into();
        assert_eq!(facts, [switched(false), switched(true)]);
        assert!(!serde_json::to_string(&state.overrides).unwrap().contains("heat_off"));
    }

    #[test]
    fn it_stays_off_for_as_long_as_the_machine_is_a_radiator() {
        let mut state = home_of(2);
        done(&mut state, set("bureau", false));
        let mut without = home_spec(2);
        without.radiators.remove("bureau");
        let applied = declare(&state, without);
        done(&mut state, applied);
        assert_eq!(state.overrides.heat_off.len(), 1);

        let node = state.node(&"bureau".parse().unwrap()).unwrap();
        done(&mut state, Command::Leave { node });
        assert!(state.overrides.heat_off.is_empty());
    }

    #[test]
    fn an_unknown_radiator_is_refused() {
        let mut state = home_of(1);
        let outcome = state.apply(&Proposal { at_ms: 0, command: set("attic", false) });
        assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        assert_eq!(state, home_of(1));
    }
}
