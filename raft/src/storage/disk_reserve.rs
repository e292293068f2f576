//! Disk space reserved for the home's log. When a volume, an image or another program has filled the disk, a write of
//! the log releases a part of this space and is repeated. So a radiator with a full disk can still vote and report the
//! problem.

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

/// The size of the reserve. It is enough for some thousand entries and their snapshots.
pub const RESERVE_BYTES: u64 = 32 << 20;

/// How much of the reserve is released at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// The file's name in the data folder.
const NAME: &str = "reserve";

/// The reserve. Clones share it.
#[derive(Debug, Clone)]
pub struct Reserve(Arc<Mutex<File>>);

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Reserve {
    /// Opens the reserve of a data folder and fills it. A disk without enough space for it is no error: see
    /// `missing_bytes`.
    pub fn open(data: &Path) -> io::Result<Self> {
        let path = data.join(NAME);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let reserve = Self(Arc::new(Mutex::new(file)));
        match reserve.refill() {
            Err(e) if !is_full(&e) => Err(e),
            _ => Ok(reserve),
        }
    }

    /// Returns how many bytes of the reserve are missing.
    pub fn missing_bytes(&self) -> io::Result<u64> {
        Ok(RESERVE_BYTES.saturating_sub(self.0.lock().metadata()?.len()))
    }

    /// Reserves the missing space again. Fails with `StorageFull` if the disk does not have it.
    pub fn refill(&self) -> io::Result<()> {
        let file = self.0.lock();
        let metadata = file.metadata()?;
        if metadata.len() == RESERVE_BYTES && metadata.blocks() * 512 >= RESERVE_BYTES {
            return Ok(());
        }

        let kept = metadata.len().min(RESERVE_BYTES);
        let filled = fallocate(&*file, FallocateFlags::empty(), 0, RESERVE_BYTES).map_err(io::Error::from);
        if filled.is_err() {
            // A part that is not allocated must not count as reserved.
            file.set_len(kept)?;
        }
        filled
    }

    /// Runs a write, and releases as much of the reserve as it needs.
    pub(crate) fn write_with_reserve<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match write() {
                Err(e) if is_full(&e) => {
                    if !self.release_chunk()? {
                        return Err(e);
                    }
                }
                done => return done,
            }
        }
    }

    /// Releases a part of the reserve. Returns false if nothing is left of it.
    fn release_chunk(&self) -> io::Result<bool> {
        let file = self.0.lock();
        let left = file.metadata()?.len();
        if left > 0 {
            tracing::warn!(
                left,
                "the disk is full: the home's log uses the space reserved for it. Free some space on this radiator"
            );
            file.set_len(left.saturating_sub(CHUNK_BYTES))?;
        }
        Ok(left > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_uses_the_reserve_and_the_reserve_is_refilled() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        assert_eq!(reserve.missing_bytes().unwrap(), 0);

        let mut refused = 2;
        let written = reserve.write_with_reserve(|| {
            refused -= 1;
            if refused >= 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(7) }
        });
        assert_eq!(written.unwrap(), 7);
        assert_eq!(reserve.missing_bytes().unwrap(), 2 * CHUNK_BYTES);

        assert_eq!(
            Reserve::open(dir.path()).unwrap().missing_bytes().unwrap(),
            0,
            "filled at the next start"
        );
        assert_eq!(reserve.missing_bytes().unwrap(), 0, "it is one file");
    }

    #[test]
    fn only_a_full_disk_uses_the_reserve_and_without_it_the_error_is_returned() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        let other =
            reserve.write_with_reserve(|| Err::<(), _>(io::ErrorKind::PermissionDenied.into())).unwrap_err();
        assert_eq!(other.kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(reserve.missing_bytes().unwrap(), 0);

        let full =
            reserve.write_with_reserve(|| Err::<(), _>(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        assert_eq!(reserve.missing_bytes().unwrap(), RESERVE_BYTES);

        reserve.refill().unwrap();
        assert_eq!(reserve.missing_bytes().unwrap(), 0);
    }
}
