//! Events about the beginning and the end of a problem.

use super::Weight;
use crate::problem::ProblemId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ProblemEvent {
    /// The problem has lasted for long enough to count.
    Began {
        id: ProblemId,
        cause: Option<ProblemId>,
        /// What was observed, as the radiator has reported it. This text is quoted, and never interpreted.
        details: String,
        /// `false` if the earlier message about the problem's cause says enough.
        is_sent: bool,
    },
    Ended {
        id: ProblemId,
        lasted_ms: u64,
        how: Ending,
        /// `false` if the all-clear of the problem's cause says enough.
        is_sent: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    Solved,
    /// A person has stopped the service without which the problem can't be seen.
    Stopped {
        service: String,
    },
    /// A person has removed that service, or the radiator.
    Removed {
        name: String,
    },
}

impl ProblemEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Began { is_sent: true, .. } | Self::Ended { is_sent: true, .. } => Weight::Mail,
            Self::Began { .. } | Self::Ended { .. } => Weight::Note,
        }
    }
}
