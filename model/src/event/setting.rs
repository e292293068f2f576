//! Events about what the household sets by hand: modes, targets and the heat.

use super::Weight;
use crate::heat::Mode;
use crate::name::RadiatorName;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SettingEvent {
    ModeSet {
        mode: Mode,
        lasts_ms: Option<u64>,
    },
    TargetSet {
        radiator: RadiatorName,
        celsius: f64,
    },
    /// The radiator follows home.yaml again.
    TargetEnded {
        radiator: RadiatorName,
    },
    HeatSwitched {
        radiator: RadiatorName,
        on: bool,
    },
}

impl SettingEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::ModeSet { .. } | Self::TargetSet { .. } | Self::TargetEnded { .. } => Weight::Routine,
            // The switch has no end, so it may explain a cold room months later.
            Self::HeatSwitched { .. } => Weight::Note,
        }
    }
}
