//! What the repair of a file system has lost, and the backup that still has it.

use crate::kept_backups::KeptBackup;
use crate::name::ServiceName;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LostFile {
    /// The path from the root of the volume.
    pub path: String,
    pub loss: LossKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossKind {
    Deleted,
    /// The file is there, but could not be read before the repair, or has another size now.
    Changed,
    /// A folder that could not be listed before, so nobody knows what it lacks.
    UnknownContent,
}

impl std::fmt::Display for LostFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A name may contain control characters, which would steer a terminal.
        let path = self.path.replace(char::is_control, "?");
        match self.loss {
            LossKind::Deleted => write!(f, "{path}"),
            LossKind::Changed => write!(f, "{path} (may be damaged)"),
            LossKind::UnknownContent => write!(f, "{path}/ (may lack files)"),
        }
    }
}

/// The beginning of a repair's list, short enough for a problem or an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFiles {
    pub count: usize,
    pub first: Vec<LostFile>,
    /// The file with the whole list, on the radiator that has made the repair.
    pub list: PathBuf,
}

/// How to get lost files back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreAdvice {
    pub service: ServiceName,
    /// The last backup from before the repair.
    pub backup: KeptBackup,
    /// Whether the backups from before earlier repairs are kept too.
    pub has_earlier_backups: bool,
    /// What to restore; empty if nothing was lost.
    pub paths: Vec<String>,
}
