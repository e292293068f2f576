//! One upload, from its first byte to its place on disk. If it ends early (closed connection, wrong content, quota,
//! full disk) nothing is left, and the reserved bytes are free again.

use super::blob::{BlobKind, FileInfo, Item};
use super::blob_store::TemporaryFile;
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::verification::{ContentCheck, is_damage};
use std::io::Write;
use std::sync::Arc;

/// A config is a few hundred bytes.
const CONFIG_MAX: u64 = 1 << 20;

/// Where an upload's bytes go.
#[derive(Debug)]
enum UploadDestination {
    Disk(TemporaryFile),
    /// A blob of that name exists: the upload is only hashed, to compare.
    Comparison,
    /// The upload is accepted and forgotten. This is for the locks of a client that reads the past.
    Nowhere,
}

/// What is known about an existing file of the upload's name. Only the files of a spread backup are read: a share is
/// not determined by its name, and a damaged file is repaired by sending it again.
enum Existing {
    Unread,
    Intact(Box<ContentCheck>),
    Damaged(FileInfo),
}

impl Existing {
    fn of(space: &FriendSpace, item: &Item, info: Option<FileInfo>) -> Result<Self, Refusal> {
        let Some(info) = info else { return Ok(Self::Unread) };
        if !item.folder.is_spread() || item.is_lock() {
            return Ok(Self::Unread);
        }

        match space.check_content(item) {
            Ok(check) if check.is_right() => Ok(Self::Intact(Box::new(check))),
            Err(error) if !is_damage(&error) => Err(error.into()),
            _ => Ok(Self::Damaged(info)),
        }
    }
}

pub(super) struct Upload {
    space: Arc<FriendSpace>,
    item: Item,
    destination: UploadDestination,
    check: ContentCheck,
    existing: Existing,
    size: u64,
    reserved: u64,
    /// Whether the upload's file is counted, but not stored yet.
    has_reserved_file: bool,
}

impl Upload {
    /// Starts an upload. If the body's `length` is known, an upload that can't fit is refused before it is sent.
    pub fn begin(space: Arc<FriendSpace>, item: Item, length: Option<u64>) -> Result<Self, Refusal> {
        if !space.disk.has_repository(&item.folder) {
            return Err(Refusal::NotFound);
        }

        let info = space.disk.file_info(&item)?;
        let existing = Existing::of(&space, &item, info)?;
        let destination = match info {
            Some(_) if item.blob.is_none() => return Err(Refusal::Exists),
            Some(_) if !matches!(existing, Existing::Damaged(_)) => UploadDestination::Comparison,
            _ => {
                if item.folder.is_rounds() {
                    space.check_room_for_round_file()?;
                }
                let allowed = space.terms().allowance(item.kind());
                space.state().books.clone().reserve(length.unwrap_or(0), item.is_lock(), allowed.bytes)?;
                let temporary = space.disk.temporary()?;
                space.state().books.reserve_file(item.is_lock(), allowed.files)?;
                UploadDestination::Disk(temporary)
            }
        };

        let has_reserved_file = matches!(destination, UploadDestination::Disk(_));
        let check = ContentCheck::of(&item);
        Ok(Self { space, item, destination, check, existing, size: 0, reserved: 0, has_reserved_file })
    }

    /// Starts an upload that is verified and forgotten.
    pub fn discarding(space: Arc<FriendSpace>, item: Item) -> Self {
        Self {
            check: ContentCheck::of(&item),
            existing: Existing::Unread,
            space,
            item,
            destination: UploadDestination::Nowhere,
            size: 0,
            reserved: 0,
            has_reserved_file: false,
        }
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.check.update(bytes);
        self.size += bytes.len() as u64;
        if self.item.blob.is_none() && self.size > CONFIG_MAX {
            return Err(Refusal::TooLong);
        }

        if let UploadDestination::Disk(temporary) = &mut self.destination {
            let quota = self.space.terms().allowance(self.item.kind()).bytes;
            self.space.state().books.reserve(bytes.len() as u64, self.item.is_lock(), quota)?;
            self.reserved += bytes.len() as u64;
            temporary.file.write_all(bytes)?;
        }
        Ok(())
    }

    /// Ends the upload. The blob is durable when this returns without an error.
    pub fn finish(mut self, now: u64) -> Result<(), Refusal> {
        let is_right = self.check.is_right()
            && !matches!(&self.existing, Existing::Intact(stored) if stored.hash() != self.check.hash());

        match std::mem::replace(&mut self.destination, UploadDestination::Nowhere) {
            UploadDestination::Comparison if !is_right => Err(Refusal::Exists),
            _ if !is_right => Err(Refusal::WrongHash),
            UploadDestination::Nowhere => Ok(()),
            UploadDestination::Comparison => self.confirm_existing(),
            UploadDestination::Disk(temporary) => self.store(temporary, now),
        }
    }

    /// Gives the verified upload its final name, and counts it as stored.
    fn store(&mut self, temporary: TemporaryFile, now: u64) -> Result<(), Refusal> {
        let arrived = match self.existing {
            // A repaired file keeps its time of arrival, so that views of the past keep the file.
            Existing::Damaged(info) => {
                self.remove_damaged()?;
                info.arrived
            }
            _ => self.space.state().books.next_arrival_time(now),
        };

        let is_stored = {
            let _arriving = self.space.arrivals.read();
            self.space.disk.persist(temporary, &self.item, arrived)?
        };

        if is_stored {
            self.end_reservation(true);
            if matches!(self.item.blob, Some((BlobKind::Snapshots, _))) {
                let mut state = self.space.state();
                state.newest = state.newest.max(arrived);
            }
            Ok(())
        } else if self.item.blob.is_none() {
            Err(Refusal::Exists)
        } else {
            // Another upload of the same bytes was faster.
            self.confirm_existing()
        }
    }

    /// Makes way for the upload, unless another one has repaired the file meanwhile.
    fn remove_damaged(&self) -> Result<(), Refusal> {
        self.space.cancel_deletion(&self.item)?;
        let _turn = self.space.turn.lock();
        let info = self.space.disk.file_info(&self.item)?;
        if let Existing::Damaged(info) = Existing::of(&self.space, &self.item, info)? {
            self.space.disk.remove(&self.item)?;
            self.space.state().books.record_removal(info.size, false);
        }
        Ok(())
    }

    /// Makes the existing blob durable, and cancels its deletion if it waits for one.
    fn confirm_existing(&self) -> Result<(), Refusal> {
        self.space.disk.sync_item(&self.item)?;
        self.space.cancel_deletion(&self.item)
    }

    fn end_reservation(&mut self, kept: bool) {
        let reserved = std::mem::take(&mut self.reserved);
        let mut state = self.space.state();
        state.books.end_reservation(reserved, self.item.is_lock(), kept);
        if std::mem::take(&mut self.has_reserved_file) && !kept {
            state.books.release_file(self.item.is_lock());
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.end_reservation(false);
    }
}
