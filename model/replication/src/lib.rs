//! The replication protocol of one volume, as state machines without I/O: an event goes in, a list of effects comes
//! out. There are no clocks, files or sockets; time comes in as milliseconds.
//!
//! [`Primary`] is the primary, on the radiator that exports the device. [`Secondary`] is a secondary, on every other
//! radiator with a replica. The volume process is the shell around them: its loop feeds them events and carries out
//! their effects **in the order in which they were returned**. Results come back as events, in any order unless stated
//! otherwise. The bytes that are written never pass through here:
//!
//! - On the primary a device request has a `request` id. [`PrimaryEffect::Number`] gives it a number, by which `Send`
//!   (a [`Frame::Op`]) and `Store` then refer to its bytes. Keep the buffer until [`PrimaryEffect::Forget`]; what is
//!   queued for sending keeps its own reference.
//! - On a secondary the shell gives every received frame a growing `handle`, which refers to its bytes.
//!
//! ## What the shell guarantees
//! 1. Frames of one session leave in the order of their `Send` effects, on one reliable stream. A [`Frame::Copy`]
//!    carries its bytes, read from the local image when it is sent, never before the effect was returned. If
//!    they are all zero, the shell may set `hole` and send no bytes.
//! 2. `Store`s may run in parallel: overlapping ones are never outstanding together. After `Stored` a read or
//!    `fdatasync` sees the bytes.
//! 3. `Mark` and `SaveHeader` are durable when they are answered; what `SaveHeader` notes is durable before the header.
//!    At most one of each is outstanding. `Sync` is one `fdatasync`, and may write the given header first, because the
//!    position in it is durable already.
//! 4. Any local error is reported as [`LocalEvent::Failed`], once, and nothing is tried again. Only a disk without free
//!    space is [`LocalEvent::Full`]: this machine ends, and once there is space the next one starts from the image as a
//!    power failure would have left it.
//! 5. Session ids are never reused within a process. After `Close` or `Closed` nothing of that session is sent or
//!    delivered. The primary's shell connects again, with backoff.
//! 6. Every event carries the CLOCK_BOOTTIME milliseconds at which it was taken from the queue. A primary gets a
//!    `Tick` at least every 50 ms. Reads go to the local image, and only while [`Primary::serving`] allows them.
//! 7. The search for bit rot starts with one [`PrimaryEvent::Scrub`]. A [`Frame::Extent`] carries its bytes as a
//!    `Copy` does; the primary's shell reports them as [`PrimaryEvent::Fetched`] and keeps them like a request's.
//! 8. `SaveHeader` first makes the image as long as the header says. The new part is zero, whatever the file had beyond
//!    its end. Before a secondary's shell delivers a `Hello` or `Grow` with a longer device, it reports with
//!    [`SecondaryEvent::Room`] whether the image can grow that far; the primary's shell checks that before
//!    [`PrimaryEvent::Grow`].
//! 9. To change roles, wait for `is_idle`, then take `into_image` and start the other machine from it.
//!
//! ## Example
//!
//! A [`Primary`] is driven in the same way as this secondary, with [`PrimaryEvent`]s and [`PrimaryEffect`]s.
//!
//! ```no_run
//! use thermidor_replication::{Image, Limits, Secondary, SecondaryEffect, SecondaryEvent};
//!
//! # fn next_event() -> Option<(u64, SecondaryEvent)> { None }
//! # fn carry_out(_: SecondaryEffect) {}
//! # fn run(image: Image) {
//! let mut secondary = Secondary::start(image, Limits::default());
//! while let Some((now_ms, event)) = next_event() {
//!     for effect in secondary.handle(now_ms, event) {
//!         carry_out(effect);
//!     }
//! }
//! # }
//! ```

#![forbid(unsafe_code)]

mod checkpoint;
mod chunks;
mod local_image;
mod mark_allowance;
mod messages;
mod primary;
mod secondary;
mod write_streams;

