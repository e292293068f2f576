//! Copy-on-write: data that the image is about to lose is first copied to a file of the snapshot. A bitmap shows which
//! pieces are stored there; all others are still in the image.
//!
//! The order is: first the piece's old bytes, then its bit in the bitmap, then the image. All three go through the page
//! cache, which outlives the process, so the snapshot is exact even if the process is killed in between. The page cache
//! does not survive a power loss, so a bitmap from an earlier boot is not trusted.

use crate::image::header::DATA_OFFSET;
use crate::image::write_back;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering, fence};
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;

/// Size of a piece, bytes. Small, because a write waits until it is copied.
pub const PIECE_BYTES: u64 = 64 << 10;
/// How long one operation may wait while its old data is copied: less than a replica may be silent.
const HOLD_MAX: Duration = Duration::from_millis(400);
/// Snapshots leave this share of the disk (1/20) free for the volume ...
const RESERVE_SHARE: u64 = 20;
/// ... but at least and at most this many bytes.
const RESERVE_MIN_BYTES: u64 = 4 << 20;
const RESERVE_MAX_BYTES: u64 = 1 << 30;

/// The free space that snapshots may use on a file's disk, bytes; 0: only the reserve for the volume is left.
pub fn usable_space(file: &File) -> io::Result<u64> {
    let DiskSpace { free, size, .. } = DiskSpace::of_file(file)?;
    Ok(free.saturating_sub((size / RESERVE_SHARE).clamp(RESERVE_MIN_BYTES, RESERVE_MAX_BYTES)))
}

/// The copied pieces of one snapshot. One thread at a time copies, any thread reads.
#[derive(Debug)]
pub struct CopiedBlocks {
    bytes: File,
    map: File,
    bits: Vec<AtomicU8>,
    size_bytes: u64,
    kept_bytes: AtomicU64,
    kept_max_bytes: u64,
    /// A buffer for one piece, allocated in advance, because a write must not wait for memory.
    buffer: Mutex<Vec<u8>>,
    /// The disk's error, which the kernel tells to one reader only.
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

impl CopiedBlocks {
    /// Creates empty files for a device of that size.
    pub fn create(bytes: &Path, map: &Path, size_bytes: u64, kept_max_bytes: u64) -> io::Result<Self> {
        let (bytes, map) = (open(bytes, true)?, open(map, true)?);
        bytes.set_len(size_bytes)?;
        // The bitmap's blocks are allocated in advance, so that a full disk cannot damage it.
        let length = size_bytes.div_ceil(PIECE_BYTES).div_ceil(8);
        fallocate(&map, FallocateFlags::empty(), 0, length.max(1))?;
        Self::from_parts(bytes, map, size_bytes, kept_max_bytes)
    }

    /// Opens existing files; `None`: they are incomplete.
    pub fn open(bytes: &Path, map: &Path, size_bytes: u64, kept_max_bytes: u64) -> io::Result<Option<Self>> {
        let (bytes, map) = (open(bytes, false)?, open(map, false)?);
        let map_bytes = size_bytes.div_ceil(PIECE_BYTES).div_ceil(8);
        if bytes.metadata()?.len() != size_bytes || map.metadata()?.len() < map_bytes {
            return Ok(None);
        }
        Self::from_parts(bytes, map, size_bytes, kept_max_bytes).map(Some)
    }

    fn from_parts(bytes: File, map: File, size_bytes: u64, kept_max_bytes: u64) -> io::Result<Self> {
        let mut bits = vec![0; size_bytes.div_ceil(PIECE_BYTES).div_ceil(8) as usize];
        map.read_exact_at(&mut bits, 0)?;
        let kept_bytes = AtomicU64::new(bytes.metadata()?.blocks() * 512);
        Ok(Self {
            bytes,
            map,
            bits: bits.into_iter().map(AtomicU8::new).collect(),
            size_bytes,
            kept_bytes,
            kept_max_bytes,
            buffer: Mutex::new(vec![0; PIECE_BYTES as usize]),
            refusal: Mutex::default(),
        })
    }

    /// Empties the bitmap, so that the next process sees that the snapshot is incomplete.
    pub fn invalidate(&self) -> io::Result<()> {
        self.map.set_len(0)
    }

    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// The file with the copied data.
    pub fn file(&self) -> &File {
        &self.bytes
    }

    fn is_kept(&self, piece: u64) -> bool {
        let bits = self.bits.get((piece / 8) as usize);
        bits.is_some_and(|b| b.load(Ordering::SeqCst) & (1 << (piece % 8)) != 0)
    }

    fn set(&self, piece: u64) -> io::Result<()> {
        let Some(byte) = self.bits.get((piece / 8) as usize) else { return Ok(()) };
        let with = byte.load(Ordering::SeqCst) | 1 << (piece % 8);
        self.map.write_all_at(&[with], piece / 8)?;
        byte.store(with, Ordering::SeqCst);
        Ok(())
    }

    /// Copies the old data of a range that is about to change in the image, unless it was copied before.
    pub fn keep(&self, image: &File, offset: u64, length: u64) -> Result<(), CopyError> {
        let mut buffer = self.buffer.lock();
        let began = Instant::now();
        let mut data_from = 0;
        let end = offset.saturating_add(length).min(self.size_bytes);
        for piece in offset / PIECE_BYTES..end.div_ceil(PIECE_BYTES) {
            if self.is_kept(piece) {
                continue;
            }
            let from = piece * PIECE_BYTES;
            let until = (from + PIECE_BYTES).min(self.size_bytes);
            if data_from <= from {
                data_from = next_data(image, from)?;
            }
            // A hole is not copied: its bit alone means that it was zero.
            if data_from < until {
                if began.elapsed() > HOLD_MAX {
                    return Err(CopyError::Slow);
                }
                let old = &mut buffer[..(until - from) as usize];
                image.read_exact_at(old, DATA_OFFSET + from)?;
                if !is_zero(old) {
                    self.reserve_space(old.len() as u64)?;
                    self.bytes.write_all_at(old, from)?;
                }
            }
            self.set(piece)?;
        }
        // A reader that sees new data in the image must also see the bits.
        fence(Ordering::SeqCst);
        Ok(())
    }

    fn reserve_space(&self, more: u64) -> Result<(), CopyError> {
        if self.kept_bytes.fetch_add(more, Ordering::Relaxed) + more > self.kept_max_bytes {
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
            let piece = at / PIECE_BYTES;
            let length = ((piece + 1) * PIECE_BYTES - at).min(rest.len() as u64) as usize;
            let (part, tail) = std::mem::take(&mut rest).split_at_mut(length);
            if !self.is_kept(piece) {
                image.read_exact_at(part, DATA_OFFSET + at)?;
                // If it was overwritten meanwhile, it was copied before; so the bit is checked again.
                fence(Ordering::SeqCst);
            }
            if self.is_kept(piece) {
                self.bytes.read_exact_at(part, at)?;
            }
            (at, rest) = (at + length as u64, tail);
        }
        Ok(())
    }
}

/// The next offset of the device from `from` on at which the image contains data; `u64::MAX`: none.
pub fn next_data(image: &File, from: u64) -> io::Result<u64> {
    match seek(image, SeekFrom::Data(DATA_OFFSET + from)) {
        Ok(at) => Ok(at.saturating_sub(DATA_OFFSET)),
        Err(rustix::io::Errno::NXIO) => Ok(u64::MAX),
        // The file system does not support this.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::OPNOTSUPP) => Ok(from),
        Err(e) => Err(e.into()),
    }
}
