//! Refusals of commands about energy, Home Assistant and the time zone.

use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HeatRefusal {
    /// A ledger has come from a witness, or from a member that has left.
    NoRadiator {
        name: String,
    },
    LedgerTooLarge {
        radiator: String,
    },
    /// The household has heard of Home Assistant, or home.yaml mentions it by now.
    AssistantIsKnown,
    TimeZoneIsSet,
}

impl HeatRefusal {
    pub(super) fn is_stale(&self) -> bool {
        !matches!(self, Self::LedgerTooLarge { .. })
    }

    pub(super) fn problem(&self) -> Problem {
        let text = match self {
            Self::NoRadiator { name } => format!("{name} is no radiator of this home"),
            Self::LedgerTooLarge { radiator } => {
                format!("the ledger of {radiator} has too many months or services")
            }
            Self::AssistantIsKnown => "the household knows of Home Assistant already".to_owned(),
            Self::TimeZoneIsSet => "the home has its time zone".to_owned(),
        };
        Problem::new(ProblemCode::Refused, text)
    }
}