pub use checkpoint::{Checkpoint, CheckpointStep};
pub use chunks::{CHUNK_BYTES, ChunkHashes, Chunks};
pub use local_image::{LocalEffect, LocalEvent};
pub use messages::{
    Extents, Frame, Image, ImageHeader, ImageHistory, Op, OpKind, SessionRefusal, WIRE_VERSION,
};
pub use primary::{
    CannotServe, DeviceOp, FetchedExtent, Primary, PrimaryEffect, PrimaryEvent, Progress, ProposalResult,
    SpotCheckProgress,
};
pub use secondary::{Secondary, SecondaryEffect, SecondaryEvent};
pub use thermidor_model::replica::{EXTENT_BYTES, Position, ResyncMode, SIZE_MAX_BYTES};

use thermidor_model::lease::PAUSE_MAX;
use thermidor_model::timing::Timing;

/// Limits of the protocol: every queue and every wait has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Limits {
    /// A member of the in-sync set that sent nothing for so long is dropped from it.
    pub replica_timeout_ms: u64,
    /// A member that has not answered a flush for so long is dropped, even if it still answers pings. A session
    /// without any frame for so long is closed.
    pub flush_timeout_ms: u64,
    /// If the primary's image was just opened, its disk may have lost the latest writes. It then waits so long for
    /// members that have not answered in this epoch before it drops them.
    pub doubt_ms: u64,
    /// How far the end of a lease lies after the moment at which it was asked for.
    pub lease_ms: u64,
    /// How long the primary waits for a lease that has run out to be renewed, before it fails all requests.
    pub pause_max_ms: u64,
    /// The delay before a proposal without a known result is made again.
    pub propose_retry_delay_ms: u64,
    /// Recent writes kept for replicas that reconnect.
    pub ring_bytes: u64,
    /// Bytes sent to one replica and not yet stored there. Beyond this the device waits if the replica is in sync;
    /// otherwise the replica falls behind.
    pub window_bytes: u64,
    /// Extents that may stay marked; beyond this the least recently written clean ones are unmarked. With twice as
    /// many dirty ones the device waits for a flush.
    pub marked_max: usize,
    /// How many more extents may stay marked, and in the map, while the device keeps returning to them, as a database
    /// does.
    pub marked_more_max: usize,
    /// Extents ahead of large sequential writes that are marked together with theirs.
    pub marked_ahead_max: u64,
    /// Extents that may stay in the map although every replica has them. So many are compared needlessly when a
    /// replica returns, and so many can be written again without a durable write for the map.
    pub noted_max: usize,
    /// Copies under way to one replica have at most the bytes of so many extents.
    pub copies_max: usize,
    /// The resync's share of the bytes sent to a replica while the device is being written, percent below 100. While
    /// the device is idle there is no limit.
    pub resync_percent: u64,
    /// Extents in one [`Frame::AskHashes`].
    pub hashes_max: usize,
    /// The comparison pauses while more extents wait to be copied, so that their copies come from the page cache.
    pub compared_ahead_max: usize,
    /// A resync sends a [`Checkpoint`] after so many comparisons and copies of extents.
    pub checkpoint_extents: u64,
    /// The most steps that a [`Checkpoint`] keeps.
    pub checkpoint_steps_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            replica_timeout_ms: 500,
            flush_timeout_ms: 5_000,
            doubt_ms: 30_000,
            lease_ms: Timing::default().lease_ms,
            pause_max_ms: PAUSE_MAX.as_millis() as u64,
            propose_retry_delay_ms: 200,
            ring_bytes: 16 << 20,
            window_bytes: 8 << 20,
            marked_max: 128,
            marked_more_max: 384,
            marked_ahead_max: 64,
            noted_max: 256,
            copies_max: 4,
            resync_percent: 50,
            hashes_max: 64,
            compared_ahead_max: 32,
            checkpoint_extents: 256,
            checkpoint_steps_max: 8,
        }
    }
}

