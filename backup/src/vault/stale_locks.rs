//! Removes the locks of clients that have died. restic judges a lock's age by its own clock, so one from the future would
//! block a repository until that date.

use super::blob::{BlobKind, Item};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use std::collections::BTreeMap;

/// restic replaces its lock every five minutes, and gives it up after thirty without success.
const LOCK_LIFE_MS: u64 = 35 * 60_000;

impl FriendSpace {
    /// Removes the locks that an earlier call has seen long enough ago, by the vault's uptime in ms.
    pub(super) fn remove_stale_locks(&self, uptime: u64) -> Result<(), Refusal> {
        let before = std::mem::take(&mut self.state().locks_seen);
        if self.state().books.lock_files == 0 {
            return Ok(());
        }
        let mut seen = BTreeMap::new();
        for folder in self.disk.folders()? {
            self.disk.list(&folder, BlobKind::Locks, &mut |name, _| {
                let lock = Item { folder: folder.clone(), blob: Some((BlobKind::Locks, name)) };
                let since = before.get(&lock).copied().unwrap_or(uptime);
                seen.insert(lock, since);
                Ok(())
            })?;
        }
        self.state().locks_seen = seen.clone();
        let mut stale = seen.iter().filter(|(_, since)| uptime.saturating_sub(**since) >= LOCK_LIFE_MS);
        stale.try_for_each(|(lock, _)| self.delete(lock))
    }
}
