//! The image of one replica: a sparse file with its identity, its activity log, and the device's bytes. It is created
//! only on request, because a lost disk must not look like an empty one.

pub mod bitmap;
pub mod checksums;
mod chunk_hashes;
mod copied_extents;
pub mod delete;
pub(crate) mod direct_read;
mod fill_ahead;
pub mod header;
mod length;
pub(crate) mod open;
pub mod position;
pub mod queued_copies;
pub mod reuse;
mod unreadable;
pub(crate) mod write_back;

pub use unreadable::FailedRead;

use super::loop_device::is_formatted;
use super::snapshot::{Origin, Snapshots};
use bitmap::Bitmap;
use checksums::Checksums;
use copied_extents::CopiedExtents;
use direct_read::DirectFile;
use header::{BadHeader, DATA_OFFSET, HEADER_VERSION, Header, SLOT_BYTES};
use parking_lot::Mutex;
use queued_copies::QueuedCopies;
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, RenameFlags, Statx, StatxFlags, fallocate, renameat_with, statx,
};
use rustix::io::{ReadWriteFlags, pwritev2};
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file::sync_dir;
use thermidor_model::scrub::{ChecksumState, ExtentScan};
use thermidor_model::{ReplicaId, VolumeName};
use thermidor_replication::{self as replication, EXTENT_BYTES, ImageHeader, Op, OpKind, SIZE_MAX_BYTES};
use unreadable::UnreadableParts;

const MARKS_OFFSET: u64 = 64 << 10;
/// The offset of the dirty-extent map, which is as large as the activity log before it.
const MAP_OFFSET: u64 = MARKS_OFFSET + (DATA_OFFSET - MARKS_OFFSET) / 2;
const _: () = assert!(SIZE_MAX_BYTES == (DATA_OFFSET - MAP_OFFSET) * 8 * EXTENT_BYTES);

/// The most holes that are counted for one scrub. There is a limit because writes to its extent wait meanwhile.
const HOLE_RUN_MAX: usize = 4096;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("the image {0} is missing")]
    Missing(PathBuf),
    #[error("the image {path} is replica {found} of {volume}, not {expected}: is this another disk?")]
    Foreign {
        path: PathBuf,
        volume: VolumeName,
        found: ReplicaId,
        /// The identity in the home's record.
        expected: ReplicaId,
    },
    #[error("the image {path} was truncated: it has {found_bytes} of {needed_bytes} bytes")]
    Truncated { path: PathBuf, found_bytes: u64, needed_bytes: u64 },
    #[error("the image {path} is not a usable replica")]
    Broken { path: PathBuf, source: BadHeader },
    /// An earlier failure is stored in its header.
    #[error("the image is marked as failed: {0}")]
    Failed(String),
    #[error("a volume of {0} bytes is too large: the limit is {SIZE_MAX_BYTES}")]
    TooLarge(u64),
    #[error("can't use the image {path}")]
    Io { path: PathBuf, source: io::Error },
}

impl ImageError {
    /// Whether the file has no readable header, so that its owner is unknown. A newer program's header counts as
    /// readable.
    pub fn is_unidentifiable(&self) -> bool {
        match self {
            Self::Broken { source, .. } => !matches!(source, BadHeader::TooNew(_)),
            Self::Truncated { needed_bytes, .. } => *needed_bytes == DATA_OFFSET,
            _ => false,
        }
    }
}

/// An open image. Any thread may read, write and mark.
#[derive(Debug)]
pub struct Image {
    file: File,
    /// The same file, opened for [`Self::sync`] alone. The kernel reports a lost write once to each open file, to
    /// whichever call waits for the disk first.
    to_sync: File,
    header: Mutex<Header>,
    /// The size in the header. Kept separately, because reads and writes must not wait while a header is being written.
    size_bytes: AtomicU64,
    /// The count of the header that was written last, or 0 if none was written yet.
    written_count: AtomicU64,
    /// The count of the last header that is surely on the disk, or 0 if there is none yet.
    durable_count: AtomicU64,
    marks: Mutex<Bitmap>,
    map: Mutex<Bitmap>,
    platter: DirectFile,
    checksums: Checksums,
    copied: CopiedExtents,
    snapshots: Snapshots,
    queued_copies: QueuedCopies,
    /// When the image was opened, in milliseconds of CLOCK_BOOTTIME. It becomes 0 once the image is known to have
    /// everything that an in-sync replica has.
    opened_ms: AtomicU64,
    /// Why an extent that should have been sent could not be read.
    send_error: Mutex<Option<io::Error>>,
    lost: Mutex<UnreadableParts>,
}

