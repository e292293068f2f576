//! Events about volumes and their replicas.

use super::Weight;
use crate::name::{ReplicaId, ServiceName, VolumeName};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VolumeEvent {
    InSync {
        volume: VolumeName,
        radiator: String,
        copies: u32,
        wanted: u32,
    },
    OutOfDate {
        volume: VolumeName,
        radiator: String,
        copies: u32,
        wanted: u32,
    },
    ReplicaRemoved {
        volume: VolumeName,
        radiator: String,
    },
    /// A replica that was passed over is back, with later writes than those that `active` serves.
    HasLaterWrites {
        volume: VolumeName,
        service: ServiceName,
        radiator: String,
        active: String,
    },
    /// A person has chosen an older replica. `later` lists the images that have the writes which that replica lacks.
    Promoted {
        volume: VolumeName,
        radiator: String,
        later: Vec<LaterImage>,
    },
    /// A person has chosen the replicas that serve, and given up those that were passed over.
    Confirmed {
        volume: VolumeName,
        radiator: String,
        later: Vec<LaterImage>,
    },
    Deleted {
        volume: VolumeName,
        holders: Vec<String>,
    },
    ImageRemoved {
        volume: VolumeName,
        radiator: String,
    },
}

impl VolumeEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::HasLaterWrites { .. }
            | Self::Promoted { .. }
            | Self::Confirmed { .. }
            | Self::Deleted { .. } => Weight::Mail,
            // Too few copies are a problem of the verdict, which is notified from there.
            Self::InSync { .. } | Self::OutOfDate { .. } | Self::ReplicaRemoved { .. } => Weight::Note,
            Self::ImageRemoved { .. } => Weight::Routine,
        }
    }
}

/// The image of a replica that was given up. It stays on its radiator's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterImage {
    pub radiator: String,
    pub id: ReplicaId,
}
