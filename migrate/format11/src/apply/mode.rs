//! The mode of the whole home. No home.yaml names it, so `apply` leaves it as it is.

use super::{Applied, advise, invalid};
use crate::Feature;
use crate::command::Outcome;
use crate::heat::{Mode, ModeOverride};
use crate::name::UnixMs;
use crate::state::{State, Weight};

impl Mode {
    /// What people type and read.
    pub fn word(self) -> &'static str {
        match self {
            Self::Home => "home",
            Self::Away => "away",
            Self::Holiday => "holiday",
            Self::Summer => "summer",
        }
    }
}

impl State {
    pub(super) fn set_mode(&mut self, at: UnixMs, wanted: ModeOverride) -> Applied {
        let word = wanted.mode.word();
        if !self.has(Feature::Heating) {
            return invalid("a radiator with an older version does not know modes yet: upgrade it first");
        }
        match wanted.until_ms {
            Some(_) if wanted.mode == Mode::Home => {
                return advise(
                    "the mode home has no end",
                    ": ",
                    "give `--until` with away, holiday or summer",
                );
            }
            Some(until) if until <= at => return invalid(format!("the mode {word} can't end in the past")),
            _ => {}
        }
        if std::mem::replace(&mut self.overrides.mode, wanted) != wanted {
            let end = wanted.until_ms.map_or_else(String::new, |until| match (until - at).div_ceil(60_000) {
                minutes @ 0..120 => format!(" for {minutes} min"),
                minutes @ 120..2880 => format!(" for {} h", (minutes + 30) / 60),
                minutes => format!(" for {} days", (minutes + 720) / 1440),
            });
            self.record_event(at, Weight::Note, "mode", format!("mode set to {word}{end}"));
        }
        Ok(Outcome::Done)
    }
}
