//! Fills the hole ahead of small sequential writes, such as those of a log or a journal. A sync after a write into a
//! hole has to commit the journal of the host's file system; a sync after an overwrite does not.

use super::{EXTENT_BYTES, Image};
use std::io;

/// A hole is filled up to the next multiple of this.
const FILL_BYTES: u64 = 512 << 10;
// This keeps filling within an extent that the write has changed, which is marked if need be and is not being scrubbed.
const _: () = assert!(EXTENT_BYTES.is_multiple_of(FILL_BYTES));

/// Larger writes would save too few commits to pay for writing their blocks twice.
const SMALL_BYTES: u64 = 64 << 10;
const BLOCK_BYTES: u64 = 4096;
const EXT4_MAGIC: rustix::fs::FsWord = 0xef53;

impl Image {
    /// Call this after a write, before the next change can begin. The device's content stays the same, so a failure
    /// costs only speed. If the disk refuses the blocks, the next [`Self::sync`] reports that.
    pub(super) fn fill_ahead(&self, offset: u64, length: u64) {
        if let Err(e) = self.try_fill_ahead(offset, length) {
            tracing::debug!(error = %e, "can't fill the hole ahead of a write");
        }
    }

    fn try_fill_ahead(&self, offset: u64, length: u64) -> io::Result<()> {
        let from = (offset + length).next_multiple_of(BLOCK_BYTES);
        let limit = from.next_multiple_of(FILL_BYTES).min(self.size_bytes());
        if offset == 0 || length > SMALL_BYTES || from >= limit {
            return Ok(());
        }

        let to = self.data_in(from, limit - from)?.unwrap_or(limit);
        // Scattered writes follow no data, and leave the image sparse.
        if to == from || self.data_in(offset - 1, 1)?.is_none() || !self.is_on_ext4()? || !self.has_room() {
            return Ok(());
        }

        let mut block = [0; BLOCK_BYTES as usize];
        for at in (from..to).step_by(BLOCK_BYTES as usize) {
            let bytes = &mut block[..(to - at).min(BLOCK_BYTES) as usize];
            // Reading first keeps the data even if the kernel is wrong about the hole.
            self.read(bytes, at)?;
            self.write(bytes, at)?;
        }
        Ok(())
    }

    /// A file system that copies on write would gain nothing.
    fn is_on_ext4(&self) -> io::Result<bool> {
        Ok(rustix::fs::fstatfs(&self.file)?.f_type == EXT4_MAGIC)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::{ReplicaId, VolumeName};
    use thermidor_replication::{Op, OpKind};

    /// Stores these writes in a new image of one extent at most, and checks all of its bytes.
    fn written(size_bytes: u64, writes: &[(u64, u64)]) -> Image {
        let dir = tempfile::tempdir().unwrap();
        let name = VolumeName::new("mail").unwrap();
        let image = Image::create(&dir.path().join("image"), &name, ReplicaId(1), size_bytes).unwrap();
        let mut expected = vec![0_u8; size_bytes as usize];
        for &(offset, len) in writes {
            let payload = &mut expected[offset as usize..(offset + len) as usize];
            payload.fill(7);
            image.store(&Op { kind: OpKind::Write, offset, len }, payload).unwrap();
        }
        assert!(image.extent(0).unwrap() == expected, "wrong content after {writes:?}");
        image
    }

    #[test]
    fn only_small_sequential_writes_fill_the_hole_ahead() {
        let appends = [(0, 4096), (4096, 4096)];
        let scattered = [(0, 4096), (SMALL_BYTES, 4096)];
        let stream = [(0, 4096), (4096, 2 * SMALL_BYTES)];
        for (writes, fills) in [(appends, true), (scattered, false), (stream, false)] {
            let image = written(EXTENT_BYTES, &writes);
            let is_filled = image.data_in(FILL_BYTES - 1, 1).unwrap().is_some();
            assert_eq!(is_filled, fills && image.is_on_ext4().unwrap(), "{writes:?}");
            assert_eq!(image.data_in(FILL_BYTES, FILL_BYTES).unwrap(), None);
        }
    }

    #[test]
    fn filling_keeps_the_data_ahead_and_the_length_of_the_image() {
        let image = written(100_000, &[(40_000, 3), (0, 1024), (1024, 1024), (40_003, 5000)]);
        assert_eq!(image.file.metadata().unwrap().len(), crate::image::header::DATA_OFFSET + 100_000);
    }
}
