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

impl BackupOrder {
    /// This one, or the next after `last` if it would not come after that.
    pub fn after(self, last: Option<Self>) -> Self {
        match last.filter(|last| (last.generation, last.number) >= (self.generation, self.number)) {
            Some(last) => Self { generation: last.generation, number: last.number.saturating_add(1), ..self },
            None => self,
        }
    }
}
