//! The space lent to one friend: its folder, its terms, its used bytes, and what waits for deletion.

use super::blob::{BlobKind, FileInfo, Item};
use super::blob_store::BlobStore;
use super::capacity::Capacity;
use super::error::Refusal;
use super::kit_announcement::NewKeys;
use super::listing::Listing;
use super::pending_deletions::PendingDeletions;
use super::quota::{Quota, is_shown};
use super::request_path::{Folder, View};
use super::signed_statement::HomeKey;
use super::terms::Terms;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::mail::holding::HoldRequest;
use thermidor_model::name::HomeName;
use thermidor_transport::pacer::Pacer;
use tokio::sync::Semaphore;

/// How many uploads of one friend are written at the same time. Others wait.
const UPLOADS_MAX: usize = 16;
/// The most connections of one friend whom the transport has proved.
const CONNECTIONS_MAX: usize = 64;

const FOLDERS_MAX: usize = 64;
/// The files of rounds may take three quarters of the locks that a friend may have.
const ROUND_FILES_MAX: usize = 384;
/// How many heads and lists of deletions are sent to one friend at the same time. Each is in memory as a whole.
const RECORDS_SENT_MAX: usize = 4;

/// restic replaces its lock every five minutes, and gives it up after thirty without success.
const LOCK_LIFE_MS: u64 = 35 * 60_000;

/// The announcement that a friend has a new recovery kit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnnouncedKit {
    /// The friend's confirmed signing key at that time.
    pub by: HomeKey,
    pub new: NewKeys,
}

/// What changes while the vault runs. The lock is held briefly and never across anything that waits.
#[derive(Debug, Default)]
pub(super) struct SpaceState {
    pub books: Quota,
    pub waiting: PendingDeletions,
    /// When the newest snapshot arrived, in milliseconds since the Unix epoch, or 0 if none has.
    pub newest: u64,
    /// The new kit that the friend announced last.
    pub announced_kit: Option<AnnouncedKit>,
    /// The friend's last request to hold its mail.
    pub hold_request: Option<HoldRequest>,
    /// Keys that every view of the past contains although they arrived later: those of the friend's present kit.
    /// Without them a home whose kit was replaced could not read the past.
    pub past_keys: BTreeSet<Item>,
    /// The vault's uptime when each lock was first seen, in milliseconds.
    pub locks_seen: BTreeMap<Item, u64>,
}

#[derive(Debug)]
pub(super) struct FriendSpace {
    pub friend: HomeName,
    pub disk: BlobStore,
    terms: RwLock<Arc<Terms>>,
    state: Mutex<SpaceState>,
    /// Held while the deletions that wait are changed.
    pub turn: Mutex<()>,
    /// Held for reading while a file gets its name, and for writing while nothing may arrive. Taken after `turn`.
    pub arrivals: RwLock<()>,
    pub uploads: Semaphore,
    /// One statement is received at a time, since each is in memory as a whole.
    pub statements: Arc<Semaphore>,
    pub records_sent: Arc<Semaphore>,
    pub connections: Semaphore,
    upload_pacer: Pacer,
    download_pacer: Pacer,
}

impl FriendSpace {
    /// Opens a friend's folder, counts its bytes and deletes what a crash left half-written.
    pub fn open(root: PathBuf, friend: HomeName, terms: Terms, uptime: u64) -> io::Result<Self> {
        let disk = BlobStore::open(root)?;
        let mut state = SpaceState::default();

        for folder in disk.folders()? {
            for kind in BlobKind::ALL {
                disk.list(&folder, kind, &mut |_, info| {
                    state.books.count_existing(info.size, info.arrived, kind == BlobKind::Locks);
                    if kind == BlobKind::Snapshots {
                        state.newest = state.newest.max(info.arrived);
                    }
                    Ok(())
                })?;
            }
            state.past_keys.extend(super::statements::past_keys(&disk, &folder)?);
            if let Some(info) = disk.file_info(&Item { folder, blob: None })? {
                state.books.count_existing(info.size, info.arrived, false);
            }
        }

        state.waiting = PendingDeletions::load(&disk, &mut state.books, uptime)?;
        Ok(Self {
            friend,
            disk,
            terms: RwLock::new(Arc::new(terms)),
            state: Mutex::new(state),
            turn: Mutex::new(()),
            arrivals: RwLock::new(()),
            uploads: Semaphore::new(UPLOADS_MAX),
            statements: Arc::new(Semaphore::new(1)),
            records_sent: Arc::new(Semaphore::new(RECORDS_SENT_MAX)),
            connections: Semaphore::new(CONNECTIONS_MAX),
            upload_pacer: Pacer::default(),
            download_pacer: Pacer::default(),
        })
    }

    pub fn terms(&self) -> Arc<Terms> {
        self.terms.read().clone()
    }

    pub fn set_terms(&self, terms: Terms) {
        *self.terms.write() = Arc::new(terms);
    }