/// The protocol's rules. Tests switch them off one by one to prove that the simulator notices; everything else uses
/// [`Rules::default`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rules {
    /// An unreachable member is dropped through Raft before a flush is answered without it.
    pub drop_through_raft: bool,
    /// A replica refuses an epoch older than the newest that it knows.
    pub refuse_old_epoch: bool,
    /// A replica that reconnects resumes from what it made durable, not from what it received.
    pub resume_from_durable: bool,
    /// A new epoch copies the extents marked on any replica before a flush is answered.
    pub copy_tail: bool,
    /// The result of `apply` counts, not that the proposal was committed.
    pub act_on_applied: bool,
    /// A flush waits for every member of the in-sync set.
    pub wait_for_all: bool,
    /// An addition to the set whose result is unknown counts as done.
    pub unknown_counts_as_in: bool,
    /// An extent is marked durably before the first write to it. Without this rule nothing is marked.
    pub mark_first: bool,
    /// Only maps of the primary's own line are trusted.
    pub same_line: bool,
    /// A replica that adopts the primary's line also adopts its map, which has the writes that it missed.
    pub take_map: bool,
    /// An extent stays in the map until every replica has it, including unreachable ones. Without this rule only
    /// members of the set count.
    pub note_for_all: bool,
    /// A replica scrubs an extent at its place in the stream, not at once.
    pub scrub_in_order: bool,
    /// No write to an extent begins while it is repaired.
    pub hold_repaired: bool,
    /// An extent that a resync has copied has no vote about which data is right, so two others can verify it alone.
    pub copies_abstain: bool,
    /// In a new epoch a replica drops what it has beyond the end of the primary's device.
    pub cut_beyond: bool,
    /// An image that is older than what it had acknowledged does not count as a member, and more of it is compared.
    pub prove_position: bool,
    /// A primary whose image is older than what members had acknowledged yields to them.
    pub yield_to_newer: bool,
    /// A primary whose image was just opened waits for the other members.
    pub ask_the_others: bool,
    /// A primary whose image was just opened first asks the home who is in sync, because its own record may be as old
    /// as its disk.
    pub ask_who_is_in_sync: bool,
    /// A full disk is not a failed one: the image is used again once there is space.
    pub full_passes: bool,
    /// A primary whose disk can't read what another member has yields to that member.
    pub leave_bad_disk: bool,
    /// An image belongs to the primary's epoch only once every member has the data from which the primary serves.
    pub prove_epoch: bool,
    /// While members may have later writes than the primary's disk, no other replica is made equal to that disk.
    pub copy_when_sure: bool,
    /// An entry that is adopted into the map waits until earlier removals from the map have ended.
    pub adopt_after_removals: bool,
    /// A write that is stored during a pause is answered only after it.
    pub keep_replies: bool,
    /// After a pause, the members' time to answer begins anew, with a grace for links that return late.
    pub restart_clocks: bool,
    /// A silent member is dropped only if the lease was renewed during its silence.
    pub drop_when_renewed: bool,
    /// A replica outside the set is sent an extent only after a comparison, because it may have received it before a
    /// cut.
    pub compare_first: bool,
    /// A replica records a checkpoint only once everything before it is durable.
    pub sync_checkpoint: bool,
    /// A resumed resync goes back to the extents that were written after its checkpoint.
    pub revisit_written: bool,
    /// The number of a checkpoint's step counts only for the extents that this step has reached.
    pub revisit_by_step: bool,
    /// A write to an extent that waits for its copy adds its chunks to that copy.
    pub copy_written_chunks: bool,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            drop_through_raft: true,
            refuse_old_epoch: true,
            resume_from_durable: true,
            copy_tail: true,
            act_on_applied: true,
            wait_for_all: true,
            unknown_counts_as_in: true,
            mark_first: true,
            same_line: true,
            take_map: true,
            note_for_all: true,
            scrub_in_order: true,
            hold_repaired: true,
            copies_abstain: true,
            cut_beyond: true,
            prove_position: true,
            yield_to_newer: true,
            ask_the_others: true,
            ask_who_is_in_sync: true,
            full_passes: true,
            leave_bad_disk: true,
            prove_epoch: true,
            copy_when_sure: true,
            adopt_after_removals: true,
            keep_replies: true,
            restart_clocks: true,
            drop_when_renewed: true,
            compare_first: true,
            sync_checkpoint: true,
            revisit_written: true,
            revisit_by_step: true,
            copy_written_chunks: true,
        }
    }
}
