//! What a volume process reports about the file system on its volume.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::SnapshotName;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    pub damage: Option<Damage>,
    /// Set if e2fsck has succeeded in this epoch.
    pub checked: Option<Checked>,
    /// Whether this replica was repaired since it was mounted, so that ext4 may still have wrong data in its cache.
    pub has_stale_cache: bool,
    /// The snapshots that were taken before repairs, the oldest first.
    pub snapshots: Vec<SnapshotName>,
    /// The snapshots in `snapshots` that were given up, and why. They are listed until a person removes them.
    #[serde(default)]
    pub given_up: BTreeMap<SnapshotName, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Damage {
    /// The next attach repairs the damage.
    Due,
    Repairing,
    /// The damage needs a person's attention.
    Unrepaired(Obstacle),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Checked {
    NoDamage,
    Repaired,
}

/// Why a file system was not repaired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Obstacle {
    #[error("its replicas differ, and nothing shows which is right")]
    ReplicasDiffer,
    #[error("no snapshot could be taken before a repair ({0})")]
    NoSnapshot(String),
    #[error("its repair could not be finished ({0})")]
    Unfinished(String),
    #[error("this is the second time within a day")]
    Recurring,
    #[error("e2fsck can't repair it unattended")]
    NeedsFullCheck,
    #[error("a full check has not repaired it ({0})")]
    BeyondRepair(String),
}

/// A person's request for a repair that may delete damaged files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullCheck {
    /// Go on even if no snapshot can be taken, and overwrite replicas that differ from the active one.
    pub accept_loss: bool,
}