    pub fn state(&self) -> MutexGuard<'_, SpaceState> {
        self.state.lock()
    }

    /// Whether a view contains a stored file.
    pub fn shows(&self, item: &Item, info: FileInfo, view: View) -> bool {
        if view != View::Live && item.is_lock() {
            return false;
        }
        let state = self.state();
        let hidden_since = state.waiting.since(item);
        is_shown(info.arrived, hidden_since, view)
            || state.past_keys.contains(item) && is_shown(info.arrived, hidden_since, View::Live)
    }

    pub fn capacity(&self) -> Result<Capacity, Refusal> {
        let disk = self.disk.space()?;
        let terms = self.terms();
        let books = self.state().books.clone();
        Ok(Capacity {
            is_metered: false,
            quota: terms.quota,
            used: books.used,
            free: disk.free,
            free_files: disk.free_files,
            files_left: Some(books.files_left(terms.files_max())),
            deletable: terms.deletable(books.used, books.waiting),
        })
    }

    pub fn create(&self, folder: &Folder) -> Result<(), Refusal> {
        let _turn = self.turn.lock();
        if folder.is_rounds() {
            return Ok(self.disk.create(folder)?);
        }

        // restic stops at a key that an interrupted `init` has left.
        let config = Item { folder: folder.clone(), blob: None };
        if !folder.is_spread() && self.disk.file_info(&config)?.is_none() {
            self.remove_if_empty(folder)?;
        }

        let folders = self.backup_folders()?;
        if !folders.contains(folder) && folders.len() >= FOLDERS_MAX {
            return Err(Refusal::Forbidden(
                "there are 64 repositories already, which is the limit: `thermidor backup forget` removes one",
            ));
        }
        Ok(self.disk.create(folder)?)
    }

    fn backup_folders(&self) -> io::Result<Vec<Folder>> {
        Ok(self.disk.folders()?.into_iter().filter(|folder| !folder.is_rounds()).collect())
    }

    /// The files of rounds never expire, so they must leave room for restic's locks.
    pub fn check_room_for_round_file(&self) -> Result<(), Refusal> {
        let mut count = 0;
        self.disk.list(&Folder::rounds(), BlobKind::Locks, &mut |_, _| {
            count += 1;
            Ok(())
        })?;
        if count >= ROUND_FILES_MAX {
            return Err(Refusal::Forbidden("the folder home.rounds is full of files of unfinished rounds"));
        }
        Ok(())
    }

    /// Deletes a lock. Anything else requires a signed list. A missing lock is no error.
    pub fn delete(&self, item: &Item) -> Result<(), Refusal> {
        if !item.is_lock() {
            return Err(Refusal::Forbidden("this vault is append-only: send a signed deletion list"));
        }

        let _turn = self.turn.lock();
        let Some(info) = self.disk.file_info(item)? else { return Ok(()) };
        if self.state().waiting.since(item).is_none() && self.disk.remove(item)? {
            self.state().books.record_removal(info.size, item.is_lock());
        }
        Ok(())
    }

    /// Removes the locks of clients that have died: those that an earlier call has seen long enough ago, by the
    /// vault's uptime in milliseconds. restic judges a lock's age by its own clock, so a lock from the future would
    /// block a repository until that date.
    pub fn remove_stale_locks(&self, uptime: u64) -> Result<(), Refusal> {
        let before = std::mem::take(&mut self.state().locks_seen);
        if self.state().books.lock_files == 0 {
            return Ok(());
        }

        let mut seen = BTreeMap::new();
        // The files of rounds are skipped: a claim that expired could give a round a second winner.
        for folder in self.backup_folders()? {
            self.disk.list(&folder, BlobKind::Locks, &mut |name, _| {
                let lock = Item { folder: folder.clone(), blob: Some((BlobKind::Locks, name)) };
                let since = before.get(&lock).copied().unwrap_or(uptime);
                seen.insert(lock, since);
                Ok(())
            })?;
        }

        self.state().locks_seen = seen.clone();
        for (lock, since) in &seen {
            if uptime.saturating_sub(*since) >= LOCK_LIFE_MS {
                self.delete(lock)?;
            }
        }
        Ok(())
    }

    /// The files of a repository that the live view shows, with their sizes.
    pub fn live_blobs(&self, folder: &Folder) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for kind in BlobKind::ALL {
            self.disk.list(folder, kind, &mut |name, info| {
                if self.shows(&Item { folder: folder.clone(), blob: Some((kind, name)) }, info, View::Live) {
                    listing.sizes.insert((kind, name), info.size);
                }
                Ok(())
            })?;
        }
        Ok(listing)
    }

    /// Removes a repository that has nothing left but its config and keys, so that another one can take its place.
    /// `turn` must be held.
    pub fn remove_if_empty(&self, folder: &Folder) -> io::Result<()> {
        if *folder == Folder::ROOT || !self.disk.has_repository(folder) {
            return Ok(());
        }

        let _nothing_arrives = self.arrivals.write();
        let config = self.disk.file_info(&Item { folder: folder.clone(), blob: None })?;
        let mut sizes = Vec::from_iter(config.map(|info| info.size));
        let mut is_empty = true;
        for kind in BlobKind::ALL {
            self.disk.list(folder, kind, &mut |name, info| {
                let item = Item { folder: folder.clone(), blob: Some((kind, name)) };
                is_empty &= kind == BlobKind::Keys && self.state().waiting.since(&item).is_none();
                sizes.push(info.size);
                Ok(())
            })?;
        }
        if !is_empty {
            return Ok(());
        }

        super::statements::remove_records(&self.disk, folder)?;
        self.disk.remove_repository(folder)?;

        let mut state = self.state();
        state.past_keys.retain(|item| item.folder != *folder);
        for size in sizes {
            state.books.record_removal(size, false);
        }
        tracing::warn!(friend = %self.friend, %folder, "removed a repository");
        Ok(())
    }

    /// How long to wait after receiving bytes at a minute of the day.
    pub fn upload_delay(&self, bytes: usize, minute: u16) -> Duration {
        self.upload_pacer.delay(bytes, self.terms().hours.up_at(minute))
    }

    /// How long to wait before sending bytes.
    pub fn download_delay(&self, bytes: usize) -> Duration {
        self.download_pacer.delay(bytes, self.terms().hours.down)
    }
}
