//! The messages between the command line and the radiator with the volume during a copy. Each request has one response.

use super::attributes::{FileAttributes, FileTime, RawPath};
use super::live_orders::{LiveOrder, LiveResponse};
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// The longest request or response, in bytes.
pub const MESSAGE_MAX: usize = 8 << 20;

/// Files are compared and written in chunks of this many bytes.
pub const CHUNK_MAX: u64 = 256 << 10;

/// How long the radiator may take for one request.
pub const ORDER_TIMEOUT: Duration = Duration::from_secs(110);

#[derive(Debug, Serialize, Deserialize)]
pub struct CopyRequest {
    pub app: thermidor_model::ServiceName,
    /// The volume of a service that a live order is for. An app has only the one of its own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<thermidor_model::VolumeName>,
    /// A number that is drawn for each [`CopyOrder::Begin`]. It is valid only in the epoch in which that order arrived.
    pub session: u64,
    pub order: CopyOrder,
}

/// Paths are those in the volume. Until `Finish` the files lie in a staging folder that no part sees.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyOrder {
    /// Ends any other session: [`CopyResponse::Awaited`].
    Begin,
    /// Creates these entries: [`CopyResponse::Files`].
    Offer(Vec<OfferedEntry>),
    /// Hashes the chunks of a file with these offsets and lengths: [`CopyResponse::Hashes`].
    Hash {
        path: RawPath,
        #[serde(rename = "pieces")]
        chunks: Vec<(u64, u64)>,
    },
    /// Writes these chunks, whose bytes follow the request.
    Write(Vec<FileChunk>),
    /// Makes everything durable that was written, and only then gives these entries their attributes.
    Seal(Vec<SealedEntry>),
    /// Moves these paths to their places, and records that these contents have arrived.
    Finish {
        paths: Vec<String>,
        contents: BTreeSet<String>,
        /// The jobs under `once:` whose work is in this data.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        completed_jobs: BTreeSet<String>,
    },
    /// For a volume that is in use, and outside any session: [`CopyResponse::Live`].
    Live(LiveOrder),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct OfferedEntry {
    pub path: RawPath,
    pub kind: OfferedKind,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OfferedKind {
    /// A folder, with its sorted names from `after` on. Other names up to the last of them are deleted, and with
    /// `is_last` also those beyond.
    Folder {
        after: Option<RawPath>,
        names: Vec<RawPath>,
        is_last: bool,
    },
    File(FileStamp),
    Link(RawPath),
    HardLink(RawPath),
    Pipe,
    /// Something that is not copied.
    Nothing,
}

/// Tells whether a copy is that of a file as it is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStamp {
    pub size: u64,
    pub modified: FileTime,
    /// The time of the last change of the source, mixed with its inode's number. No file can be given such a time, so
    /// the copy has it as that of its last access.
    pub mark: FileTime,
}

impl FileStamp {
    pub fn of_source(about: &Metadata) -> Self {
        let ns = (about.ctime_nsec() + (about.ino() % 1_000_000_000) as i64) % 1_000_000_000;
        Self { mark: (about.ctime(), ns), ..Self::of_copy(about) }
    }

    pub fn of_copy(about: &Metadata) -> Self {
        let modified = (about.mtime(), about.mtime_nsec());
        let mark = (about.atime(), about.atime_nsec());
        Self { size: about.len(), modified, mark }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FileChunk {
    pub path: RawPath,
    pub offset: u64,
    pub length: u64,
    /// Whether the chunk is a hole, for which no bytes follow.
    pub is_hole: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SealedEntry {
    pub path: RawPath,
    pub attributes: FileAttributes,
    /// For a file [`FileStamp::mark`], if a later change would show in its stamp.
    pub accessed: FileTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyResponse {
    Done,
    /// The contents for which the app waits.
    Awaited(BTreeSet<String>),
    /// What the staging folder has of each [`OfferedKind::File`].
    Files(Vec<PresentCopy>),
    /// The BLAKE3 hash of each chunk, in hex.
    Hashes(Vec<String>),
    /// The paths at which the volume has kept files that it had already.
    Placed(Vec<String>),
    Live(LiveResponse),
    /// Why the copy has to begin again in a moment.
    Again(String),
    Refused(String),
    /// A refusal that says what to do next.
    Advised {
        text: String,
        hint: String,
    },
}

/// What the staging folder has of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PresentCopy {
    Same,
    /// One hole of the right size.
    Blank,
    /// An earlier or incomplete copy, of the right size.
    Other,
}

impl CopyRequest {
    /// Encodes the request as a line of JSON, followed by the raw bytes.
    pub fn encode(&self, bytes: &[u8]) -> serde_json::Result<Vec<u8>> {
        let mut message = serde_json::to_vec(self)?;
        message.push(b'\n');
        message.extend_from_slice(bytes);
        Ok(message)
    }

    /// Returns the request, and the offset in `message` at which its bytes begin.
    pub fn decode(message: &[u8]) -> anyhow::Result<(Self, usize)> {
        let end = message.iter().position(|byte| *byte == b'\n').context("the request is incomplete")?;
        Ok((serde_json::from_slice(&message[..end])?, end + 1))
    }
}
