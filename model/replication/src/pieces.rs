//! The pieces of an extent. A resync compares and copies them one by one, so that a small write costs little.

use super::messages::Op;
use std::ops::{BitOrAssign, Range};
use thermidor_model::replica::EXTENT_BYTES;

const PIECES: u64 = u32::BITS as u64;
pub const PIECE_BYTES: u64 = EXTENT_BYTES / PIECES;

/// The hash of each piece of an extent. It is empty for a hole.
pub type PieceHashes = Vec<[u8; 32]>;

/// Some pieces of one extent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Pieces(u32);

impl Pieces {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self(u32::MAX);

    fn matching(is_wanted: impl Fn(u64) -> bool) -> Self {
        Self((0..PIECES).filter(|piece| is_wanted(*piece)).map(|piece| 1_u32 << piece).sum())
    }

    /// The pieces whose hashes differ, or that only one side has.
    pub fn differing(ours: &[[u8; 32]], theirs: &[[u8; 32]]) -> Self {
        Self::matching(|piece| ours.get(piece as usize) != theirs.get(piece as usize))
    }

    /// The pieces of an extent that an operation changes.
    pub(crate) fn changed_by(op: &Op, extent: u64) -> Self {
        Self::matching(|piece| {
            let offset = extent * EXTENT_BYTES + piece * PIECE_BYTES;
            op.overlaps(&Op { offset, len: PIECE_BYTES, ..*op })
        })
    }

    /// The bytes of each run of adjacent pieces, in a device of this size.
    pub(crate) fn runs(self, extent: u64, size_bytes: u64) -> Vec<Range<u64>> {
        let mut runs: Vec<Range<u64>> = Vec::new();
        for piece in (0..PIECES).filter(|piece| self.0 & (1 << piece) != 0) {
            let start = extent * EXTENT_BYTES + piece * PIECE_BYTES;
            let end = size_bytes.min(start + PIECE_BYTES);
            match runs.last_mut() {
                _ if start >= end => break,
                Some(run) if run.end == start => run.end = end,
                _ => runs.push(start..end),
            }
        }
        runs
    }
}

impl BitOrAssign for Pieces {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}
