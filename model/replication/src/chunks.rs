//! The chunks of an extent. A resync compares and copies them one by one, so that a small write costs little.

use super::messages::Op;
use std::ops::{BitOrAssign, Range};
use thermidor_model::replica::EXTENT_BYTES;

const CHUNKS: u64 = u32::BITS as u64;
pub const CHUNK_BYTES: u64 = EXTENT_BYTES / CHUNKS;

/// The hash of each chunk of an extent. It is empty for a hole.
pub type ChunkHashes = Vec<[u8; 32]>;

/// A set of chunks of one extent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Chunks(u32);

impl Chunks {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self(u32::MAX);

    fn matching(is_wanted: impl Fn(u64) -> bool) -> Self {
        Self((0..CHUNKS).filter(|chunk| is_wanted(*chunk)).map(|chunk| 1_u32 << chunk).sum())
    }

    /// The chunks whose hashes differ, or that only one side has.
    pub fn differing(ours: &[[u8; 32]], theirs: &[[u8; 32]]) -> Self {
        Self::matching(|chunk| ours.get(chunk as usize) != theirs.get(chunk as usize))
    }

    /// The chunks of an extent that an operation changes.
    pub(crate) fn changed_by(op: &Op, extent: u64) -> Self {
        Self::matching(|chunk| {
            let offset = extent * EXTENT_BYTES + chunk * CHUNK_BYTES;
            op.overlaps(&Op { offset, len: CHUNK_BYTES, ..*op })
        })
    }

    /// The bytes of each run of adjacent chunks, in a device of this size.
    pub(crate) fn runs(self, extent: u64, size_bytes: u64) -> Vec<Range<u64>> {
        let mut runs: Vec<Range<u64>> = Vec::new();
        for chunk in (0..CHUNKS).filter(|chunk| self.0 & (1 << chunk) != 0) {
            let start = extent * EXTENT_BYTES + chunk * CHUNK_BYTES;
            let end = size_bytes.min(start + CHUNK_BYTES);
            if start >= end {
                break;
            }

            match runs.last_mut() {
                Some(run) if run.end == start => run.end = end,
                _ => runs.push(start..end),
            }
        }
        runs
    }
}

impl BitOrAssign for Chunks {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}
