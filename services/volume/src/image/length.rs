//! The size of an image: growing it, cutting off leftovers, and finding holes.

use super::super::resize::ImageResizeError;
use super::super::snapshot::next_data;
use super::header::DATA_OFFSET;
use super::{EXTENT_BYTES, Image, SIZE_MAX_BYTES, direct_read, extents_of};
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use thermidor_host::disk_space::DiskSpace;
use thermidor_replication::{ImageHeader, Op, OpKind};

/// Free space at which a disk that was full is tried again, in bytes.
const ROOM_MIN_BYTES: u64 = 32 << 20;
/// Growing ext4 writes less than one byte in this many of the new part: bitmaps, and copies of its group descriptors.
const GROWTH_METADATA_SHARE: u64 = 4096;

impl Image {
    /// Writes the protocol's part of the header durably, with an error message if there is none yet. The device gets
    /// the size that it contains; new space is zero.
    pub fn save(&self, image: &ImageHeader, error: &str) -> io::Result<()> {
        let old_bytes = self.size_bytes();
        let size_bytes = image.size_bytes;
        if size_bytes > old_bytes {
            self.lengthen(old_bytes, size_bytes)?;
        }

        self.update(|h| {
            if image.failed && h.error.is_empty() {
                h.error = error.to_string();
            }
            h.image = image.clone();
        })?;

        if size_bytes != old_bytes {
            self.marks.lock().resize(extents_of(size_bytes));
            self.map.lock().resize(extents_of(size_bytes));
            self.size_bytes.store(size_bytes, Ordering::Release);
        }
        Ok(())
    }

    /// The file grows before the header, because a file that is too short is rejected. A power cut in between leaves
    /// the device as it was.
    fn lengthen(&self, old_bytes: u64, size_bytes: u64) -> io::Result<()> {
        // A truncated file must not look complete again.
        self.is_whole()?;

        let end = DATA_OFFSET + old_bytes;
        let file_bytes = self.file.metadata()?.len();
        if file_bytes > end {
            // These bytes were left by an earlier, longer device or by an interrupted growth.
            let rest = Op { kind: OpKind::Discard, offset: old_bytes, len: file_bytes - end };
            self.snapshots.change_image(&rest, || self.file.set_len(end))?;
        }

        self.checksums.invalidate_from(extents_of(old_bytes))?;
        self.file.set_len(DATA_OFFSET + size_bytes)?;
        self.file.sync_all().map_err(direct_read::sync_error)
    }

    /// Checks whether the device may grow to this size. The new part is a hole, so the disk needs room only for what
    /// the file system writes when it grows.
    pub fn check_growth(&self, size_bytes: u64) -> Result<(), ImageResizeError> {
        let more_bytes = size_bytes.saturating_sub(self.size_bytes());
        if size_bytes > SIZE_MAX_BYTES {
            return Err(ImageResizeError::TooLarge(size_bytes));
        }

        let free_bytes = DiskSpace::of_file(&self.file)?.free;
        let needed_bytes = more_bytes.min(ROOM_MIN_BYTES + more_bytes / GROWTH_METADATA_SHARE);
        if needed_bytes > free_bytes {
            return Err(ImageResizeError::NoRoom { needed_bytes, free_bytes });
        }
        Ok(())
    }

    /// Whether there is enough free space to continue: for all that the image still lacks, or at least 32 MiB.
    pub fn has_room(&self) -> bool {
        let disk = DiskSpace::of_file(&self.file);
        let used_bytes = self.used_bytes().unwrap_or(0);
        let missing_bytes = (DATA_OFFSET + self.size_bytes()).saturating_sub(used_bytes);
        disk.is_ok_and(|disk| disk.free >= missing_bytes.min(ROOM_MIN_BYTES))
    }

    /// Grows the device if possible. Call this only while no state machine uses the image.
    pub fn grow(&self, size_bytes: u64) -> Result<(), ImageResizeError> {
        if size_bytes <= self.size_bytes() {
            return Ok(());
        }
        self.check_growth(size_bytes)?;
        Ok(self.save(&ImageHeader { size_bytes, ..self.header().image }, "")?)
    }

    /// Returns the first offset in a range that contains data, or `None` if the whole range is a hole.
    pub fn data_in(&self, offset: u64, length: u64) -> io::Result<Option<u64>> {
        self.inside(offset, length)?;
        let from = next_data(&self.file, offset)?;
        Ok((from < offset + length).then_some(from.max(offset)))
    }

    /// Whether an extent has its full length and no data, so that it need not be read: most of a large volume is
    /// unused.
    pub(super) fn is_hole(&self, extent: u64) -> io::Result<bool> {
        let (at, length) = self.place(extent);
        Ok(length == EXTENT_BYTES && self.data_in(at, length)?.is_none())
    }

    /// BLAKE3 of an extent, if it is a hole.
    pub(super) fn hash_of_hole(&self, extent: u64) -> io::Result<Option<[u8; 32]>> {
        static OF_ZEROS: OnceLock<[u8; 32]> = OnceLock::new();
        let zeros = || *blake3::hash(&vec![0; EXTENT_BYTES as usize]).as_bytes();
        Ok(self.is_hole(extent)?.then(|| *OF_ZEROS.get_or_init(zeros)))
    }
}
