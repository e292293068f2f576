//! Reads an extent from the disk itself, past the page cache, because bits rot on the disk. The kernel writes back
//! dirty data first.

use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// The alignment of addresses and lengths for direct reads. No disk has larger blocks.
const ALIGNMENT_BYTES: usize = 4096;

/// Drops a file from the page cache, except for unwritten data: the kernel may have discarded a write that the disk
/// refused, and still return it.
pub fn drop_page_cache(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        file => Ok(rustix::fs::fadvise(file?, 0, None, rustix::fs::Advice::DontNeed)?),
    }
}

/// Waits for a file's writes that are under way, so that [`drop_page_cache`] drops those that the disk refuses too. An
/// error is only logged: either it is an old one, or the next write fails with it too.
pub fn finish_writes(path: &Path) {
    if let Err(e) = File::open(path).and_then(|file| file.sync_data()) {
        tracing::info!(error = %e, "the disk has refused writes to the image");
    }
}

/// A sync has found no space. Repeating it proves nothing, because the kernel may treat the data that it could not
/// write as written. The file has to be opened again without its page cache.
#[derive(Debug, thiserror::Error)]
#[error("written data is lost: {0}")]
struct FullAtSync(io::Error);

/// Converts the error of a sync, so that no caller takes it for a write that may be repeated.
pub fn sync_error(error: io::Error) -> io::Error {
    if is_full_disk(&error) { io::Error::other(FullAtSync(error)) } else { error }
}

/// Whether a write or a sync has failed only for lack of space. On btrfs either may be the first to notice.
pub fn is_full_disk(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        || error.get_ref().is_some_and(|inner| inner.is::<FullAtSync>())
}

/// Reads a file past the page cache.
#[derive(Debug)]
pub struct DirectFile {
    /// `None` if this file system has no direct reads.
    direct: Option<File>,
}

impl DirectFile {
    pub fn open(path: &Path) -> Self {
        let direct = rustix::fs::OFlags::DIRECT.bits() as i32;
        Self { direct: OpenOptions::new().read(true).custom_flags(direct).open(path).ok() }
    }

    /// Calls `inspect` with the bytes of a range. Its offset must be aligned.
    pub fn read<T>(
        &self,
        cached: &File,
        offset: u64,
        length: usize,
        inspect: impl FnOnce(&[u8]) -> T,
    ) -> io::Result<T> {
        let aligned_length = length.next_multiple_of(ALIGNMENT_BYTES);
        let mut buffer = vec![0; aligned_length + ALIGNMENT_BYTES];
        let at = buffer.as_ptr().align_offset(ALIGNMENT_BYTES);
        let into = &mut buffer[at..at + aligned_length];

        let direct = self.direct.as_ref().map(|direct| direct.read_at(into, offset));
        match direct {
            // The file may end before the block does.
            Some(Ok(read)) if read >= length => {}
            Some(Ok(_)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(Err(e)) if e.kind() != io::ErrorKind::InvalidInput => return Err(e),
            Some(Err(_)) | None => {
                let range = NonZeroU64::new(length as u64);
                rustix::fs::fadvise(cached, offset, range, rustix::fs::Advice::DontNeed)?;
                cached.read_exact_at(&mut into[..length], offset)?;
            }
        }
        Ok(inspect(&into[..length]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_reads_return_recent_writes_at_any_alignment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes: Vec<u8> = (0..10_000u32).map(|n| (n % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = File::open(&path).unwrap();

        for platter in [DirectFile::open(&path), DirectFile { direct: None }] {
            for length in [4096, 5904] {
                let read = platter.read(&file, 4096, length, <[u8]>::to_vec).unwrap();
                assert_eq!(read, bytes[4096..4096 + length]);
            }
            assert!(platter.read(&file, 8192, 4096, <[u8]>::len).is_err(), "beyond the end");
        }
    }
}
