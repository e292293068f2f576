//! Events about backups. A backup that fails or is late is a problem, and has no event here.

use super::Weight;
use crate::backup::{BackupSize, Subject, TestRestore};
use crate::kept_backups::{KeptBackup, NamedBackup};
use crate::name::{HomeName, ServiceName, UnixMs};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupEvent {
    /// The new backup contains far less than the one before it. `fuller` is the earlier snapshot, if it is kept.
    Shrunk {
        service: ServiceName,
        place: HomeName,
        before: BackupSize,
        now: BackupSize,
        fuller: Option<String>,
    },
    /// Another place has seen a shrinking of which the household knows.
    ShrunkToo {
        service: ServiceName,
        place: HomeName,
        before: BackupSize,
        now: BackupSize,
    },
    Kept {
        service: ServiceName,
        kept: KeptBackup,
    },
    /// The first backup after a rescue has found the last one before it.
    FoundBeforeRescue {
        service: ServiceName,
        backup: NamedBackup,
        made_ms: UnixMs,
    },
    /// A friend has lost or changed shares.
    SharesLost {
        subject: Subject,
        friend: HomeName,
        error: String,
    },
    RestoreTested {
        subject: Subject,
        place: HomeName,
        result: Box<TestRestore>,
    },
    /// The installed restic can't store this symbolic link.
    LinkSpoiled {
        subject: Subject,
        link: String,
    },
    Deleted {
        subject: Subject,
        place: HomeName,
        which: DeletedBackups,
    },
    /// A repository was repaired. The lists have the time of each backup, if it is known, the oldest first.
    Repaired {
        subject: Subject,
        place: HomeName,
        damaged_files: u64,
        incomplete: Vec<Option<UnixMs>>,
        lost: Vec<Option<UnixMs>>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletedBackups {
    All,
    /// Only the full copies were deleted. The friend still keeps shares.
    FullCopies,
    Before(UnixMs),
}

impl BackupEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            Self::Shrunk { .. } | Self::SharesLost { .. } | Self::LinkSpoiled { .. } => Weight::Mail,
            Self::RestoreTested { result, .. } if result.failure.is_none() => Weight::Routine,
            Self::ShrunkToo { .. }
            | Self::Kept { .. }
            | Self::FoundBeforeRescue { .. }
            | Self::RestoreTested { .. }
            | Self::Deleted { .. }
            | Self::Repaired { .. } => Weight::Note,
        }
    }
}