fn extents_of(size_bytes: u64) -> u64 {
    size_bytes.div_ceil(EXTENT_BYTES)
}

impl Image {
    /// Creates an empty image with this identity. Never overwrites one.
    pub fn create(path: &Path, volume: &VolumeName, id: ReplicaId, size: u64) -> Result<Self, ImageError> {
        let io = |source| ImageError::Io { path: path.into(), source };
        if size > SIZE_MAX_BYTES {
            return Err(ImageError::TooLarge(size));
        }

        let header = Header {
            version: HEADER_VERSION,
            count: 1,
            image: ImageHeader::new(volume.clone(), id, size),
            formatted: false,
            error: String::new(),
        };
        // The image is created under another name first, so that a crash leaves no image rather than a broken one.
        let temporary = path.with_extension("new");
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)
            .map_err(io)?;
        let slot = header.encode().map_err(io)?;
        file.set_len(DATA_OFFSET + size).map_err(io)?;
        // The blocks of header and activity log are allocated now, so that errors can be recorded on a full disk.
        fallocate(&file, FallocateFlags::empty(), 0, DATA_OFFSET).map_err(|e| io(e.into()))?;
        file.write_all_at(&slot, SLOT_BYTES as u64).map_err(io)?;
        file.sync_all().map_err(io)?;

        renameat_with(CWD, &temporary, CWD, path, RenameFlags::NOREPLACE).map_err(|e| io(e.into()))?;
        sync_dir(path.parent().unwrap_or(Path::new("/"))).map_err(io)?;

