//! The backups from which a service can be restored, as commands show them.

use serde::{Deserialize, Serialize};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::name::UnixMs;
use thermidor_model::restore::RestoreSource;

/// The backup that a restore would use.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundBackup {
    pub source: RestoreSource,
    /// The number and size of the wanted files in it.
    pub files: u64,
    pub bytes: u64,
    /// About a later backup that is skipped; usually empty.
    pub remark: String,
}

/// The output of `backup ls SERVICE`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupHistory {
    /// The oldest first.
    pub items: Vec<StoredBackupLine>,
    /// Why the list lacks something.
    pub warnings: Vec<String>,
}

/// One backup at one friend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackupLine {
    /// restic's id; `restore --snapshot` takes its first eight characters too.
    pub snapshot: String,
    pub friend: String,
    pub made_ms: UnixMs,
    /// Whether every file could be read for it, and the home has signed it.
    pub complete: bool,
    /// `None`: not counted yet.
    pub files: Option<u64>,
    pub bytes: Option<u64>,
    /// How many more files it has than the one before it at this friend.
    pub files_change: Option<i64>,
    /// Its place among the backups at all friends; `None`: an earlier version made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<BackupOrder>,
}
