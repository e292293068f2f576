//! Delayed deletion. A home signs a list of what may be deleted. The vault records the list, shows it to anybody who
//! asks, hides the blobs from the live view and keeps them for the agreed time. Until then the home can cancel the
//! list, and the repository can be read as it was before.

use super::blob::{BlobKind, BlobName, Item};
use super::blob_store::BlobStore;
use super::quota::Quota;
use super::request_path::Folder;
use super::signed_statement::SignedStatement;
use super::statement_error::StatementError;
use super::terms::Terms;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::time::Duration;

/// How many blobs one list may name. A home with more sends several lists.
pub const LIST_MAX: usize = 100_000;

/// How many lists of one friend may wait. They are kept on disk and in memory beside the quota. This is enough for two
/// weeks of daily lists in every folder.
const LISTS_MAX: usize = 2048;
/// The most bytes that the statements of those lists may have together: enough for four lists of the greatest length.
const STATEMENTS_MAX: usize = 40 << 20;

/// How often the waiting time is written to disk. A crash forgets at most this much; writing seldom spares the disk.
const SAVE_INTERVAL_MS: u64 = 3600 * 1000;

/// What a list would delete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeletionSize {
    /// Bytes of the named blobs that exist here.
    pub bytes: u64,
    /// Snapshots in the list that are in the live view.
    pub snapshots: u64,
    /// All snapshots of that folder in the live view.
    pub snapshots_all: u64,
}

/// Fails unless the agreed limits allow a list of this size.
pub fn check_deletion_limits(size: DeletionSize, books: &Quota, terms: &Terms) -> Result<(), StatementError> {
    if size.snapshots > 0 && size.snapshots >= size.snapshots_all {
        return Err(StatementError::EverySnapshot);
    }

    let wanted = books.waiting.saturating_add(size.bytes);
    let all = books.used.saturating_add(books.waiting);
    if u128::from(wanted) * 100 > u128::from(all) * u128::from(terms.share_percent) {
        return Err(StatementError::Share { wanted, all, share: terms.share_percent });
    }
    if wanted > terms.reserve {
        return Err(StatementError::Reserve { wanted, reserve: terms.reserve });
    }
    Ok(())
}

/// A deletion list that was accepted and is not carried out yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionList {
    /// Format of this record.
    pub version: u8,
    /// Number of the signed statement.
    pub number: u64,
    /// When the vault accepted the list, in milliseconds since the Unix epoch.
    pub announced: u64,
    /// How long the list has waited while the vault was running, in milliseconds. Changing the clock does not make
    /// this longer.
    pub waited: u64,
    pub folder: String,
    /// The blobs that wait for deletion, each with its size in bytes.
    pub blobs: Vec<(BlobKind, BlobName, u64)>,
    /// The statement as the home signed it.
    pub signed: SignedStatement,
    /// Whether the repository itself is removed if this leaves it empty.
    #[serde(default)]
    pub abandons: bool,
}

impl DeletionList {
    pub(super) const VERSION: u8 = 1;

    pub fn bytes(&self) -> u64 {
        self.blobs.iter().map(|(_, _, size)| size).sum()
    }

    pub fn is_due(&self, keep: Duration) -> bool {
        u128::from(self.waited) >= keep.as_millis()
    }

    pub(super) fn record_name(&self) -> String {
        format!("list-{:020}", self.number)
    }

    pub(super) fn repository(&self) -> Option<Folder> {
        if self.folder.is_empty() { Some(Folder::ROOT) } else { Folder::new(&self.folder) }
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (Item, u64)> + '_ {
        let folder = self.repository();
        let item = |folder: &Folder, kind, name| Item { folder: folder.clone(), blob: Some((kind, name)) };
        self.blobs
            .iter()
            .filter_map(move |(kind, name, size)| Some((item(folder.as_ref()?, *kind, *name), *size)))
    }
}

/// The last statement that was accepted. A repetition of it is a retry; any other statement must have a higher number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastStatement {
    pub number: u64,
    pub hash: [u8; 32],
}

#[derive(Debug, Default)]
pub(super) struct PendingDeletions {
    pub lists: BTreeMap<u64, DeletionList>,
    pub last: LastStatement,
    /// The uptime up to which waiting was counted, in milliseconds.
    pub counted: u64,
    /// The uptime at which each list was added, for the lists that came after `counted`.
    pub since: BTreeMap<u64, u64>,
    hidden: HashMap<Item, HiddenBy>,
}

/// The list that hides an item from the live view.
#[derive(Debug)]
struct HiddenBy {
    list_number: u64,
    /// When the list was accepted, in milliseconds since the Unix epoch.
    announced: u64,
}

impl PendingDeletions {
    pub(super) const LAST: &str = "last";

    /// Reads the lists from disk and corrects the counts in `books` for them.
    pub fn load(disk: &BlobStore, books: &mut Quota, uptime: u64) -> io::Result<Self> {
        let mut waiting = Self { counted: uptime, ..Self::default() };
        if let Some(record) = disk.read_record(Self::LAST)? {
            waiting.last = serde_json::from_slice(&record)?;
        }

        for name in disk.records("list-")? {
            let Some(record) = disk.read_record(&name)? else { continue };
            let mut list: DeletionList = serde_json::from_slice(&record)?;

            // An interrupted deletion may have removed some of the blobs already.
            let mut gone = HashSet::new();
            for (item, _) in list.items() {
                if disk.file_info(&item)?.is_none() {
                    gone.insert(item.blob);
                }
            }
            list.blobs.retain(|(kind, name, _)| !gone.contains(&Some((*kind, *name))));
            waiting.add(list, books);
        }
        Ok(waiting)
    }

