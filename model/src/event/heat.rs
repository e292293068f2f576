//! Events about heating.

use super::Weight;
use crate::Refusal;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HeatEvent {
    RadiatorIsSilent {
        silent: SilentRadiator,
        /// When the radiator was last heard, by a clock of the radiator that has missed it. This time only tells one
        /// silence from the next.
        heard_ms: Option<i64>,
        /// `false` if the silence was announced, or the household has been warned of it already.
        is_sent: bool,
    },
    RadiatorIsBack {
        radiator: String,
        is_tank: bool,
        /// `false` if the household gets another all-clear, or was not warned.
        is_sent: bool,
    },
    /// Home Assistant seems to use the broker, and home.yaml does not say whether to serve it.
    AssistantFound,
    /// An upgraded home still serves Home Assistant, although home.yaml does not ask for that.
    AssistantInherited,
    AssistantCommandFailed {
        radiator: String,
        failure: CommandFailure,
    },
    /// A radiator's schedule follows the home's time zone from now on, and no longer that of its machine.
    ScheduleMoved {
        radiator: String,
        home_zone: String,
    },
    /// Somebody has set a radiator's machine to another time zone than the home's.
    TimeZoneDiffers {
        radiator: String,
        machine_zone: String,
        home_zone: String,
    },
}

/// A radiator that heats, and that the others no longer hear.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentRadiator {
    pub name: String,
    pub is_tank: bool,
    pub heater: SilentHeater,
}

/// What has become of the heater of a silent radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SilentHeater {
    /// The radiator has no heater: only its computer heats.
    Absent,
    SwitchedOff,
    /// No `off` has reached the plug.
    PlugUnreachable,
    /// Only the silent radiator can switch the heater.
    SwitchIsLocal,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CommandFailure {
    Refused(Box<Refusal>),
    /// The command has failed before it reached the home's state.
    Failed {
        error: String,
    },
}

impl HeatEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::RadiatorIsSilent { is_sent: false, .. }
            | Self::RadiatorIsBack { is_sent: false, .. }
            | Self::AssistantCommandFailed { .. } => Weight::Note,
            Self::RadiatorIsSilent { .. }
            | Self::RadiatorIsBack { .. }
            | Self::AssistantFound
            | Self::AssistantInherited
            | Self::ScheduleMoved { .. }
            | Self::TimeZoneDiffers { .. } => Weight::Mail,
        }
    }

    /// Returns the radiator of whose silence the event warns.
    pub fn silent_radiator(&self) -> Option<&str> {
        match self {
            Self::RadiatorIsSilent { silent, .. } => Some(&silent.name),
            _ => None,
        }
    }
}
