//! Why a restore can't do what a person has asked for. Another attempt would find the same.

use crate::name::HomeName;
use crate::restore::RestoreSource;
use crate::restore_result::{Absence, Names, Replacement, SearchSummary};
use serde::{Deserialize, Serialize};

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
    /// `named` is a database, or a part of one, and can't be merged.
    Database {
        named: String,
        is_part: bool,
        engine: String,
        replacement: Replacement,
    },
    HostFolder {
        folder: String,
        obstacle: FolderObstacle,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathNotFound {
    pub source: RestoreSource,
    /// As a person would type it.
    pub path: String,
    /// The nearest folder above it that the backup has, and its content. `None`: the backup has no files.
    pub nearest: Option<(Listed, Names)>,
    /// The places all of whose backups were read; with `is_since`, only those since some time.
    pub searched: Vec<HomeName>,
    pub is_since: bool,
    pub absent: Vec<Absence>,
}

/// What the names in a folder of a backup stand for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listed {
    Volumes,
    Mailboxes,
    MailFolders { account: String },
    Files { folder: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderObstacle {
    OtherRestore,
    SingleFile,
    InnerMount,
    /// It contains backups or data of Thermidor itself.
    OwnData,
}
