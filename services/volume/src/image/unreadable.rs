//! Handles parts of an image that the disk cannot read. If no other replica has them, the image is served and copied
//! without them: a replica that receives such an extent keeps its own bytes there.

use super::header::DATA_OFFSET;
use super::{EXTENT_BYTES, Image, SLOT_BYTES, chunk_hashes};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use thermidor_model::NodeId;
use thermidor_model::scrub::ChecksumState;
use thermidor_replication::{ChunkHashes, Chunks, Op};

/// How much is read at once from an extent that cannot be read as a whole, in bytes: disks lose at least that much.
const BLOCK_BYTES: usize = 4096;

/// A failed read, for the primary to judge.
#[derive(Debug)]
pub struct FailedRead {
    /// The extent. `None` if the disk reads nothing any longer, or the image was truncated or deleted.
    pub extent: Option<u64>,
    /// The replica that was sent the readable rest of the extent.
    pub sent_to: Option<NodeId>,
    pub error: io::Error,
}

/// An extent that will be sent to a replica.
#[derive(Debug)]
pub struct ReadableExtent {
    bytes: Vec<u8>,
    /// The unreadable blocks, which are zero in `bytes`.
    missing: BTreeSet<usize>,
}

impl ReadableExtent {
    pub fn is_whole(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns the bytes. Unreadable blocks are taken from `theirs`, and are zero beyond its end.
    pub fn filled_from(mut self, theirs: &[u8]) -> Vec<u8> {
        for block in &self.missing {
            let into = self.bytes.chunks_mut(BLOCK_BYTES).nth(*block).unwrap_or_default();
            let known = theirs.chunks(BLOCK_BYTES).nth(*block).unwrap_or_default();
            let common_length = into.len().min(known.len());
            into[..common_length].copy_from_slice(&known[..common_length]);
        }
        self.bytes
    }
}

/// The known unreadable parts.
#[derive(Debug, Default)]
pub(super) struct UnreadableParts {
    failed_reads: Vec<FailedRead>,
    /// Extents that may be sent without their unreadable blocks.
    dispensable: BTreeSet<u64>,
    /// The unreadable blocks by extent, remembered until the extent is written: a disk may try for half a minute each
    /// time.
    missing: BTreeMap<u64, BTreeSet<usize>>,
    /// Counts the completed changes of the image.
    changes: u64,
}

impl Image {
    /// Reads for the kernel, and records what cannot be read.
    pub fn read_or_report(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let Err(error) = self.read(into, offset) else { return Ok(()) };

        let first = offset / EXTENT_BYTES;
        let last = (offset + into.len().max(1) as u64 - 1) / EXTENT_BYTES;
        if first == last || error.raw_os_error().is_none() {
            self.log_unreadable(first, &error);
            return Err(error);
        }

        // Reading extent by extent shows which one is unreadable.
        let mut rest = into;
        let mut at = offset;
        let mut result = Ok(());
        while !rest.is_empty() {
            let length = (EXTENT_BYTES - at % EXTENT_BYTES).min(rest.len() as u64);
            let (part, more) = std::mem::take(&mut rest).split_at_mut(length as usize);
            if let Err(e) = self.read(part, at) {
                self.log_unreadable(at / EXTENT_BYTES, &e);
                result = Err(e);
            }
            rest = more;
            at += length;
        }
        result
    }

    /// Reads the header from the disk. Fails if the disk reads nothing any longer.
    pub fn read_header_again(&self) -> io::Result<()> {
        self.platter.read(&self.file, 0, SLOT_BYTES, |_| ())
    }

    /// Whether an error concerns only a part of the disk: it comes from the kernel, and the header is still readable.
    fn is_bad_sector(&self, error: &io::Error) -> bool {
        error.raw_os_error().is_some() && self.read_header_again().is_ok()
    }

    fn log_unreadable(&self, extent: u64, error: &io::Error) {
        tracing::warn!(extent, %error, "the disk can't read an extent");
        let is_bad_sector = self.is_bad_sector(error);
        let error = io::Error::new(error.kind(), error.to_string());
        let failed = FailedRead { extent: is_bad_sector.then_some(extent), sent_to: None, error };
        self.lost.lock().failed_reads.push(failed);
    }

    /// Records that a replica was sent an extent without its unreadable blocks.
    pub fn record_incomplete_copy(&self, extent: u64, to: NodeId) {
        let error = io::Error::other("part of an extent can't be read");
        // This entry goes before others for the same extent, because the replica has no better copy of it.
        self.lost
            .lock()
            .failed_reads
            .insert(0, FailedRead { extent: Some(extent), sent_to: Some(to), error });
    }

    /// Returns the failed reads since the last call.
    pub fn take_failed_reads(&self) -> Vec<FailedRead> {
        std::mem::take(&mut self.lost.lock().failed_reads)
    }

    /// Sets the extents that may be sent without their unreadable blocks.
    pub fn allow_incomplete(&self, extents: BTreeSet<u64>) {
        self.lost.lock().dispensable = extents;
    }

