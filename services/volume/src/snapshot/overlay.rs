//! Makes something read-only writable: writes go to an unnamed temporary file. This lets the kernel replay the journal
//! of a snapshot without changing it, and lets e2fsck rehearse a repair.

use super::Snapshot;
use crate::device::{Device, Done, Fault};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const BLOCK_BYTES: u64 = 4096;

/// What lies below an [`Overlay`]. A block that was overwritten as a whole is not read here, since it may be
/// unreadable.
pub trait Base: Send + Sync + 'static {
    fn size_bytes(&self) -> u64;
    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
}

impl Base for Snapshot {
    fn size_bytes(&self) -> u64 {
        Snapshot::size_bytes(self)
    }

    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        Snapshot::read(self, into, offset)
    }
}

pub struct Overlay {
    base: Arc<dyn Base>,
    dir: PathBuf,
    file: File,
    /// The blocks that are in the temporary file.
    written: RwLock<BTreeSet<u64>>,
    written_max_bytes: u64,
    /// The first write that has failed.
    write_error: OnceLock<io::ErrorKind>,
}

impl Overlay {
    /// The temporary file lies in `dir`.
    pub fn new(base: Arc<dyn Base>, dir: &Path, written_max_bytes: u64) -> io::Result<Self> {
        let file = tempfile::tempfile_in(dir)?;
        file.set_len(base.size_bytes().next_multiple_of(BLOCK_BYTES))?;
        Ok(Self {
            base,
            dir: dir.into(),
            file,
            written: RwLock::default(),
            written_max_bytes,
            write_error: OnceLock::new(),
        })
    }

    /// The ranges that were written. Fails if a write has failed.
    pub fn changes(&self) -> io::Result<Vec<Range<u64>>> {
        if let Some(kind) = self.write_error.get() {
            return Err((*kind).into());
        }
        Ok(self.written.read().iter().map(|block| block * BLOCK_BYTES..(block + 1) * BLOCK_BYTES).collect())
    }

    fn block_length(&self, block: u64) -> usize {
        (self.base.size_bytes() - block * BLOCK_BYTES).min(BLOCK_BYTES) as usize
    }

    fn read_merged(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let written = self.written.read();
        let end = offset + into.len() as u64;
        let within_buffer =
            |range: Range<u64>| (range.start - offset) as usize..(range.end - offset) as usize;

        let mut done = offset;
        for block in written.range(offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES)) {
            let from = (block * BLOCK_BYTES).max(offset);
            let until = (block * BLOCK_BYTES + BLOCK_BYTES).min(end);
            if done < from {
                self.base.read(&mut into[within_buffer(done..from)], done)?;
            }
            self.file.read_exact_at(&mut into[within_buffer(from..until)], from)?;
            done = until;
        }
        if done < end {
            self.base.read(&mut into[within_buffer(done..end)], done)?;
        }
        Ok(())
    }

    fn write_blocks(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let mut written = self.written.write();
        let end = offset + data.len() as u64;
        for block in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            if !written.contains(&block) {
                if (written.len() as u64 + 1) * BLOCK_BYTES > self.written_max_bytes {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                let start = block * BLOCK_BYTES;
                let length = self.block_length(block);
                // A block that is written only in part is first copied from the base.
                if offset > start || end < start + length as u64 {
                    let mut whole = [0; BLOCK_BYTES as usize];
                    self.base.read(&mut whole[..length], start)?;
                    self.file.write_all_at(&whole[..length], start)?;
                }
                written.insert(block);
            }
        }
        self.file.write_all_at(data, offset)
    }

    fn check_range(&self, offset: u64, length: usize) -> Result<(), Fault> {
        match offset.checked_add(length as u64) {
            Some(end) if end <= self.base.size_bytes() => Ok(()),
            _ => Err(Fault::Refused),
        }
    }

    fn log_failure(&self, error: &io::Error) -> Fault {
        tracing::warn!(path = %self.dir.display(), %error, "can't access an overlay");
        Fault::Failed
    }
}

impl Device for Overlay {
    fn size_bytes(&self) -> u64 {
        self.base.size_bytes()
    }

    fn read(&self, into: &mut [u8], offset: u64) -> Result<(), Fault> {
        self.check_range(offset, into.len())?;
        self.read_merged(into, offset).map_err(|e| self.log_failure(&e))
    }

    fn write(&self, data: &[u8], offset: u64, done: Done) {
        let failed = |e: io::Error| {
            self.write_error.get_or_init(|| e.kind());
            self.log_failure(&e)
        };
        done(
            self.check_range(offset, data.len())
                .and_then(|()| self.write_blocks(data, offset).map_err(failed)),
        );
    }

    fn punch(&self, _: u64, _: u64, done: Done) {
        done(Err(Fault::Refused));
    }

    fn flush(&self, done: Done) {
        done(Ok(()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three blocks of ones, of which the second is unreadable.
    struct BadSector;

    impl Base for BadSector {
        fn size_bytes(&self) -> u64 {
            3 * BLOCK_BYTES
        }

        fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
            if offset < 2 * BLOCK_BYTES && offset + into.len() as u64 > BLOCK_BYTES {
                return Err(rustix::io::Errno::IO.into());
            }
            into.fill(1);
            Ok(())
        }
    }

    #[test]
    fn an_unreadable_block_is_healed_by_a_write_of_all_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let overlay = Overlay::new(Arc::new(BadSector), dir.path(), u64::MAX).unwrap();
        let mut all = vec![0; 3 * BLOCK_BYTES as usize];
        assert!(overlay.read_merged(&mut all, 0).is_err());
        assert!(overlay.write_blocks(&[7; 512], BLOCK_BYTES).is_err());

        overlay.write_blocks(&[7; 4096 + 10], BLOCK_BYTES - 10).unwrap();

        overlay.read_merged(&mut all, 0).unwrap();
        assert!(all == [vec![1; 4096 - 10], vec![7; 4096 + 10], vec![1; 4096]].concat());
    }
}
