//! The reasons why a restore can't do what a person has asked for. Another attempt would fail in the same way.

use crate::name::HomeName;
use crate::restore::RestoreSource;
use crate::restore_result::{Absence, Names, Replacement, SearchSummary};
use serde::{Deserialize, Serialize};

/// Why a restore has ended without restoring anything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impossible {
    NoSnapshot {
        id: String,
        places: Vec<HomeName>,
    },
    /// No backup is as old as this time, in seconds since the Unix epoch.
    NoneUntil {
        as_of_s: u64,
        places: Vec<HomeName>,
    },
    NoPath(Box<PathNotFound>),
    /// A search for deleted files has found none, but could not read all backups.
    NothingToAdd {
        search: SearchSummary,
        absent: Vec<Absence>,
        is_damaged: bool,
    },
    /// The database keeps some of its files in another folder.
    SplitDatabase {
        path: String,
        engine: String,
    },
    /// `path` is a database, or a part of one, and can't be merged.
    Database {
        #[serde(rename = "named")]
        path: String,
        is_part: bool,
        engine: String,
        replacement: Replacement,
    },
    HostFolder {
        folder: String,
        obstacle: FolderObstacle,
    },
}

/// A path that the backup does not have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathNotFound {
    pub source: RestoreSource,
    /// The missing path, as a person would type it.
    pub path: String,
    /// The nearest folder above the path that the backup has, and its content. `None` if the backup has no files.
    pub nearest: Option<(ListingKind, Names)>,
    /// The places all of whose backups were read.
    pub searched: Vec<HomeName>,
    /// Whether the search covered only the backups since some time.
    #[serde(rename = "is_since")]
    pub is_time_limited: bool,
    pub absent: Vec<Absence>,
}

/// What the names in a folder of a backup stand for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingKind {
    Volumes,
    Mailboxes,
    MailFolders { account: String },
    Files { folder: String },
}

/// Why a `host:` folder can't be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderObstacle {
    OtherRestore,
    SingleFile,
    InnerMount,
    /// The folder contains backups or data of Thermidor itself.
    OwnData,
}
