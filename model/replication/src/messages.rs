//! The messages between primary and secondary, and the header of an image. `DESIGN.md` explains the terms: marks,
//! map, line, torn.

use super::checkpoint::Checkpoint;
use super::chunks::ChunkHashes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use thermidor_model::name::{NodeId, ReplicaId, VolumeName};
use thermidor_model::replica::{EXTENT_BYTES, Position};
use thermidor_model::scrub::{ExtentScan, ScrubRecord};

/// Version of [`Frame`] and [`ImageHeader`].
pub const WIRE_VERSION: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OpKind {
    /// Followed by `len` bytes.
    Write,
    /// The bytes are no longer needed; they read as zero.
    Discard,
    /// The bytes become zero.
    Zero,
}

/// A change of the volume's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Op {
    pub kind: OpKind,
    pub offset: u64,
    /// The length in bytes. It is never 0, and the operation ends within the volume.
    pub len: u64,
}

impl Op {
    /// The extents that the operation touches.
    pub fn extents(&self) -> RangeInclusive<u64> {
        self.offset / EXTENT_BYTES..=(self.offset + self.len.max(1) - 1) / EXTENT_BYTES
    }

    /// Whether the two have a byte in common.
    pub fn overlaps(&self, other: &Op) -> bool {
        self.offset < other.offset + other.len && other.offset < self.offset + self.len
    }

    /// The number of bytes that follow the operation on the stream.
    pub fn payload(&self) -> u64 {
        if self.kind == OpKind::Write { self.len } else { 0 }
    }
}

/// Shows whether an image was lost or put back to an older state: what it may have acknowledged, and what it knows
/// that others had.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImageHistory {
    /// Nothing after this number of the header's epoch was ever acknowledged by this image. It is written with the
    /// sync that it names, so no acknowledgement is ahead of it.
    pub asked_seq: u64,
    /// Every member of the in-sync set had acknowledged this. Marks of earlier writes may be gone.
    pub members: Position,
    /// Every replica had acknowledged this. The map may lack earlier writes.
    pub replicas: Position,
}

impl ImageHistory {
    /// For images of programs that did not record it: such an image is never considered old.
    pub const UNKNOWN: Self = Self {
        asked_seq: u64::MAX,
        members: Position { epoch: 0, seq: 0 },
        replicas: Position { epoch: 0, seq: 0 },
    };
}

/// The durable header of a replica's image.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ImageHeader {
    /// [`WIRE_VERSION`] of the program that wrote it.
    pub version: u32,
    pub volume: VolumeName,
    /// Random identity of the replica, the same as in Raft.
    pub replica: ReplicaId,
    /// Size of the device.
    pub size_bytes: u64,
    /// The highest epoch that the replica has accepted. Older ones are refused.
    pub promised: u64,
    /// The epoch in which the image was last equal to a primary's.
    pub epoch: u64,
    /// The image durably has every operation of `epoch` up to this number.
    pub durable_seq: u64,
    /// A resync has begun and not ended: the image mixes data of different times.
    pub torn: bool,
    /// The image had an I/O error, and can't become a member again.
    pub failed: bool,
    /// The line of the image's map, named after the epoch in which it began. Images of one line are equal in all
    /// extents that neither of their maps contains. It is 0 if the map is not valid.
    pub line: u64,
    /// The image's history. It is stored and sent separately, because the first header format does not have it.
    #[serde(skip)]
    pub past: ImageHistory,
    /// Where the resync of a torn image may resume. It is stored and sent separately too.
    #[serde(skip)]
    pub checkpoint: Option<Checkpoint>,
}

impl ImageHeader {
    /// The header of a new, empty image.
    pub fn new(volume: VolumeName, replica: ReplicaId, size_bytes: u64) -> Self {
        Self {
            version: WIRE_VERSION,
            volume,
            replica,
            size_bytes,
            promised: 0,
            epoch: 0,
            durable_seq: 0,
            torn: false,
            failed: false,
            line: 0,
            past: ImageHistory::default(),
            checkpoint: None,
        }
    }

    /// The latest position that the image may have acknowledged.
    pub fn latest_position(&self) -> Position {
        Position { epoch: self.epoch, seq: self.durable_seq.max(self.past.asked_seq) }
    }
}

/// An image as found on disk at the start, or as left by the state machine of its previous role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    pub header: ImageHeader,
    /// Extents that are durably marked: their last writes may differ between replicas.
    pub marked: BTreeSet<u64>,
    /// The map: extents written since all replicas of the volume were last known to be equal.
    pub noted: BTreeSet<u64>,
    /// When the image was opened, CLOCK_BOOTTIME ms, if it has not been primary or secondary since. Only such an image
    /// can have been put back to an older state unnoticed.
    pub opened_ms: Option<u64>,
}

/// A set of extents as a bitmap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Extents(Vec<u8>);

impl Extents {
    /// Returns the extents of the set that exist in a volume with `count` extents.
    pub fn within(&self, count: u64) -> impl Iterator<Item = u64> + '_ {
        let bytes = (0..).zip(&self.0).filter(|(_, byte)| **byte != 0);
        let bits = bytes.flat_map(|(at, byte)| {
            (0..8).filter(move |bit| byte & (1 << bit) != 0).map(move |bit| at * 8 + bit)
        });
        bits.take_while(move |extent| *extent < count)
    }
}