        let empty_bitmap = || Bitmap::new(vec![], extents_of(size));
        Self::from_parts(path, file, header, empty_bitmap(), empty_bitmap())
    }

    /// Opens an image and checks its identity.
    pub fn open(path: &Path, volume: &VolumeName, id: ReplicaId) -> Result<Self, ImageError> {
        Self::open_checked(path, volume, id, false)
    }

    /// Opens an image even if it is marked as failed, because no other replica has the data. Its content is as after a
    /// power loss.
    pub fn open_despite_failure(path: &Path, volume: &VolumeName, id: ReplicaId) -> Result<Self, ImageError> {
        Self::open_checked(path, volume, id, true)
    }

    fn open_checked(
        path: &Path,
        volume: &VolumeName,
        id: ReplicaId,
        accept_failed: bool,
    ) -> Result<Self, ImageError> {
        let io = |source| ImageError::Io { path: path.into(), source };
        // An earlier process may have been told of a lost write, and have been unable to record it.
        direct_read::drop_page_cache(path).map_err(io)?;
        let file = match OpenOptions::new().read(true).write(true).open(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(ImageError::Missing(path.into())),
            other => other.map_err(io)?,
        };

        let found_bytes = file.metadata().map_err(io)?.len();
        let truncated = |needed_bytes| ImageError::Truncated { path: path.into(), found_bytes, needed_bytes };
        if found_bytes < DATA_OFFSET {
            return Err(truncated(DATA_OFFSET));
        }

        let mut slots = [[0; SLOT_BYTES]; 2];
        file.read_exact_at(&mut slots[0], 0).map_err(io)?;
        file.read_exact_at(&mut slots[1], SLOT_BYTES as u64).map_err(io)?;
        let mut header = Header::choose([&slots[0], &slots[1]])
            .map_err(|source| ImageError::Broken { path: path.into(), source })?;

        let stored = &header.image;
        if stored.volume != *volume || stored.replica != id {
            return Err(ImageError::Foreign {
                path: path.into(),
                volume: stored.volume.clone(),
                found: stored.replica,
                expected: id,
            });
        }
        if found_bytes < DATA_OFFSET + stored.size_bytes {
            return Err(truncated(DATA_OFFSET + stored.size_bytes));
        }
        if stored.failed && !accept_failed {
            return Err(ImageError::Failed(header.error));
        }
        if stored.size_bytes > SIZE_MAX_BYTES {
            return Err(ImageError::TooLarge(stored.size_bytes));
        }

        let extents = extents_of(stored.size_bytes);
        let read_bitmap = |offset| {
            let mut bits = vec![0; extents.div_ceil(8) as usize];
            file.read_exact_at(&mut bits, offset).map_err(io)?;
            Ok(Bitmap::new(bits, extents))
        };
        let marks = read_bitmap(MARKS_OFFSET)?;
        let map = read_bitmap(MAP_OFFSET)?;

        if header.image.failed {
            tracing::warn!(
                words = header.error,
                "opening the image although it is marked as failed: no other replica has the data"
            );
            header.image.failed = false;
            header.error = String::new();
        }
        Self::from_parts(path, file, header, marks, map)
    }

    fn from_parts(
        path: &Path,
        file: File,
        header: Header,
        marks: Bitmap,
        map: Bitmap,
    ) -> Result<Self, ImageError> {
        let io = |source| ImageError::Io { path: path.into(), source };
        let checksums = Checksums::beside(path, header.image.replica).map_err(io)?;
        Ok(Self {
            file,
            to_sync: File::open(path).map_err(io)?,
            size_bytes: AtomicU64::new(header.image.size_bytes),
            written_count: AtomicU64::new(0),
            durable_count: AtomicU64::new(0),
            header: Mutex::new(header),
            marks: Mutex::new(marks),
            map: Mutex::new(map),
            platter: DirectFile::open(path),
            checksums,
            copied: CopiedExtents::beside(path),
            snapshots: Snapshots::default(),
            queued_copies: QueuedCopies::default(),
            opened_ms: AtomicU64::new((boottime_ns() / 1_000_000).max(1)),
            send_error: Mutex::default(),
            lost: Mutex::default(),
        })
    }

    pub fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub fn queued_copies(&self) -> &QueuedCopies {
        &self.queued_copies
    }

    /// What a snapshot needs to know of this image. `dir` is the volume's folder.
    pub fn origin<'a>(&'a self, dir: &'a Path) -> Origin<'a> {
        let known = self.header().image;
        Origin {
            dir,
            image: &self.file,
            replica: known.replica,
            size_bytes: known.size_bytes,
            epoch: known.epoch,
        }
    }

    /// The header that was written last.
    pub fn header(&self) -> Header {
        self.header.lock().clone()
    }

    /// The size of the device, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Acquire)
    }

    /// Allocated space on the disk, in bytes.
    pub fn used_bytes(&self) -> io::Result<u64> {
        Ok(self.stat()?.stx_blocks * 512)
    }

    /// Changes the header durably.
    pub fn update(&self, change: impl FnOnce(&mut Header)) -> io::Result<()> {
        self.write_header(change, ReadWriteFlags::DSYNC)
    }

    /// Changes the header; the next [`Self::sync`] makes that durable.
    pub fn update_without_sync(&self, change: impl FnOnce(&mut Header)) -> io::Result<()> {
        self.write_header(change, ReadWriteFlags::empty())
    }

    fn write_header(&self, change: impl FnOnce(&mut Header), flags: ReadWriteFlags) -> io::Result<()> {
        let mut header = self.header.lock();
        let mut next = header.clone();
        change(&mut next);
        next.formatted = next.formatted || self.has_file_system();
        if next == *header {
            return Ok(());
        }
        self.put_header(&mut header, next, flags)
    }

    fn put_header(&self, header: &mut Header, mut next: Header, flags: ReadWriteFlags) -> io::Result<()> {
        next.count += 1;
        let slot = next.encode()?;

        // The slot is written even if the other one can't be made durable: this header may record that error.
        let other_slot = self.make_slot_durable(header.count);
        self.write_through(&slot, next.count % 2 * SLOT_BYTES as u64, flags)?;
        other_slot?;

        self.written_count.store(next.count, Ordering::Release);
        if flags.contains(ReadWriteFlags::DSYNC) {
            self.durable_count.fetch_max(next.count, Ordering::AcqRel);
        }
        *header = next;
        Ok(())
    }

    /// A power cut can damage a slot that is being written, so one is written only when the other is on the disk. That
    /// is seldom in doubt: after a start, or while a sync is under way.
    fn make_slot_durable(&self, count: u64) -> io::Result<()> {
        if self.durable_count() == count {
            return Ok(());
        }
        let mut slot = [0; SLOT_BYTES];
        let at = count % 2 * SLOT_BYTES as u64;
        self.file.read_exact_at(&mut slot, at)?;
        self.write_through(&slot, at, ReadWriteFlags::DSYNC)?;
        self.durable_count.fetch_max(count, Ordering::AcqRel);
        Ok(())
    }

    /// Durably removes the mark that the image has failed, after [`Self::open_despite_failure`]. This also shows
    /// whether the disk accepts writes.
    pub fn save_without_failure(&self) -> io::Result<()> {
        {
            let mut header = self.header.lock();
            let unmarked = header.clone();
            self.put_header(&mut header, unmarked, ReadWriteFlags::DSYNC)?;
        }
        self.sync()
    }

    /// The count of the last header that is surely on the disk, or 0 if none was written since the image was opened.
    /// What was acknowledged is not newer than that header.
    pub fn durable_count(&self) -> u64 {
        self.durable_count.load(Ordering::Acquire)
    }

    /// Whether the image contains a file system now. Secondaries record this in their header as soon as they have
    /// received it: if one becomes primary later, a damaged first block must not look like an unused volume.
    fn has_file_system(&self) -> bool {
        let mut start = [0; 2048];
        self.size_bytes() >= start.len() as u64
            && self.file.read_exact_at(&mut start, DATA_OFFSET).is_ok()
            && is_formatted(&start)
    }

    fn write_through(&self, mut bytes: &[u8], mut at: u64, flags: ReadWriteFlags) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = pwritev2(&self.file, &[IoSlice::new(bytes)], at, flags)?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            bytes = &bytes[written..];
            at += written as u64;
        }
        Ok(())
    }

    /// Durably adds extents to the activity log; others are removed whenever the disk gets to it. The checksums of the
    /// added extents are invalidated first.
    pub fn mark(&self, mark: &[u64], unmark: &[u64]) -> io::Result<()> {
        self.mark_and_set_dirty(mark, unmark, &[], &[])
    }

    /// Does the work of [`Self::mark`] and [`Self::set_dirty`], with one flush for both bitmaps.
    pub fn mark_and_set_dirty(
        &self,
        mark: &[u64],
        unmark: &[u64],
        dirty: &[u64],
        clean: &[u64],
    ) -> io::Result<()> {
        self.checksums.invalidate(mark)?;

        let has_new_marks = self.change_bits(&self.marks, MARKS_OFFSET, mark, unmark)?;
        let has_new_dirty = self.change_bits(&self.map, MAP_OFFSET, dirty, clean)?;
        if has_new_marks || has_new_dirty {
            write_back::sync_range(&self.file, MARKS_OFFSET..DATA_OFFSET).map_err(direct_read::sync_error)?;
        }
        Ok(())
    }

    /// Whether an extent is a hole, and no checksum says that it should have data. In doubt it is not.
    pub fn is_unused(&self, extent: u64) -> bool {
        let (_, length) = self.place(extent);
        let unused = self.hash_of_hole(extent).and_then(|hole| match hole {
            Some(zeros) => Ok(self.checksums.verify(extent, length, &zeros)? != ChecksumState::Broken),
            None => Ok(false),
        });
        unused.inspect_err(|e| tracing::debug!(extent, error = %e, "not marking ahead")).unwrap_or(false)
    }

    /// Durably adds extents to the dirty-extent map; others are removed whenever the disk gets to it.
    pub fn set_dirty(&self, dirty: &[u64], clean: &[u64]) -> io::Result<()> {
        self.mark_and_set_dirty(&[], &[], dirty, clean)
    }

    /// Returns whether the change has to become durable.
    fn change_bits(
        &self,
        bitmap: &Mutex<Bitmap>,
        offset: u64,
        set: &[u64],
        unset: &[u64],
    ) -> io::Result<bool> {
        let mut bits = bitmap.lock();
        let Some(bytes) = bits.change(set, unset) else { return Ok(false) };
        let at = offset + bytes.start as u64;
        self.file.write_all_at(&bits.bytes()[bytes], at)?;
        Ok(!set.is_empty())
    }

    /// The extents in the dirty-extent map.
    pub fn dirty_extents(&self) -> BTreeSet<u64> {
        self.map.lock().set_extents()
    }

    pub fn marked(&self) -> BTreeSet<u64> {
        self.marks.lock().set_extents()
    }

    /// The state with which the replication protocol starts.
    pub fn state(&self) -> replication::Image {
        let opened_ms = Some(self.opened_ms.load(Ordering::Acquire)).filter(|at| *at > 0);
        replication::Image {
            header: self.header().image,
            marked: self.marked(),
            noted: self.dirty_extents(),
            opened_ms,
        }
    }

    /// Whether the image is known to have everything that an in-sync replica has.
    pub fn is_known_current(&self) -> bool {
        self.opened_ms.load(Ordering::Acquire) == 0
    }

    /// Call this once the replica has followed a primary, or served with the consent of the other members.
    pub fn set_known_current(&self) {
        self.opened_ms.store(0, Ordering::Release);
    }

    /// Carries out an operation. Its extents must be marked in the activity log.
    pub fn store(&self, op: &Op, payload: &[u8]) -> io::Result<()> {
        self.inside(op.offset, op.len)?;
        self.queued_copies.keep_before(op, |extent| self.extent_unless_known_bad(extent));

        let result = self.snapshots.change_image(op, || match op.kind {
            OpKind::Write if payload.len() as u64 == op.len => {
                self.write(payload, op.offset)?;
                self.fill_ahead(op.offset, op.len);
                Ok(())
            }
            OpKind::Write => Err(io::Error::new(io::ErrorKind::InvalidInput, "payload of a wrong length")),
            OpKind::Discard | OpKind::Zero => self.punch(op.offset, op.len),
        });
        self.changed(op);
        result
    }

    /// Reads a whole extent. The device's last one may be shorter; extents beyond the end are empty.
    pub fn extent(&self, extent: u64) -> io::Result<Vec<u8>> {
        let (offset, length) = self.place(extent);
        if length == 0 {
            return Ok(vec![]);
        }
        let mut bytes = vec![0; length as usize];
        self.read(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Reads an extent that will be sent. An error is kept for the image's owner: otherwise the extent would be
    /// requested forever.
    pub fn extent_to_send(&self, extent: u64) -> io::Result<Vec<u8>> {
        self.extent(extent)
            .inspect_err(|e| *self.send_error.lock() = Some(io::Error::new(e.kind(), e.to_string())))
    }

    /// Returns why an extent could not be sent, once.
    pub fn take_send_error(&self) -> Option<io::Error> {
        self.send_error.lock().take()
    }

    /// Hashes an extent as it is on the disk and compares it with its stored checksum.
    pub fn scrub_extent(&self, extent: u64) -> ExtentScan {
        let (at, length) = self.place(extent);
        let hash = self.hash_of_hole(extent).and_then(|hole| match hole {
            // A hole has no data that could rot.
            Some(hash) => Ok(hash),
            None => {
                let hash = |bytes: &[u8]| blake3::hash(bytes).into();
                self.platter.read(&self.file, DATA_OFFSET + at, length as usize, hash)
            }
        });
        let hash = hash.inspect_err(|e| tracing::warn!(extent, error = %e, "can't read an extent")).ok();

        let checksum = match hash {
            Some(hash) => self.checksums.verify(extent, length, &hash).unwrap_or_else(|e| {
                // An unreadable checksum proves nothing.
                tracing::warn!(extent, error = %e, "can't read the checksum of an extent");
                ChecksumState::Absent
            }),
            None => ChecksumState::Absent,
        };
        ExtentScan { hash, checksum, is_copy: self.copied.contains(extent) }
    }

    /// How many of the extents after this one are holes that need no scrub. A hole under the checksum of other data
    /// needs one, because it has lost that data. Nothing is counted after an extent that has data.
    pub fn holes_after(&self, extent: u64) -> u64 {
        // The scrub of an extent reports its errors.
        let is_hole = |extent: u64| matches!(self.is_hole(extent), Ok(true));
        if !is_hole(extent) {
            return 0;
        }

        let needs_no_scrub =
            |extent: &u64| is_hole(*extent) && self.scrub_extent(*extent).checksum != ChecksumState::Broken;
        (extent + 1..).take(HOLE_RUN_MAX).take_while(needs_no_scrub).count() as u64
    }

    pub fn set_copy(&self, extent: u64, is_copy: bool) -> io::Result<()> {
        self.copied.set(extent, is_copy)
    }

    /// Reads a whole extent from the disk, past the page cache.
    pub fn extent_from_disk(&self, extent: u64) -> io::Result<Vec<u8>> {
        let (at, length) = self.place(extent);
        self.platter.read(&self.file, DATA_OFFSET + at, length as usize, <[u8]>::to_vec)
    }

    /// Stores the checksum of an extent; it is valid until the extent is written.
    pub fn store_checksum(&self, extent: u64, hash: &[u8; 32]) -> io::Result<()> {
        self.checksums.put(extent, self.place(extent).1, hash)
    }

    /// Durably invalidates all checksums.
    pub fn invalidate_checksums(&self) -> io::Result<()> {
        self.checksums.invalidate_all()
    }

    /// Offset and length of an extent in the device.
    fn place(&self, extent: u64) -> (u64, u64) {
        let at = extent.saturating_mul(EXTENT_BYTES);
        (at, self.size_bytes().saturating_sub(at).min(EXTENT_BYTES))
    }

    pub fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.inside(offset, into.len() as u64)?;
        self.file.read_exact_at(into, DATA_OFFSET + offset)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.inside(offset, bytes.len() as u64)?;
        self.file.write_all_at(bytes, DATA_OFFSET + offset)
    }

    /// Zeroes a range and frees its blocks.
    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inside(offset, length)?;
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(&self.file, flags, DATA_OFFSET + offset, length) {
            Err(rustix::io::Errno::OPNOTSUPP) => self.write_zeros(offset, length),
            other => Ok(other?),
        }
    }

    fn write_zeros(&self, mut offset: u64, mut length: u64) -> io::Result<()> {
        while length > 0 {
            let part = length.min(ZEROS.len() as u64);
            self.write(&ZEROS[..part as usize], offset)?;
            offset += part;
            length -= part;
        }
        Ok(())
    }

    /// Waits until everything written so far is on the disk. Fails if the file was truncated or deleted since, because
    /// then the data is lost.
    pub fn sync(&self) -> io::Result<()> {
        let written_count = self.written_count.load(Ordering::Acquire);
        self.copied.sync()?;
        self.to_sync.sync_data().map_err(direct_read::sync_error)?;
        self.is_whole()?;
        self.durable_count.fetch_max(written_count, Ordering::AcqRel);
        Ok(())
    }

    /// Lets the disk begin with what was written so far. An error of the disk is left for the next [`Self::sync`].
    pub fn begin_to_write_out(&self) {
        if let Err(e) = write_back::begin(&self.file) {
            tracing::debug!(error = %e, "can't begin to write the image out");
        }
    }

    /// Reads the file's status without its times. Once somebody has seen them, Linux 6.13 and later changes the inode
    /// with the next write, and the flush after it may have to write that too.
    fn stat(&self) -> io::Result<Statx> {
        let wanted = StatxFlags::NLINK | StatxFlags::SIZE | StatxFlags::BLOCKS;
        Ok(statx(&self.file, "", AtFlags::EMPTY_PATH, wanted)?)
    }

    /// Fails if the file was deleted or truncated.
    fn is_whole(&self) -> io::Result<()> {
        let stat = self.stat()?;
        let needed = DATA_OFFSET + self.size_bytes();
        if stat.stx_nlink == 0 {
            return Err(io::Error::other("the image was deleted"));
        }
        if stat.stx_size < needed {
            return Err(io::Error::other(format!(
                "the image was truncated to {} of {needed} bytes",
                stat.stx_size
            )));
        }
        Ok(())
    }

    fn inside(&self, offset: u64, length: u64) -> io::Result<()> {
        match offset.checked_add(length) {
            Some(end) if end <= self.size_bytes() => Ok(()),
            _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "outside of the device")),
        }
    }
}

#[cfg(test)]
mod tests;
