//! What `thermidor export` needs to know of a service. It has secrets in clear, so nothing here has `Debug`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use thermidor_model::name::HomeName;
use thermidor_model::spec::AppSpec;
use thermidor_model::{RadiatorName, VolumeName};

#[derive(Serialize, Deserialize)]
pub enum ExportResponse {
    /// The service is stopped or removed, but may still write on this radiator.
    Ending { radiator: String },
    Ready {
        plan: Box<ExportPlan>,
        /// Whether the leader has confirmed the state from which it was made.
        is_current: bool,
    },
}

#[derive(PartialEq, Serialize, Deserialize)]
pub struct ExportPlan {
    pub home: HomeName,
    /// The radiator that has received the request.
    pub radiator: RadiatorName,
    pub volumes: BTreeMap<VolumeName, ExportSource>,
    /// Each part has its exact image and its variables in clear, and each path in a volume begins with that volume's
    /// name. It is `None` if there is only data.
    pub project: Option<AppSpec>,
    pub warnings: Vec<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub enum ExportSource {
    Snapshot {
        /// The volume's epoch, unless the service may write. Two snapshots with the same epoch are equal.
        idle_epoch: Option<u64>,
    },
    /// A folder that is read in place. Its epoch changes if the service starts meanwhile.
    Folder { path: PathBuf, epoch: u64 },
}

impl ExportSource {
    /// The volume's epoch, unless the service may write.
    pub fn idle_epoch(&self) -> Option<u64> {
        match self {
            Self::Snapshot { idle_epoch } => *idle_epoch,
            Self::Folder { epoch, .. } => Some(*epoch),
        }
    }
}
