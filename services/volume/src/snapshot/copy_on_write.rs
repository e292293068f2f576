//! Copy-on-write: data that the image is about to lose is first copied to a file of the snapshot. A bitmap shows which
//! chunks are stored there; all others are still in the image.
//!
//! The order is: first the chunk's old bytes, then its bit in the bitmap, then the image. All three go through the page
//! cache, which outlives the process, so the snapshot is exact even if the process is killed in between. The page cache
//! does not survive a power loss, so a bitmap from an earlier boot is not trusted, unless the snapshot is *durable*:
//! then each step waits for the disk.

use super::metadata::SnapshotMetadata;
use crate::image::direct_read::DirectFile;
use crate::image::header::DATA_OFFSET;
use crate::image::write_back;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering, fence};
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;

/// The size of a chunk, in bytes. Small, because a write waits until it is copied.
pub const CHUNK_BYTES: u64 = 64 << 10;
/// Disks lose at least so many bytes at once.
const BLOCK_BYTES: usize = 4096;
/// How long one operation may wait while its old data is copied: less than a replica may be silent. A durable snapshot
/// may have the only good copy, so for it an operation waits as long as it takes.
const COPY_TIMEOUT: Duration = Duration::from_millis(400);
/// So many chunks share their flushes, and other writers wait for them.
const BATCH_CHUNKS: usize = 128;

/// Snapshots leave this share of the disk (1/20) free for the volume.
const RESERVE_SHARE: u64 = 20;
/// The lower and upper limit of that reserve.
const RESERVE_MIN_BYTES: u64 = 4 << 20;
const RESERVE_MAX_BYTES: u64 = 1 << 30;

/// The free bytes that snapshots may use on a file's disk, or 0 if only the reserve for the volume is left.
pub fn usable_space(file: &File) -> io::Result<u64> {
    let DiskSpace { free, size, .. } = DiskSpace::of_file(file)?;
    Ok(free.saturating_sub(reserve_bytes(size)))
}

/// What snapshots leave free on a disk of this size.
pub fn reserve_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / RESERVE_SHARE).clamp(RESERVE_MIN_BYTES, RESERVE_MAX_BYTES)
}

/// The copied chunks of one snapshot. One thread at a time copies, any thread reads.
#[derive(Debug)]
pub struct CopiedBlocks {
    bytes: File,
    map: File,
    bits: Vec<AtomicU8>,
    size_bytes: u64,
    kept_bytes: AtomicU64,
    kept_max_bytes: u64,
    is_durable: bool,
    is_invalidated: AtomicBool,
    /// A buffer for one chunk, allocated in advance, because a write must not wait for memory. Whoever changes the
    /// files holds its lock.
    buffer: Mutex<Vec<u8>>,
    /// The disk's error, which the kernel reports to one reader only.
    refusal: Mutex<Option<String>>,
}

/// Why old data could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The rest of the disk is reserved for the volume.
    #[error("the disk became nearly full")]
    Short,
    #[error("more than {0} bytes of the volume were overwritten since")]
    Large(u64),
    /// The volume's write would have waited too long.
    #[error("the disk is too slow to copy overwritten data")]
    Slow,
    #[error("can't copy overwritten data: {0}")]
    Io(#[from] io::Error),
}

fn open(path: &Path, new: bool) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(new).mode(0o600).open(path)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| *b == 0)
}

fn map_bytes(about: &SnapshotMetadata) -> u64 {
    about.size_bytes.div_ceil(CHUNK_BYTES).div_ceil(8)
}

/// The chunks that a range of the device touches.
pub fn chunks_of(bytes: Range<u64>) -> Range<u64> {
    bytes.start / CHUNK_BYTES..bytes.end.div_ceil(CHUNK_BYTES)
}

impl CopiedBlocks {
    /// Creates empty files.
    pub fn create(bytes: &Path, map: &Path, about: &SnapshotMetadata) -> io::Result<Self> {
        let bytes = open(bytes, true)?;
        let map = open(map, true)?;
        bytes.set_len(about.size_bytes)?;
        // The bitmap's blocks are allocated in advance, so that a full disk cannot damage it.
        fallocate(&map, FallocateFlags::empty(), 0, map_bytes(about).max(1))?;
        Self::from_parts(bytes, map, about)
    }

    /// Opens existing files. Returns `None` if they are incomplete.
    pub fn open(bytes: &Path, map: &Path, about: &SnapshotMetadata) -> io::Result<Option<Self>> {
        let bytes = open(bytes, false)?;
        let map = open(map, false)?;
        if bytes.metadata()?.len() != about.size_bytes || map.metadata()?.len() < map_bytes(about) {
            return Ok(None);
        }
        Self::from_parts(bytes, map, about).map(Some)
    }

