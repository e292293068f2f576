//! The order of a subject's backups at all friends. It needs no clock.

use serde::{Deserialize, Serialize};

/// The place of a backup among those of its subject. Backups of one capture have the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupOrder {
    /// The home's generation: a recovered home may not know the last numbers.
    pub generation: u64,
    pub number: u64,
    /// The restore that was fetching files meanwhile, and must not take this backup; 0: none.
    pub restore: u64,
}
