//! Recognises large sequential writes, so that the extents ahead of them can be marked with one durable write. An
//! extent must be marked before it is first written; see "Marks" in `DESIGN.md`.

use super::messages::Op;
use std::collections::VecDeque;
use std::ops::Range;
use thermidor_model::replica::EXTENT_BYTES;

/// Smaller writes are those of journals and databases, which take long to fill an extent, or are scattered.
const WRITE_MIN_BYTES: u64 = 64 << 10;
/// A write this close to the end of a stream continues it: ext4 leaves gaps between files, and writes overtake
/// each other.
const GAP_MAX_BYTES: u64 = 8 * EXTENT_BYTES;
/// How many streams are followed at once.
const STREAMS_MAX: usize = 4;
/// A stream is expected to write this many times what it has written so far, so a short one causes few needless marks.
const AHEAD_FACTOR: u64 = 4;

#[derive(Debug, Clone, Default, Hash)]
struct WriteStream {
    end: u64,
    written_bytes: u64,
}

#[derive(Debug, Clone, Hash)]
pub(super) struct WriteStreams {
    /// The most extents that are predicted at once. 0 turns the prediction off.
    ahead_max: u64,
    /// The stream that was written last comes first.
    streams: VecDeque<WriteStream>,
}

impl WriteStreams {
    pub fn new(ahead_max: u64) -> Self {
        Self { ahead_max, streams: VecDeque::new() }
    }

    /// Records an operation, and returns the extents after it that are likely to be written next.
    pub fn record(&mut self, op: &Op) -> Range<u64> {
        let next = op.extents().end() + 1;
        if op.payload() < WRITE_MIN_BYTES || self.ahead_max == 0 {
            return next..next;
        }

        let continued =
            self.streams.iter().position(|stream| stream.end.abs_diff(op.offset) <= GAP_MAX_BYTES);
        let mut stream = continued.and_then(|at| self.streams.remove(at)).unwrap_or_default();
        stream.end = op.offset + op.len;
        stream.written_bytes += op.len;
        let ahead = self.ahead_max.min(AHEAD_FACTOR * stream.written_bytes / EXTENT_BYTES);

        self.streams.push_front(stream);
        self.streams.truncate(STREAMS_MAX);
        next..next + ahead
    }
}