    fn from_parts(bytes: File, map: File, about: &SnapshotMetadata) -> io::Result<Self> {
        let mut bits = vec![0; map_bytes(about) as usize];
        map.read_exact_at(&mut bits, 0)?;
        let kept_bytes = AtomicU64::new(bytes.metadata()?.blocks() * 512);
        let kept = Self {
            bytes,
            map,
            bits: bits.into_iter().map(AtomicU8::new).collect(),
            size_bytes: about.size_bytes,
            kept_bytes,
            kept_max_bytes: if about.before_repair { u64::MAX } else { about.kept_max_bytes },
            is_durable: about.before_repair,
            is_invalidated: AtomicBool::new(false),
            buffer: Mutex::new(vec![0; CHUNK_BYTES as usize]),
            refusal: Mutex::default(),
        };

        // The files are new, or the last process may have been killed between setting a bit and its flush.
        kept.sync_if_durable(&kept.bytes)?;
        kept.sync_if_durable(&kept.map)?;
        Ok(kept)
    }

    fn sync_if_durable(&self, file: &File) -> io::Result<()> {
        if self.is_durable { file.sync_data() } else { Ok(()) }
    }

    /// Empties the bitmap, so that the next process sees that the snapshot is incomplete. Once that has succeeded,
    /// nothing is copied any more, and further calls cost nothing.
    pub fn invalidate(&self) -> io::Result<()> {
        let _copying = self.buffer.lock();
        if !self.is_invalidated.load(Ordering::Relaxed) {
            self.map.set_len(0)?;
            self.sync_if_durable(&self.map)?;
            self.is_invalidated.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// The file with the copied data.
    pub fn file(&self) -> &File {
        &self.bytes
    }

    pub fn is_kept(&self, chunk: u64) -> bool {
        let bits = self.bits.get((chunk / 8) as usize);
        bits.is_some_and(|b| b.load(Ordering::SeqCst) & (1 << (chunk % 8)) != 0)
    }

    /// Sets the bits of ascending chunks. Writers rely on the bits in memory, so those come last.
    fn set(&self, chunks: &[u64]) -> io::Result<()> {
        let bit = |chunk: &u64| 1_u8 << (chunk % 8);
        for neighbours in chunks.chunk_by(|one, next| one / 8 == next / 8) {
            let at = neighbours[0] / 8;
            let before = self.bits[at as usize].load(Ordering::SeqCst);
            let after = neighbours.iter().map(bit).fold(before, |byte, bit| byte | bit);
            self.map.write_all_at(&[after], at)?;
        }
        self.sync_if_durable(&self.map)?;

        for chunk in chunks {
            self.bits[(chunk / 8) as usize].fetch_or(bit(chunk), Ordering::SeqCst);
        }
        Ok(())
    }

    /// Sets the bits of all holes at once, so that writing new data waits for no flush of the bitmap.
    pub fn keep_holes(&self, image: &File) -> io::Result<()> {
        let _copying = self.buffer.lock();
        let mut map = Vec::from_iter(self.bits.iter().map(|byte| byte.load(Ordering::SeqCst)));
        let mut hole = 0;
        loop {
            let data = next_data(image, hole)?.min(self.size_bytes);
            for chunk in hole.div_ceil(CHUNK_BYTES)..data / CHUNK_BYTES {
                map[(chunk / 8) as usize] |= 1 << (chunk % 8);
            }
            if data == self.size_bytes {
                break;
            }
            hole = seek(image, SeekFrom::Hole(DATA_OFFSET + data))? - DATA_OFFSET;
        }

        self.map.write_all_at(&map, 0)?;
        self.sync_if_durable(&self.map)?;
        for (bits, byte) in self.bits.iter().zip(map) {
            bits.store(byte, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Copies the old data of a range that is about to change in the image, unless it was copied before.
    pub fn keep(&self, image: &File, offset: u64, length: u64) -> Result<(), CopyError> {
        let end = offset.saturating_add(length).min(self.size_bytes);
        self.keep_chunks(image, chunks_of(offset..end))
    }

    /// Copies the old data of these chunks, which must be ascending, unless it was copied before.
    pub fn keep_chunks(&self, image: &File, chunks: impl IntoIterator<Item = u64>) -> Result<(), CopyError> {
        let began = Instant::now();
        let is_missing =
            |chunk: &u64| *chunk < self.size_bytes.div_ceil(CHUNK_BYTES) && !self.is_kept(*chunk);
        let mut missing = chunks.into_iter().filter(is_missing).peekable();

        while missing.peek().is_some() {
            let mut buffer = self.buffer.lock();
            if self.is_invalidated.load(Ordering::Relaxed) {
                break;
            }

            // Another thread may have copied the first chunk while this one waited for the lock.
            let batch = Vec::from_iter(missing.by_ref().take(BATCH_CHUNKS).filter(is_missing));
            self.copy(image, &batch, &mut buffer, began)?;
            self.sync_if_durable(&self.bytes)?;
            self.set(&batch)?;
        }

        // A reader that sees new data in the image must also see the bits.
        fence(Ordering::SeqCst);
        Ok(())
    }

    fn copy(&self, image: &File, chunks: &[u64], buffer: &mut [u8], began: Instant) -> Result<(), CopyError> {
        let mut data_from = 0;
        for chunk in chunks {
            let from = chunk * CHUNK_BYTES;
            let until = (from + CHUNK_BYTES).min(self.size_bytes);
            if data_from <= from {
                data_from = next_data(image, from)?;
            }
            // A hole is not copied: its bit alone means that it was zero.
            if data_from >= until {
                continue;
            }
            if !self.is_durable && began.elapsed() > COPY_TIMEOUT {
                return Err(CopyError::Slow);
            }

            let old = &mut buffer[..(until - from) as usize];
            match image.read_exact_at(old, DATA_OFFSET + from) {
                // The write may be the one that heals the sector, and must not cost all other files their old state.
                Err(e) if self.is_durable && is_bad_sector(&e) => read_around_bad_sectors(image, old, from)?,
                read => read?,
            }
            if !is_zero(old) {
                self.reserve_space(old.len() as u64)?;
                self.bytes.write_all_at(old, from)?;
            }
        }
        Ok(())
    }

    fn reserve_space(&self, more_bytes: u64) -> Result<(), CopyError> {
        if self.kept_bytes.fetch_add(more_bytes, Ordering::Relaxed) + more_bytes > self.kept_max_bytes {
            return Err(CopyError::Large(self.kept_max_bytes));
        }
        if usable_space(&self.bytes)? == 0 {
            return Err(CopyError::Short);
        }
        Ok(())
    }

    /// Why the disk has refused copied data, if it has. What is read is wrong once that has left the page cache.
    pub fn refusal(&self) -> Option<String> {
        let mut refusal = self.refusal.lock();
        if let Err(e) = write_back::take_error(&self.bytes).and_then(|()| write_back::take_error(&self.map)) {
            *refusal = Some(e.to_string());
        }
        refusal.clone()
    }

    /// Reads the device as it was when the snapshot was taken.
    pub fn read(&self, image: &File, into: &mut [u8], offset: u64) -> io::Result<()> {
        let mut at = offset;
        let mut rest = into;
        while !rest.is_empty() {
            let chunk = at / CHUNK_BYTES;
            let length = ((chunk + 1) * CHUNK_BYTES - at).min(rest.len() as u64) as usize;
            let (part, tail) = std::mem::take(&mut rest).split_at_mut(length);

            if !self.is_kept(chunk) {
                image.read_exact_at(part, DATA_OFFSET + at)?;
                // If it was overwritten meanwhile, it was copied before; so the bit is checked again.
                fence(Ordering::SeqCst);
            }
            if self.is_kept(chunk) {
                self.bytes.read_exact_at(part, at)?;
            }
            at += length as u64;
            rest = tail;
        }
        Ok(())
    }
}

/// A direct read reports a medium error as `ENODATA`, and a failed integrity check as `EILSEQ`.
fn is_bad_sector(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::ENODATA | libc::EILSEQ))
}

/// Reads block by block, and past the page cache, which would fail the neighbours too. Unreadable blocks become zero.
fn read_around_bad_sectors(image: &File, into: &mut [u8], offset: u64) -> io::Result<()> {
    let disk = DirectFile::open(format!("/proc/self/fd/{}", image.as_raw_fd()).as_ref());
    for (block, at) in into.chunks_mut(BLOCK_BYTES).zip((offset..).step_by(BLOCK_BYTES)) {
        match disk.read(image, DATA_OFFSET + at, block.len(), |read| block.copy_from_slice(read)) {
            Err(e) if is_bad_sector(&e) => {
                tracing::warn!(offset = at, error = %e, "a repair's snapshot keeps zeros for an unreadable block");
                block.fill(0);
            }
            read => read?,
        }
    }
    Ok(())
}

/// Returns the first offset of the device from `from` on that contains data, or `u64::MAX` if there is none.
pub fn next_data(image: &File, from: u64) -> io::Result<u64> {
    match seek(image, SeekFrom::Data(DATA_OFFSET + from)) {
        Ok(at) => Ok(at.saturating_sub(DATA_OFFSET)),
        Err(rustix::io::Errno::NXIO) => Ok(u64::MAX),
        // The file system does not support this.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::OPNOTSUPP) => Ok(from),
        Err(e) => Err(e.into()),
    }
}
