//! The mode of the whole home. home.yaml has no such setting, so `apply` leaves it as it is.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::SettingEvent;
use crate::heat::{Mode, ModeOverride};
use crate::name::UnixMs;
use crate::refusal::SettingRefusal;
use crate::state::State;

impl Mode {
    pub const ALL: [Self; 4] = [Self::Home, Self::Away, Self::Holiday, Self::Summer];

    /// Returns the name that people type and read.
    pub fn name(self) -> &'static str {
        match self {
            Self::Home => "home",
            Self::Away => "away",
            Self::Holiday => "holiday",
            Self::Summer => "summer",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

impl State {
    /// Returns the mode that was set, or the default if its end has come.
    pub fn mode_at(&self, now_ms: UnixMs) -> ModeOverride {
        let set = self.overrides.mode;
        if set.until_ms.is_some_and(|until| until <= now_ms) { ModeOverride::default() } else { set }
    }

    pub(super) fn set_mode(&mut self, at: UnixMs, wanted: ModeOverride) -> Applied {
        match wanted.until_ms {
            Some(_) if wanted.mode == Mode::Home => return refuse(SettingRefusal::HomeModeHasNoEnd),
            Some(until) if until <= at => return refuse(SettingRefusal::ModeEndsInPast(wanted.mode)),
            _ => {}
        }

        if std::mem::replace(&mut self.overrides.mode, wanted) != wanted {
            let lasts_ms = wanted.until_ms.map(|until| until - at);
            self.record(at, SettingEvent::ModeSet { mode: wanted.mode, lasts_ms });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disaster_recovery::Recoverer;
    use crate::testing::{declare, done, home_of, home_spec};
    use crate::{Command, Proposal};

    const NOW: UnixMs = 1_000_000;
    const HOLIDAY: ModeOverride = ModeOverride { mode: Mode::Holiday, until_ms: Some(NOW + 14 * 86_400_000) };

    #[test]
    fn a_mode_is_recorded_once_and_ends_by_itself() {
        let mut state = home_of(1);
        let before = state.events.len();
        done(&mut state, Command::SetMode { mode: HOLIDAY });
        done(&mut state, Command::SetMode { mode: HOLIDAY });

        let facts = Vec::from_iter(state.events.iter().skip(before).map(|event| event.fact.clone()));
        let lasts_ms = HOLIDAY.until_ms.map(|until| until - state.events.back().unwrap().at_ms);
        assert_eq!(facts, [SettingEvent::ModeSet { mode: Mode::Holiday, lasts_ms }.into()]);
        let end = HOLIDAY.until_ms.unwrap();
        assert_eq!((state.mode_at(end - 1), state.mode_at(end)), (HOLIDAY, ModeOverride::default()));
    }

    #[test]
    fn a_holiday_outlasts_an_apply_a_new_name_and_a_recovery() {
        let mut state = home_of(1);
        done(&mut state, Command::SetMode { mode: HOLIDAY });
        let mut spec = home_spec(1);
        spec.formerly = Some(std::mem::replace(&mut spec.home, "chalet".parse().unwrap()));
        let renamed = declare(&state, spec);
        done(&mut state, renamed);

        let radiator = "cave".parse().unwrap();
        let address = ([10, 0, 0, 9], 7470).into();
        let (_, recovered) = state.recovered(NOW, &Recoverer { radiator, address, key: "key".into() });
        assert_eq!(recovered.mode_at(NOW), HOLIDAY);
    }

    #[test]
    fn an_end_that_makes_no_sense_is_refused() {
        for (mode, until_ms, refusal) in [
            (Mode::Away, Some(NOW), SettingRefusal::ModeEndsInPast(Mode::Away)),
            (Mode::Home, Some(NOW + 1), SettingRefusal::HomeModeHasNoEnd),
        ] {
            let before = home_of(1);
            let mut state = before.clone();
            let command = Command::SetMode { mode: ModeOverride { mode, until_ms } };
            let outcome = state.apply(&Proposal { at_ms: NOW, command });
            assert_eq!(outcome, Outcome::Refused(refusal.into()));
            assert_eq!(state, before);
        }
    }
}
