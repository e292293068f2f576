//! The events that the primary's state machine takes, and the effects that it returns. The *shell* is the code around
//! it, which does the I/O.

use super::super::chunks::{ChunkHashes, Chunks};
use super::super::local_image::{LocalEffect, LocalEvent};
use super::super::messages::{Frame, Op};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::command::Command;
use thermidor_model::name::NodeId;
use thermidor_model::replica::ResyncMode;
use thermidor_model::scrub::{ExtentScan, Pace, ScrubRecord};
use thermidor_model::state::Volume;

/// A request of the kernel. Reads do not come here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DeviceOp {
    /// Write, discard or zero.
    Change(Op),
    /// Make everything that was answered so far durable.
    Flush,
}

/// The result of a proposal. At most one proposal is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalResult {
    /// The command was applied, and the set has this version now.
    Set(u64),
    Refused,
    /// No answer (timeout, no leader, change of leader): the command may still be applied, even much later.
    Unknown,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PrimaryEvent {
    /// The kernel's request. The shell keeps its bytes under `request`.
    Device {
        /// FUSE's id of the request, or any other unique number.
        request: u64,
        op: DeviceOp,
    },
    Local(LocalEvent),
    /// A session to a replica is connected; the primary then sends `Hello`.
    Connected {
        replica: NodeId,
        /// An id that was never used before.
        session: u64,
    },
    /// A frame arrived from a replica.
    Frame {
        replica: NodeId,
        session: u64,
        frame: Frame,
    },
    Closed {
        replica: NodeId,
        session: u64,
    },
    /// Answers [`PrimaryEffect::Compare`].
    Compared {
        replica: NodeId,
        session: u64,
        /// By extent, the chunks whose local hash differs from the given one. Equal extents may be left out.
        differing: BTreeMap<u64, Chunks>,
    },
    /// The volume's record, each time the local Raft node applies a change of it.
    Config(Volume),
    /// The device should grow, and this disk has space for that.
    Grow {
        /// Its new size.
        size_bytes: u64,
    },
    /// This disk could not read all of an extent, but can read others.
    Unreadable {
        extent: u64,
        /// The replica to which the readable rest was sent.
        given: Option<NodeId>,
        error: String,
    },
    /// Answers [`PrimaryEffect::Propose`].
    Answered(ProposalResult),
    /// The end of the service's lease. Read it before every batch of events. From then on the primary pauses, until a
    /// later end continues the same epoch.
    Lease {
        /// The end in CLOCK_BOOTTIME milliseconds, or 0 if the epoch is over on this radiator.
        until_ms: u64,
    },
    /// The file system is unmounted: make everything durable everywhere, then return [`PrimaryEffect::Detached`].
    Detach,
    /// Search the volume for bit rot from now on, and continue where the record says.
    Scrub {
        /// The last recorded progress, by any primary.
        record: ScrubRecord,
        pace: Pace,
        /// Wall clock, Unix ms.
        wall_ms: u64,
    },
    /// A person asked to compare all replicas now.
    Check,
    /// Compare these extents of all replicas now. The findings go into the record of the search.
    SpotCheck(BTreeSet<u64>),
    /// The local data of this extent is damaged, and a snapshot has it: it loses its next comparison, unless other
    /// evidence decides.
    Distrust {
        extent: u64,
    },
    /// The bytes of an extent: answers [`PrimaryEffect::ReadExtent`], or came with a [`Frame::Extent`].
    Fetched(FetchedExtent),
    Tick,
}

/// The bytes of an extent, from a replica or this disk. The shell keeps them under `request` like those of a device
/// request, until a `Number` or a `Reply` for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedExtent {
    /// Differs from the ids of all device requests.
    pub request: u64,
    pub from: NodeId,
    pub extent: u64,
    /// The BLAKE3 hash of the bytes, or `None` if they could not be read.
    pub hash: Option<[u8; 32]>,
}

/// What the shell has to do, in this order.
#[derive(Debug, Clone, PartialEq)]
pub enum PrimaryEffect {
    Local(LocalEffect),
    /// From now on the request's bytes are referred to by this number.
    Number {
        request: u64,
        seq: u64,
    },
    /// Bytes up to this number are no longer needed.
    Forget {
        up_to: u64,
    },
    /// Send a frame, and its bytes.
    Send {
        replica: NodeId,
        session: u64,
        frame: Frame,
    },
    Close {
        replica: NodeId,
        session: u64,
        reason: String,
    },
    /// Compare these extents with the local image, as it was at any time since the `AskHashes` for them. Answered by
    /// [`PrimaryEvent::Compared`].
    Compare {
        replica: NodeId,
        session: u64,
        /// Extents, with the replica's hashes of each.
        hashes: Vec<(u64, ChunkHashes)>,
    },
    /// Read this extent of the local image. Answered by [`PrimaryEvent::Fetched`].
    ReadExtent {
        extent: u64,
    },
    /// For the log: the replicas differ.
    Differs {
        extent: u64,
        found: BTreeMap<NodeId, ExtentScan>,
    },
    /// Answer the kernel: success, or EIO.
    Reply {
        request: u64,
        ok: bool,
    },
    /// Propose a `DropFromSet` or `JoinSet`. Answered by [`PrimaryEvent::Answered`].
    Propose(Command),
    /// Sent once: from now on every request gets EIO. Close the sessions, stop the service here, ask for a failover.
    Fenced {
        reason: String,
    },
    /// Answers [`PrimaryEvent::Detach`]: everything is durable on every member of the in-sync set. From now on every
    /// request gets EIO, as after [`PrimaryEffect::Fenced`]. Close the sessions and release the lease.
    Detached,
}

/// Why a radiator can't be the primary of this epoch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CannotServe {
    /// According to Raft another radiator is active, or none.
    #[error("this radiator is not the active one")]
    NotActive,
    /// The image is not the replica that Raft knows.
    #[error("the image here is replica {found}, but this radiator should have {expected}")]
    Foreign { found: String, expected: String },
    #[error("the image here had an I/O error")]
    Failed,
    /// A resync was interrupted.
    #[error("the replica here is incomplete: its last resync was interrupted")]
    Torn,
    /// An earlier process used the epoch, or a newer one is known: ask for `Activate` with `ActivationReason::Again`.
    #[error("epoch {epoch} can't be used: the image knows epoch {promised} already")]
    EpochUsed { epoch: u64, promised: u64 },
}

/// A replica's progress, for `status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Whether the replica is connected, and has proved its identity.
    pub connected: bool,
    /// Whether flushes wait for the replica.
    pub counted: bool,
    /// How the replica was or is resynced in this session.
    pub grade: Option<ResyncMode>,
    /// Extents that are still to be compared or copied.
    pub extents_left: u64,
    /// Extents that had to be compared or copied when the session began.
    pub extents_total: u64,
    /// Extents of which anything was copied in this session.
    pub extents_copied: u64,
    /// Average speed of the resync in this session, bytes a second; 0 once nothing is left.
    pub bytes_per_s: u64,
    /// The estimated time until nothing is left, or `None` if it is not known yet.
    pub seconds_left: Option<u64>,
    /// The replica has durably everything up to this number of the epoch.
    pub durable_seq: u64,
}
