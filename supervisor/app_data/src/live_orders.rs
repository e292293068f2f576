//! What the command line asks of a volume that is in use. The daemon remembers nothing between two orders, and each can
//! be repeated, also on the radiator to which the app has moved meanwhile. Paths are those in the volume.

use crate::attributes::{FileAttributes, FileTime, RawPath};
use crate::entry_version::EntryVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::spec::PartName;

/// The most entries in one order or response. Only the batches of a long upload grow beyond it.
pub const ENTRIES_MAX: usize = 512;

/// The most bytes of files in one order or response.
pub const BYTES_MAX: u64 = 4 << 20;

/// For each part, the paths in its container that its image declares as volumes, and their places in the app's volume.
pub type ImageVolumes = BTreeMap<PartName, BTreeMap<String, String>>;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LiveOrder {
    /// Any radiator that has the app's containers answers this one, without the volume.
    ImageVolumes,
    Facts,
    Versions(Vec<RawPath>),
    /// Whether a delivery would keep the app's version of a settings file, if the source had this hash.
    Conflict {
        path: RawPath,
        source: String,
    },
    /// Records that a source with this hash has replaced the app's version.
    Resolve {
        path: RawPath,
        source: String,
    },
    Entry(RawPath),
    /// The next entries of a folder, from a position that the last answer has given, or 0.
    List {
        path: RawPath,
        from: u64,
    },
    Read(Vec<WantedChunk>),
    /// The first bytes of a file, which tell whether it is a database.
    Head(RawPath),
    /// Whether a person has stopped the app, and nothing of it runs any more.
    IsStopped,
    /// Writes the bytes that follow to numbered files which no part sees, and makes them durable. Steps count from 1.
    Stage {
        upload: u64,
        step: u64,
        #[serde(rename = "pieces")]
        chunks: Vec<StagedChunk>,
    },
    /// Moves entries to their places. A file that is no longer staged was placed before, and the app may have consumed it.
    Place {
        upload: u64,
        step: u64,
        entries: Vec<Placement>,
    },
    /// Puts a database that was placed in the upload's own folder into the volume, as a whole.
    PlaceDatabase {
        upload: u64,
        step: u64,
        placement: DatabasePlacement,
    },
    Discard {
        upload: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LiveResponse {
    Done,
    ImageVolumes(ImageVolumes),
    /// `filled` is when data was last copied into the volume for an app that waited, or else when the app first started.
    Facts {
        free_bytes: u64,
        filled: Option<FileTime>,
    },
    Versions(Vec<EntryVersion>),
    /// The app's version, and the mode that was last delivered.
    Conflict(Option<(EntryVersion, Option<u32>)>),
    Entry(Option<ListedEntry>),
    /// Some entries of a folder. `next` is `None` if the folder has no more.
    Listed {
        entries: Vec<ListedEntry>,
        next: Option<u64>,
    },
    /// The bytes of each chunk, or `None` if its file has changed since it was listed.
    #[serde(rename = "pieces")]
    Chunks(Vec<Option<SharedBytes>>),
    Head(Vec<u8>),
    IsStopped(bool),
    /// Whether each entry was placed. If not, something unexpected is in its place, and stays.
    Placed(Vec<bool>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedEntry {
    pub name: RawPath,
    pub kind: ListedKind,
    /// The attributes, without the extended ones.
    pub attributes: FileAttributes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ListedKind {
    Folder,
    File { size: u64, inode: u64 },
    Link(RawPath),
    Special,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WantedChunk {
    pub path: RawPath,
    pub inode: u64,
    pub modified: FileTime,
    pub offset: u64,
    pub length: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StagedChunk {
    pub number: u64,
    pub offset: u64,
    pub length: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DatabasePlacement {
    /// What the volume may have of the database. The anchor, by which its engine finds a database, comes first.
    pub replaced: Vec<RawPath>,
    /// Where the uploaded entries go, the anchor last.
    pub places: Vec<RawPath>,
    pub keeps_owners: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Placement {
    pub path: RawPath,
    pub body: PlacedBody,
    pub attributes: FileAttributes,
    pub terms: PlacingTerms,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlacedBody {
    Folder,
    Staged(u64),
    Link(RawPath),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PlacingTerms {
    /// The version that the entry may replace, or `None` for any file or link.
    pub expected: Option<EntryVersion>,
    /// Whether the entry keeps its owner. Otherwise it gets the owner of the file that it replaces, or of its folder
    /// unless that is root.
    pub keeps_owner: bool,
    /// Whether the entry gets the mode of the file that it replaces.
    #[serde(default)]
    pub inherits_mode: bool,
    /// A part mounts this very file, and would not see another one under its name.
    pub is_mounted: bool,
}

impl LiveOrder {
    pub fn writes(&self) -> bool {
        matches!(
            self,
            Self::Stage { .. } | Self::Place { .. } | Self::PlaceDatabase { .. } | Self::Resolve { .. }
        )
    }
}
