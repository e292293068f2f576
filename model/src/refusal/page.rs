//! Refusals of the web page's logins, and of what its visitors ask for.

use crate::name::RadiatorName;
use crate::page::{LABEL_MAX, LOGINS_MAX};
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PageRefusal {
    NoLink,
    NoLogin,
    TooMany,
    BadName,
    TankIsForAdmin(RadiatorName),
    OutOfFamilyRange {
        celsius: f64,
        lowest: f64,
        highest: f64,
    },
    TooManyPeriods {
        most: usize,
    },
    /// The schedule is no longer the one that the form has shown.
    ScheduleHasChanged(RadiatorName),
    /// The page is already running as many commands as it may.
    Busy {
        running: usize,
    },
}

impl PageRefusal {
    pub(super) fn is_stale(&self) -> bool {
        false
    }

    pub(super) fn problem(&self) -> Problem {
        let refused = |text: String| Problem::new(ProblemCode::Refused, text);
        let not_allowed =
            |text: String| Problem::new(ProblemCode::NotAllowed, text).with_hint("ask the home's admin");
        match self {
            Self::NoLink => refused("this link was used already, or has expired".into()),
            Self::NoLogin => refused("this login has ended".into()),
            Self::TooMany => refused(format!("the page has {LOGINS_MAX} logins or links already"))
                .advise(": ", "end some with `thermidor page rm`"),
            Self::BadName => {
                refused(format!("a name must have 1 to {LABEL_MAX} characters on one line, and be no number"))
            }
            Self::TankIsForAdmin(radiator) => {
                not_allowed(format!("{radiator} heats water, which only an admin may set"))
            }
            Self::OutOfFamilyRange { lowest, highest, .. } => {
                not_allowed(format!("the family may set {lowest} to {highest} °C"))
            }
            Self::TooManyPeriods { most } => {
                not_allowed(format!("a schedule may have {most} periods on the page"))
            }
            Self::ScheduleHasChanged(radiator) => {
                refused(format!("the schedule of {radiator} was changed meanwhile; nothing was changed"))
            }
            Self::Busy { running } => refused(format!("the page is running {running} commands already"))
                .with_hint("try again later"),
        }
    }
}
