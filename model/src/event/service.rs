//! Events about where services run.

use super::Weight;
use crate::name::{ServiceName, VolumeName};
use crate::placement::{Hindrance, StartReason, StopReason};
use crate::spec::PartName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ServiceEvent {
    Started {
        service: ServiceName,
        radiator: String,
        reason: StartReason,
    },
    /// The service's radiator is unreachable, and has left the in-sync sets.
    FailedOver {
        service: ServiceName,
        from: String,
        to: String,
    },

    /// The service is being stopped. `next` is where it starts again, if that is known.
    Stopping {
        service: ServiceName,
        radiator: String,
        next: Option<String>,
        reason: StopReason,
    },
    MoveGivenUp {
        service: ServiceName,
        to: String,
        hindrance: Hindrance,
    },
    KeepsCrashing {
        service: ServiceName,
        radiator: String,
    },
    Removed {
        service: ServiceName,
    },
    /// Folders that the service's image declares as `VOLUME` were added to its unnamed volume.
    FoldersKept {
        service: ServiceName,
        volume: VolumeName,
        folders: BTreeSet<String>,
    },
    /// A person has stopped or started a service, or one part of an app.
    Switched {
        service: ServiceName,
        part: Option<PartName>,
        stopped: bool,
    },
    DataArrived {
        app: ServiceName,
    },
    FolderAccepted {
        app: ServiceName,
        path: String,
        radiator: String,
    },
}

impl ServiceEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::FailedOver { .. }
            | Self::Started { reason: StartReason::Lost(_), .. }
            | Self::KeepsCrashing { .. } => Weight::Mail,
            Self::Stopping { next: None, .. } => Weight::Mail,
            Self::Stopping { reason, .. } if reason.is_routine() => Weight::Routine,
            Self::Started { reason: StartReason::Placed { .. } | StartReason::Requested, .. }
            | Self::Switched { .. }
            | Self::DataArrived { .. } => Weight::Routine,
            Self::Started { .. }
            | Self::Stopping { .. }
            | Self::MoveGivenUp { .. }
            | Self::Removed { .. }
            | Self::FoldersKept { .. }
            | Self::FolderAccepted { .. } => Weight::Note,
        }
    }
}