    /// When an item was announced for deletion, in milliseconds since the Unix epoch.
    pub fn since(&self, item: &Item) -> Option<u64> {
        self.hidden.get(item).map(|hidden| hidden.announced)
    }

    /// The list that names an item.
    pub fn list_of(&self, item: &Item) -> Option<&DeletionList> {
        self.hidden.get(item).and_then(|hidden| self.lists.get(&hidden.list_number))
    }

    /// Whether a list with this statement may wait too.
    pub fn has_room_for(&self, signed: &SignedStatement) -> bool {
        let bytes: usize = self.lists.values().map(|list| list.signed.statement.len()).sum();
        self.lists.len() < LISTS_MAX && bytes + signed.statement.len() <= STATEMENTS_MAX
    }

    pub fn add(&mut self, list: DeletionList, books: &mut Quota) {
        books.latest = books.latest.max(list.announced);
        for (item, size) in list.items() {
            books.hide(size);
            self.hidden.insert(item, HiddenBy { list_number: list.number, announced: list.announced });
        }
        self.lists.insert(list.number, list);
    }

    /// Drops a list; what it names is in the live view again.
    pub fn cancel(&mut self, number: u64, books: &mut Quota) {
        let Some(list) = self.lists.remove(&number) else { return };
        for (item, size) in list.items() {
            self.hidden.remove(&item);
            books.show(size);
        }
    }

    /// Counts the waiting up to an uptime in milliseconds. Returns the numbers of the lists that have completed
    /// another hour and have to be written.
    pub fn advance(&mut self, uptime: u64) -> Vec<u64> {
        let before = std::mem::replace(&mut self.counted, uptime);
        let since = std::mem::take(&mut self.since);

        let mut to_save = Vec::new();
        for (number, list) in &mut self.lists {
            let hours = list.waited / SAVE_INTERVAL_MS;
            let start = since.get(number).copied().unwrap_or(before);
            list.waited = list.waited.saturating_add(uptime.saturating_sub(start));
            if list.waited / SAVE_INTERVAL_MS > hours {
                to_save.push(*number);
            }
        }
        to_save
    }

    /// Records that an item was deleted.
    pub fn record_deleted(&mut self, item: &Item, size: u64, books: &mut Quota) {
        if self.hidden.remove(item).is_some() {
            books.end_wait(size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn books(used: u64, waiting: u64) -> Quota {
        Quota { used, waiting, ..Quota::default() }
    }

    #[test]
    fn pending_deletions_are_limited_to_the_agreed_share() {
        let mut terms = Terms::new(10_000);
        terms.share_percent = 30;
        let of = |bytes| DeletionSize { bytes, ..DeletionSize::default() };
        assert_eq!(check_deletion_limits(of(300), &books(1000, 0), &terms), Ok(()));
        assert_eq!(
            check_deletion_limits(of(301), &books(1000, 0), &terms),
            Err(StatementError::Share { wanted: 301, all: 1000, share: 30 })
        );

        // Several small lists can't exceed the share either.
        assert_eq!(
            check_deletion_limits(of(1), &books(700, 299), &terms),
            Err(StatementError::Share { wanted: 300, all: 999, share: 30 })
        );
        assert_eq!(check_deletion_limits(of(0), &books(700, 300), &terms), Ok(()));
        assert!(check_deletion_limits(of(u64::MAX), &books(700, 300), &terms).is_err());
    }

    #[test]
    fn pending_deletions_are_limited_by_the_reserve() {
        let mut terms = Terms::new(10_000);
        terms.reserve = 100;
        let size = DeletionSize { bytes: 60, ..DeletionSize::default() };
        assert_eq!(check_deletion_limits(size, &books(1000, 40), &terms), Ok(()));
        assert_eq!(
            check_deletion_limits(size, &books(1000, 41), &terms),
            Err(StatementError::Reserve { wanted: 101, reserve: 100 })
        );
    }

    #[test]
    fn what_the_terms_call_deletable_is_accepted_and_no_more() {
        let mut terms = Terms::new(10_000);
        terms.reserve = 600;
        let of = |bytes| DeletionSize { bytes, ..DeletionSize::default() };
        for (used, waiting) in [(1000, 0), (999, 0), (700, 300), (5000, 100)] {
            let most = terms.deletable(used, waiting);
            assert_eq!(check_deletion_limits(of(most), &books(used, waiting), &terms), Ok(()));
            assert!(check_deletion_limits(of(most + 1), &books(used, waiting), &terms).is_err());
        }
        assert_eq!(terms.deletable(100, 900), 0);
    }

    #[test]
    fn deleting_every_snapshot_is_refused() {
        let terms = Terms::new(10_000);
        let of = |snapshots| DeletionSize { bytes: 1, snapshots, snapshots_all: 3 };
        assert_eq!(check_deletion_limits(of(2), &books(1000, 0), &terms), Ok(()));
        assert_eq!(check_deletion_limits(of(3), &books(1000, 0), &terms), Err(StatementError::EverySnapshot));
    }
}
