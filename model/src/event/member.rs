//! Events about the home's members, keys and declaration.

use super::Weight;
use crate::name::{HomeName, RadiatorName, ServiceName, VolumeName};
use crate::state::Role;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MemberEvent {
    Founded {
        home: HomeName,
        radiator: RadiatorName,
    },
    Joined {
        name: RadiatorName,
        role: Role,
    },
    Left {
        name: RadiatorName,
    },
    Readdressed {
        name: RadiatorName,
        old: IpAddr,
        new: IpAddr,
    },
    Off {
        name: RadiatorName,
    },
    On {
        name: RadiatorName,
    },
    Rescued,
    LeftOut(LaterWrites),
    KeysChanged,
    Resealed,
    /// home.yaml was applied. The lists name the services that it concerns.
    Applied {
        revision: u64,
        added: Vec<ServiceName>,
        changed: Vec<ServiceName>,
        removed: Vec<ServiceName>,
    },
}

impl MemberEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Left { .. } | Self::Rescued | Self::LeftOut(_) | Self::KeysChanged => Weight::Mail,
            Self::Founded { .. } | Self::Joined { .. } | Self::Readdressed { .. } | Self::Resealed => {
                Weight::Note
            }
            Self::Off { .. } | Self::On { .. } | Self::Applied { .. } => Weight::Routine,
        }
    }
}

/// A member that a rescue has left out was in sync for these volumes too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterWrites {
    pub radiator: String,
    pub volumes: Vec<VolumeName>,
}