impl FromIterator<u64> for Extents {
    fn from_iter<T: IntoIterator<Item = u64>>(extents: T) -> Self {
        let mut bytes = Vec::new();
        for extent in extents {
            let at = (extent / 8) as usize;
            if at >= bytes.len() {
                bytes.resize(at + 1, 0);
            }
            bytes[at] |= 1 << (extent % 8);
        }
        Self(bytes)
    }
}

/// Why a replica refuses a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum SessionRefusal {
    /// The replica knows a newer epoch.
    #[error("epoch {0} is promised")]
    OldEpoch(u64),
    /// The volume, identity, size or version differs.
    #[error("{0}")]
    Foreign(String),
    #[error("the replica's disk failed")]
    Failed,
    /// A frame that is not allowed now.
    #[error("unexpected {0}")]
    Unexpected(String),
}

/// A message of a session. [`Frame::payload`] bytes follow it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Frame {
    /// Primary to secondary, first frame: who connects, in which epoch, and to which replica.
    Hello {
        /// The sender's [`WIRE_VERSION`].
        version: u32,
        volume: VolumeName,
        epoch: u64,
        active: NodeId,
        /// The replica's identity according to Raft.
        replica: ReplicaId,
        /// Size of the device.
        size_bytes: u64,
    },
    /// Secondary to primary, answers `Hello`: the epoch is accepted, and everything received before is stored.
    Present {
        header: ImageHeader,
        /// The extents that the replica has marked.
        marked: Vec<u64>,
        /// The replica's map.
        noted: Extents,
        /// `header.past`, which the header's own encoding leaves out. It is always sent.
        past: Option<ImageHistory>,
        /// `header.checkpoint`, for the same reason.
        checkpoint: Option<Checkpoint>,
    },
    /// Secondary to primary: the session is refused, and ends.
    Refused(SessionRefusal),
    /// Primary to secondary: the stream begins.
    Begin {
        /// The image mixes data of different times until the next `Flush`: the replica records that, and marks no
        /// extents.
        torn: bool,
    },
    /// Primary to secondary: an operation. Numbers grow, and may have gaps.
    Op { seq: u64, op: Op },
    /// Primary to secondary: a part of one extent as it is on the primary at this number, without any later write.
    Copy {
        seq: u64,
        /// The offset in the device, in bytes.
        offset: u64,
        len: u64,
        /// All bytes are zero, and none follow.
        hole: bool,
    },
    /// Primary to secondary: make everything up to here durable, then send an `Ack`.
    Flush {
        seq: u64,
        /// Every member of the in-sync set durably has everything up to here: older marks may go.
        all_durable: u64,
        /// Every replica durably has everything up to here: older entries of the map may go.
        everywhere: u64,
    },
    /// Primary to secondary, before the flush that ends a resync: after that flush the replica's map belongs to this
    /// line.
    Map {
        line: u64,
        /// The primary's own map, to be added to the replica's.
        noted: Extents,
        /// What every replica had acknowledged when entries last left the map. It is always sent.
        replicas: Option<Position>,
    },
    /// Primary to secondary: hash these extents as they are after all earlier frames.
    AskHashes { extents: Vec<u64> },
    /// Secondary to primary, answers `AskHashes`.
    Hashes { hashes: Vec<(u64, ChunkHashes)> },
    /// Secondary to primary: its progress.
    Ack {
        /// How many `Op` and `Copy` frames of this session are stored, at least in the page cache.
        frames: u64,
        /// Everything up to this number of the primary's epoch is durable. It is 0 while nothing is.
        durable: u64,
    },
    /// Primary to secondary, five times per replica timeout; answered with an `Ack`.
    Ping,
    /// Secondary to primary: its disk failed.
    Failed { error: String },
    /// Primary to secondary: scrub this extent as it is after all earlier frames and before all later ones.
    #[serde(rename = "Examine")]
    Scrub { seq: u64, extent: u64 },
    /// Secondary to primary, answers `Scrub`.
    #[serde(rename = "Examined")]
    Scrubbed {
        /// The number of the `Scrub`.
        seq: u64,
        found: ExtentScan,
        /// As in [`LocalEvent::Scrubbed`](crate::LocalEvent::Scrubbed).
        holes_after: u64,
    },
    /// Primary to secondary: a comparison has verified this extent, as it is after all earlier frames.
    StoreChecksum { extent: u64, hash: [u8; 32] },
    /// Primary to secondary: send this extent as it is after all earlier frames.
    Fetch { extent: u64 },
    /// Secondary to primary, answers `Fetch`.
    Extent {
        extent: u64,
        len: u64,
        /// All bytes are zero, and none follow.
        hole: bool,
    },
    /// Primary to secondary: progress of the search for bit rot.
    Progress(ScrubRecord),
    /// Primary to secondary: the device is longer from here on. A replica whose image can't grow refuses.
    Grow {
        /// Its new size.
        size_bytes: u64,
    },
    /// Primary to secondary, during a resync: make everything up to here durable, then record this in the header.
    Checkpoint(Checkpoint),
    /// Secondary to primary: whether it keeps a snapshot for which it must flush old data before a change. A session
    /// begins without one. The state machines don't see this frame.
    DurableSnapshot { is_kept: bool },
}

impl Frame {
    /// Number of bytes that follow the frame on the stream.
    pub fn payload(&self) -> u64 {
        match self {
            Frame::Op { op, .. } => op.payload(),
            Frame::Copy { len, hole: false, .. } | Frame::Extent { len, hole: false, .. } => *len,
            _ => 0,
        }
    }
}
