//! Snapshots of volumes, as commands get them.

use serde::{Deserialize, Serialize};
use thermidor_model::name::UnixMs;
use thermidor_volume::snapshot::{SnapshotMethod, SnapshotView};

/// One snapshot of a volume's replica.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotLine {
    pub radiator: String,
    pub name: String,
    /// When it was taken, Unix ms.
    pub taken_ms: UnixMs,
    /// How the snapshot was taken.
    pub way: String,
    /// The volume's epoch at that time.
    pub epoch: u64,
    /// Bytes that it needs beside the image; 0 if it shares the image's blocks.
    pub kept_bytes: u64,
    /// Its mount point on that radiator.
    pub mounted: Option<std::path::PathBuf>,
    /// Why the snapshot was lost.
    pub lost: Option<String>,
}

impl SnapshotLine {
    /// Builds the line from a radiator's report.
    pub fn of(radiator: &str, view: SnapshotView) -> Self {
        // Version 0.2.0 copied the whole image before a repair, and stored that like a reflink.
        let is_copy = view.method == SnapshotMethod::Reflink && view.kept_bytes > 0;
        Self {
            radiator: radiator.into(),
            name: view.name.to_string(),
            taken_ms: view.taken_ms,
            way: if is_copy { "copy".into() } else { view.method.to_string() },
            epoch: view.epoch,
            kept_bytes: view.kept_bytes,
            mounted: view.mounted,
            lost: view.lost,
        }
    }
}

/// The snapshots of a volume, or the one that a command changed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SnapshotList {
    pub items: Vec<SnapshotLine>,
    /// Radiators that did not list theirs, and why.
    pub silent: Vec<String>,
    /// The radiator that ran the command.
    pub radiator: Option<String>,
    /// The mount point on that radiator.
    pub mount: Option<std::path::PathBuf>,
    /// What a snapshot that was just taken may lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
