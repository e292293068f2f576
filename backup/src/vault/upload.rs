//! One upload, from its first byte to its place on disk. If it ends early (closed connection, wrong content, quota,
//! full disk) nothing is left, and the reserved bytes are free again.

use super::blob::{BlobKind, BlobName, Item};
use super::blob_store::TemporaryFile;
use super::error::Refusal;
use super::friend_space::FriendSpace;
use ring::digest::{Context, SHA256};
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
    /// Accepted and forgotten: the locks of a client that reads the past.
    Nowhere,
}

pub(super) struct Upload {
    space: Arc<FriendSpace>,
    item: Item,
    to: UploadDestination,
    hash: Context,
    size: u64,
    reserved: u64,
    /// Whether its file is counted, but not stored yet.
    has_reserved_file: bool,
}

impl Upload {
    /// Starts an upload. If the body's `length` is known, an upload that can't fit is refused before it is sent.
    pub fn begin(space: Arc<FriendSpace>, item: Item, length: Option<u64>) -> Result<Self, Refusal> {
        if !space.disk.has_repository(&item.folder) {
            return Err(Refusal::NotFound);
        }
        let to = match space.disk.file_info(&item)? {
            Some(_) if item.blob.is_none() => return Err(Refusal::Exists),
            Some(_) => UploadDestination::Comparison,
            None => {
                let allowed = space.terms().allowance(item.kind());
                space.state().books.clone().reserve(length.unwrap_or(0), item.is_lock(), allowed.bytes)?;
                let temporary = space.disk.temporary()?;
                space.state().books.reserve_file(item.is_lock(), allowed.files)?;
                UploadDestination::Disk(temporary)
            }
        };
        let has_reserved_file = matches!(to, UploadDestination::Disk(_));
        Ok(Self { space, item, to, hash: Context::new(&SHA256), size: 0, reserved: 0, has_reserved_file })
    }

    /// Starts an upload that is verified and forgotten.
    pub fn discarding(space: Arc<FriendSpace>, item: Item) -> Self {
        Self {
            space,
            item,
            to: UploadDestination::Nowhere,
            hash: Context::new(&SHA256),
            size: 0,
            reserved: 0,
            has_reserved_file: false,
        }
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        if self.item.blob.is_none() && self.size > CONFIG_MAX {
            return Err(Refusal::TooLong);
        }
        if let UploadDestination::Disk(temporary) = &mut self.to {
            let quota = self.space.terms().allowance(self.item.kind()).bytes;
            self.space.state().books.reserve(bytes.len() as u64, self.item.is_lock(), quota)?;
            self.reserved += bytes.len() as u64;
            temporary.file.write_all(bytes)?;
        }
        Ok(())
    }

    /// Ends the upload. The blob is durable when this returns without an error.
    pub fn finish(mut self, now: u64) -> Result<(), Refusal> {
        let came = BlobName::digest(std::mem::replace(&mut self.hash, Context::new(&SHA256)).finish());
        let is_right = self.item.blob.is_none_or(|(_, name)| name == came);
        match std::mem::replace(&mut self.to, UploadDestination::Nowhere) {
            UploadDestination::Comparison if !is_right => Err(Refusal::Exists),
            _ if !is_right => Err(Refusal::WrongHash),
            UploadDestination::Nowhere => Ok(()),
            UploadDestination::Comparison => self.confirm_existing(),
            UploadDestination::Disk(temporary) => {
                let arrived = self.space.state().books.next_arrival_time(now);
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
        }
    }

    /// The blob exists already. If it waits for deletion, the deletion is cancelled.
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
