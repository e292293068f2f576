//! Events about times in which the home had no majority.

use super::Weight;
use crate::problem::USUAL_DELAY_MS;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OutageEvent {
    /// A radiator that has reported that it was alone reaches the home again. The others had gone on.
    RadiatorIsBack { radiator: String, lasted_ms: u64 },
    /// The home has a majority again.
    Ended {
        lasted_ms: u64,
        cause: OutageCause,
        /// Whether the services went on where they were, without a restart.
        were_only_paused: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OutageCause {
    PowerCut,
    NoLeader,
    /// A member could not reach these voters. It can't tell whether they were off, or it was cut off itself.
    Unreached {
        from: String,
        voters: Vec<String>,
    },
}

impl OutageEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Ended { lasted_ms, .. } if *lasted_ms < USUAL_DELAY_MS => Weight::Note,
            Self::Ended { .. } | Self::RadiatorIsBack { .. } => Weight::Mail,
        }
    }
}