    /// Records that an operation has changed the image, because unreadable blocks there may be readable now.
    pub(super) fn changed(&self, op: &Op) {
        let mut lost = self.lost.lock();
        lost.changes += 1;
        if !lost.missing.is_empty() {
            for extent in op.extents() {
                lost.missing.remove(&extent);
            }
        }
    }

    /// Reads an extent block by block, and remembers the blocks that fail. Known bad blocks are not tried again.
    fn read_blocks(&self, extent: u64) -> ReadableExtent {
        let (changes, mut missing) = {
            let lost = self.lost.lock();
            (lost.changes, lost.missing.get(&extent).cloned().unwrap_or_default())
        };

        let (at, length) = self.place(extent);
        let mut bytes = vec![0; length as usize];
        for (block, into) in bytes.chunks_mut(BLOCK_BYTES).enumerate() {
            let from = DATA_OFFSET + at + (block * BLOCK_BYTES) as u64;
            // The read bypasses the page cache, whose read-ahead would hit the next bad sector.
            if !missing.contains(&block)
                && self.platter.read(&self.file, from, into.len(), |read| into.copy_from_slice(read)).is_err()
            {
                missing.insert(block);
            }
        }

        // A change in the meantime may have made the blocks readable.
        let mut lost = self.lost.lock();
        if lost.changes == changes && !missing.is_empty() {
            lost.missing.insert(extent, missing.clone());
        }
        drop(lost);
        ReadableExtent { bytes, missing }
    }

    pub(super) fn extent_unless_known_bad(&self, extent: u64) -> io::Result<Vec<u8>> {
        let is_bad = self.lost.lock().missing.contains_key(&extent);
        if is_bad { Err(io::Error::from_raw_os_error(libc::EIO)) } else { self.extent(extent) }
    }

    /// Reads an extent as a whole, or else block by block. Returns an error too if part of it is unreadable.
    fn read_whole_or_blocks(&self, extent: u64) -> (ReadableExtent, Option<io::Error>) {
        match self.extent_unless_known_bad(extent) {
            Ok(bytes) => (ReadableExtent { bytes, missing: BTreeSet::new() }, None),
            Err(e) => {
                let readable = self.read_blocks(extent);
                let error = (!readable.is_whole()).then_some(e);
                (readable, error)
            }
        }
    }

    /// Reads an extent that a replica lacks. If part of it is unreadable here and another replica may have it, the read
    /// is recorded and fails.
    pub fn extent_to_copy(&self, extent: u64) -> io::Result<ReadableExtent> {
        match self.read_whole_or_blocks(extent) {
            (_, Some(e)) if !self.lost.lock().dispensable.contains(&extent) => {
                self.log_unreadable(extent, &e);
                Err(e)
            }
            (readable, _) => Ok(readable),
        }
    }

    /// Hashes an extent for the primary's comparison. A bad sector gives a hash that no data has, so that the extent is
    /// written anew. Only a disk that reads nothing any longer is an error.
    pub fn hash_for_resync(&self, extent: u64) -> io::Result<ChunkHashes> {
        if self.is_hole(extent)? {
            return Ok(ChunkHashes::new());
        }

        match self.extent(extent) {
            Err(error) if self.is_bad_sector(&error) => {
                tracing::warn!(extent, %error, "the disk can't read an extent: it is copied again");
                Ok(vec![[0; 32]])
            }
            bytes => Ok(chunk_hashes::of(&bytes?)),
        }
    }

    /// Hashes an extent on the primary, for [`Self::differing_chunks`]. Fails if a part of it is unreadable.
    pub fn hash_to_compare(&self, extent: u64) -> io::Result<ChunkHashes> {
        if let Ok(true) = self.is_hole(extent) {
            return Ok(chunk_hashes::of_hole().to_vec());
        }
        match self.read_whole_or_blocks(extent) {
            (readable, None) => Ok(chunk_hashes::of(&readable.bytes)),
            (_, Some(error)) => Err(error),
        }
    }

    /// The chunks in which a replica's extent differs from the local one. If the local one is unreadable, its stored
    /// checksum decides. Without a checksum all of it counts as different, and the failed read is recorded.
    pub fn differing_chunks(
        &self,
        extent: u64,
        ours: io::Result<ChunkHashes>,
        theirs: &[[u8; 32]],
    ) -> Chunks {
        let theirs = if theirs.is_empty() { chunk_hashes::of_hole() } else { theirs };
        let error = match ours {
            Ok(ours) => return Chunks::differing(&ours, theirs),
            Err(error) => error,
        };

        let (_, length) = self.place(extent);
        if let Some(hash) = chunk_hashes::extent_hash(theirs)
            && let Ok(ChecksumState::Whole) = self.checksums.verify(extent, length, &hash)
        {
            return Chunks::NONE;
        }
        self.log_unreadable(extent, &error);
        Chunks::ALL
    }
}
