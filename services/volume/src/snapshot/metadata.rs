//! The metadata file of a snapshot. It is written last: a snapshot folder without it is the leftover of a crash.

use super::Origin;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file::{read_if_there, remove_if_there, sync_dir, write_atomic};
use thermidor_model::{ReplicaId, SnapshotName};

pub const METADATA_VERSION: u32 = 1;
const FILE: &str = "about";

/// The folder that contains the snapshots of a volume.
pub fn folder(volume_dir: &Path) -> PathBuf {
    volume_dir.join("snapshots")
}

/// How a snapshot stores its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotMethod {
    /// The file system shares the image's blocks (reflink). Survives a restart of the machine.
    #[display("reflink")]
    Reflink,
    /// Overwritten data is stored separately. Survives the volume process, but a restart of the machine
    /// only if it was taken before a repair.
    #[display("copy-on-write")]
    CopyOnWrite,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMetadata {
    /// [`METADATA_VERSION`] of its writer.
    pub version: u32,
    pub name: SnapshotName,
    /// When the snapshot was taken, in Unix milliseconds.
    pub taken_ms: u64,
    #[serde(rename = "way")]
    pub method: SnapshotMethod,
    /// Whether the snapshot was taken before a repair. Such a snapshot is durable, and has no limit of age or size.
    /// Version 0.2.0 made a plain copy, and called that a reflink.
    #[serde(default)]
    pub before_repair: bool,
    /// The machine's boot id when the snapshot was taken.
    pub boot: String,
    pub replica: ReplicaId,
    /// The size of the device, in bytes.
    pub size_bytes: u64,
    /// The image's epoch when the snapshot was taken.
    pub epoch: u64,
    /// The limit of the overwritten data that it may store, in bytes. Before a repair it is the size of a plain copy,
    /// or 0.
    pub kept_max_bytes: u64,
    /// How long the volume's writes waited while the snapshot was taken, in microseconds.
    pub held_us: u64,
    /// Why the snapshot was given up, if it was.
    pub lost: Option<String>,
}

impl SnapshotMetadata {
    /// Creates the metadata for a reflink of this image that is taken now.
    pub fn new(name: SnapshotName, origin: &Origin, kept_max_bytes: u64) -> io::Result<Self> {
        Ok(Self {
            version: METADATA_VERSION,
            name,
            taken_ms: unix_ms(),
            method: SnapshotMethod::Reflink,
            before_repair: false,
            boot: boot_id()?,
            replica: origin.replica,
            size_bytes: origin.size_bytes,
            epoch: origin.epoch,
            kept_max_bytes,
            held_us: 0,
            lost: None,
        })
    }

    /// Whether it was taken before a repair, and has most of its data in the image.
    pub fn is_durable_copy_on_write(&self) -> bool {
        self.before_repair && self.method == SnapshotMethod::CopyOnWrite && self.lost.is_none()
    }

    /// Reads the metadata. Returns `None` if there is none.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = read_if_there(&dir.join(FILE))? else { return Ok(None) };
        let about: Self = serde_json::from_slice(&text)?;
        if about.version > METADATA_VERSION {
            return Err(io::Error::other(format!(
                "its version {} is newer than this program",
                about.version
            )));
        }
        Ok(Some(about))
    }

    /// Writes the metadata atomically and durably.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        write_atomic(&dir.join(FILE), &serde_json::to_vec(self)?)
    }

    /// Durably deletes the metadata, which makes the rest of the folder invalid.
    pub fn remove(dir: &Path) -> io::Result<()> {
        if remove_if_there(&dir.join(FILE))? { sync_dir(dir) } else { Ok(()) }
    }
}

/// The id of the current boot; it changes with every restart.
pub fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_string())
}
