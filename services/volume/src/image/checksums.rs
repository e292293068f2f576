//! Stores the checksum of each extent from the last time when all replicas agreed on it. A checksum is durably
//! invalidated before the first write to its extent. So if an extent does not match its checksum, the disk has changed
//! it.
//!
//! The checksums are in a sparse file beside the image, 32 bytes per extent: 24 bytes of BLAKE3, and 8 bytes that bind
//! them to replica, extent and length. Any other content counts as missing.

use super::direct_read::{drop_page_cache, sync_error};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thermidor_model::ReplicaId;
use thermidor_model::scrub::ChecksumState;

const CHECKSUM_BYTES: usize = 32;
const HASH_BYTES: usize = 24;
const NO_CHECKSUM: [u8; CHECKSUM_BYTES] = [0; CHECKSUM_BYTES];

/// The checksums of one image.
#[derive(Debug)]
pub struct Checksums {
    path: PathBuf,
    replica: ReplicaId,
    /// `None` until the first checksum is stored.
    file: Mutex<Option<File>>,
}

impl Checksums {
    /// Opens the checksums beside an image. Fails if the file exists but cannot be opened, because then writes could
    /// not invalidate them.
    pub fn beside(image: &Path, replica: ReplicaId) -> io::Result<Self> {
        let path = image.with_file_name("seals");
        drop_page_cache(&path)?;
        let file = match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => Some(file),
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => return Err(e),
        };
        Ok(Self { path, replica, file: Mutex::new(file) })
    }

    fn encode(&self, extent: u64, len: u64, hash: &[u8; 32]) -> [u8; CHECKSUM_BYTES] {
        let mut checksum = NO_CHECKSUM;
        checksum[..HASH_BYTES].copy_from_slice(&hash[..HASH_BYTES]);

        let mut binding = blake3::Hasher::new();
        for number in [self.replica.0, extent, len] {
            binding.update(&number.to_le_bytes());
        }
        binding.update(&checksum[..HASH_BYTES]);
        checksum[HASH_BYTES..].copy_from_slice(&binding.finalize().as_bytes()[..CHECKSUM_BYTES - HASH_BYTES]);
        checksum
    }

    fn read(file: &File, extent: u64) -> io::Result<[u8; CHECKSUM_BYTES]> {
        let mut checksum = NO_CHECKSUM;
        match file.read_exact_at(&mut checksum, extent * CHECKSUM_BYTES as u64) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(NO_CHECKSUM),
            read => read.map(|()| checksum),
        }
    }

    /// Compares an extent's present hash with its stored checksum.
    pub fn verify(&self, extent: u64, len: u64, hash: &[u8; 32]) -> io::Result<ChecksumState> {
        let stored = match &*self.file.lock() {
            Some(file) => Self::read(file, extent)?,
            None => NO_CHECKSUM,
        };

        let mut stored_hash = [0; 32];
        stored_hash[..HASH_BYTES].copy_from_slice(&stored[..HASH_BYTES]);
        Ok(if stored == NO_CHECKSUM || self.encode(extent, len, &stored_hash) != stored {
            ChecksumState::Absent
        } else if stored_hash[..HASH_BYTES] == hash[..HASH_BYTES] {
            ChecksumState::Whole
        } else {
            ChecksumState::Broken
        })
    }

    /// Stores the checksum of an extent, not necessarily durably.
    pub fn put(&self, extent: u64, len: u64, hash: &[u8; 32]) -> io::Result<()> {
        let checksum = self.encode(extent, len, hash);
        let mut file = self.file.lock();
        let file = match &mut *file {
            Some(file) => file,
            none => none.insert(
                OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&self.path)?,
            ),
        };

        if Self::read(file, extent)? != checksum {
            file.write_all_at(&checksum, extent * CHECKSUM_BYTES as u64)?;
        }
        Ok(())
    }

    /// Durably invalidates the checksums of these extents. Costs nothing if there are none.
    pub fn invalidate(&self, extents: &[u64]) -> io::Result<()> {
        let file = self.file.lock();
        let Some(file) = &*file else { return Ok(()) };

        let mut has_changed = false;
        for extent in extents {
            if Self::read(file, *extent)? != NO_CHECKSUM {
                file.write_all_at(&NO_CHECKSUM, extent * CHECKSUM_BYTES as u64)?;
                has_changed = true;
            }
        }

        if has_changed { file.sync_data().map_err(sync_error) } else { Ok(()) }
    }

    /// Durably invalidates all checksums from this extent on.
    pub fn invalidate_from(&self, extents: u64) -> io::Result<()> {
        let file = self.file.lock();
        let Some(file) = &*file else { return Ok(()) };
        let end = extents * CHECKSUM_BYTES as u64;
        if file.metadata()?.len() <= end {
            return Ok(());
        }

        file.set_len(end)?;
        file.sync_all().map_err(sync_error)
    }

    /// Durably invalidates all checksums.
    pub fn invalidate_all(&self) -> io::Result<()> {
        self.invalidate_from(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: u64 = 1 << 20;

    #[test]
    fn a_checksum_detects_changes_until_invalidated_and_survives_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("image");
        let checksums = Checksums::beside(&image, ReplicaId(1)).unwrap();
        let a = [1; 32];
        let b = [2; 32];
        assert_eq!(checksums.verify(9, LEN, &a).unwrap(), ChecksumState::Absent);
        checksums.invalidate(&[9]).unwrap();
        checksums.invalidate_all().unwrap();
        assert!(!dir.path().join("seals").exists(), "no file for nothing");

        checksums.put(9, LEN, &a).unwrap();
        let checksums = Checksums::beside(&image, ReplicaId(1)).unwrap();
        assert_eq!(
            (checksums.verify(9, LEN, &a).unwrap(), checksums.verify(9, LEN, &b).unwrap()),
            (ChecksumState::Whole, ChecksumState::Broken)
        );
        assert_eq!(checksums.verify(9, LEN - 1, &b).unwrap(), ChecksumState::Absent, "of another length");

        checksums.put(10, LEN, &a).unwrap();
        checksums.invalidate(&[8, 9]).unwrap();
        assert_eq!(
            (checksums.verify(9, LEN, &b).unwrap(), checksums.verify(10, LEN, &a).unwrap()),
            (ChecksumState::Absent, ChecksumState::Whole)
        );

        checksums.put(3, LEN, &a).unwrap();
        checksums.invalidate_from(10).unwrap();
        assert_eq!(
            (checksums.verify(3, LEN, &a).unwrap(), checksums.verify(10, LEN, &b).unwrap()),
            (ChecksumState::Whole, ChecksumState::Absent)
        );

        checksums.invalidate_all().unwrap();
        assert_eq!(checksums.verify(3, LEN, &b).unwrap(), ChecksumState::Absent);
    }

    #[test]
    fn checksums_of_another_replica_and_damaged_ones_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("image");
        Checksums::beside(&image, ReplicaId(1)).unwrap().put(3, LEN, &[1; 32]).unwrap();
        let other = Checksums::beside(&image, ReplicaId(2)).unwrap();
        assert_eq!(other.verify(3, LEN, &[2; 32]).unwrap(), ChecksumState::Absent);

        let file = OpenOptions::new().write(true).open(dir.path().join("seals")).unwrap();
        file.write_all_at(&[7], 3 * CHECKSUM_BYTES as u64 + 5).unwrap();
        let ours = Checksums::beside(&image, ReplicaId(1)).unwrap();
        assert_eq!(ours.verify(3, LEN, &[2; 32]).unwrap(), ChecksumState::Absent);
    }
}
