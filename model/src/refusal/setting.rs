//! Refusals of commands about modes, targets and the heat.

use crate::heat::Mode;
use crate::name::RadiatorName;
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

/// The lowest and the highest target that a person may set, in °C.
pub const TARGET_RANGE_C: (f64, f64) = (0.0, 90.0);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SettingRefusal {
    HomeModeHasNoEnd,
    ModeEndsInPast(Mode),
    TargetOutOfRange { celsius: f64 },
    MakesNoHeat(RadiatorName),
}

impl SettingRefusal {
    pub(super) fn is_stale(&self) -> bool {
        false
    }

    pub(super) fn problem(&self) -> Problem {
        let refused = |text: String| Problem::new(ProblemCode::Refused, text);
        match self {
            Self::HomeModeHasNoEnd => refused("the mode home has no end".into())
                .advise(": ", "give `--until` with away, holiday or summer"),
            Self::ModeEndsInPast(mode) => refused(format!("the mode {} can't end in the past", mode.name())),
            Self::TargetOutOfRange { celsius } => {
                let (lowest, highest) = TARGET_RANGE_C;
                refused(format!("{celsius} °C is out of range"))
                    .advise(": ", format!("give {lowest} to {highest}"))
            }
            Self::MakesNoHeat(radiator) => {
                refused(format!("{radiator} is not in home.yaml, so it makes no heat"))
            }
        }
    }
}
