//! The primary as the FUSE export and the process see it. Requests go in, and whichever thread learns their outcome
//! answers them. `PrimaryOwner` handles everything that arrives.

pub(crate) mod owner;

use super::Propose;
use super::io_threads::Disk;
use super::owner_lock::OwnerLock;
use super::replica_session::Session;
use super::watched::Changes;
use crate::device::{Device, Done, Fault};
use bytes::Bytes;
use owner::PrimaryOwner;
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::{LeasePage, Standing};
use thermidor_fence::volume_locks::VolumeLock;
use thermidor_host::clock::boottime_ns;
use thermidor_model::scrub::{Pace, ScrubRecord};
use thermidor_model::state::Volume;
use thermidor_model::{NodeId, VolumeName};
use thermidor_replication::{self as replication, CannotServe, DeviceOp, Op, OpKind, PrimaryEvent, Progress};

/// The longest queue of messages for the owner; senders wait when it is full.
const QUEUE_MAX: usize = 1024;
/// The limit of the payloads of unanswered requests, in bytes; the kernel's further requests wait.
const UNANSWERED_MAX_BYTES: usize = 16 << 20;
/// How often a read that waits in a pause checks the lease.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Everything that is passed to the owner.
#[expect(clippy::large_enum_variant, reason = "many are frames, and a box would cost each an allocation")]
pub enum PrimaryInput {
    Device {
        op: DeviceOp,
        /// The bytes of a write.
        payload: Bytes,
        done: Done,
    },
    /// A session to a replica was established.
    Connected {
        replica: NodeId,
        /// A session number that was never used before.
        session: u64,
        writer: Session,
    },
    /// An extent's bytes, from a replica or from the local disk.
    Fetched {
        from: NodeId,
        extent: u64,
        /// `None` if the extent is unreadable.
        payload: Option<Bytes>,
    },
    /// The outcome of the proposal with this number.
    Answered {
        proposal: u64,
        result: replication::ProposalResult,
    },
    /// Another event for the state machine.
    Event(PrimaryEvent),
    /// Fail every request from now on.
    Fence(String),
    Stop,
}

/// The lease under which the device is served.
#[derive(Debug, Clone)]
pub struct HeldLease {
    pub page: LeasePage,
    /// The lease's name: the service.
    pub service: String,
    pub epoch: u64,
}

impl HeldLease {
    pub fn standing(&self) -> Standing {
        self.page.standing(&self.service, self.epoch)
    }

    /// When the lease runs out or has run out, in milliseconds of CLOCK_BOOTTIME, or 0 if it has ended.
    pub fn until_ms(&self) -> u64 {
        match self.standing() {
            Standing::Held { until_ns } | Standing::Paused { since_ns: until_ns } => until_ns / 1_000_000,
            Standing::Ended => 0,
        }
    }

    /// Whether the lease is held now.
    pub fn holds(&self) -> bool {
        self.page.holds(&self.service, self.epoch)
    }
}

/// The part of the primary's state that others may read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrimaryView {
    /// The resync progress of each replica.
    pub progress: BTreeMap<NodeId, Progress>,
    /// The in-sync set as the state machine knows it.
    pub in_sync: BTreeSet<NodeId>,
    /// Why the device was cut off.
    pub fenced: Option<String>,
    /// Set when all writes are durable on every in-sync replica after a planned detach.
    pub detached: bool,
    /// Whether members that have not connected yet may have later writes than the local image.
    pub in_doubt: bool,
    /// The progress of the search for bit rot.
    pub scrub: Option<ScrubRecord>,
    /// How often that search has repaired the local image in this epoch.
    pub own_repairs: u64,
    pub spot_check: replication::SpotCheckProgress,
    /// The last of the owner's ticks at which the lease was paused.
    pub last_paused: Option<Instant>,
    /// Counts the owner's ticks; if it stops, the owner is stuck.
    pub ticks: u64,
}

/// The handle of the primary role, and the [`Device`] that is exported.
pub struct Primary {
    owner_lock: OwnerLock<PrimaryOwner>,
    /// The queue for callers that must not wait for the owner's lock.
    queue: SyncSender<PrimaryInput>,
    disk: Arc<Disk>,
    lease: HeldLease,
    fenced: Arc<Fence>,
    unanswered: Arc<InFlightBytes>,
    view: Arc<Mutex<PrimaryView>>,
    /// The sessions whose replicas keep a durable snapshot.
    sessions_with_snapshot: Mutex<BTreeSet<u64>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Whether every request fails from now on.
pub(crate) struct Fence {
    is_set: AtomicBool,
    lock: VolumeLock,
}

impl Fence {
    /// Sets the fence, and returns whether it was set before.
    fn set(&self) -> bool {
        // The lock is released first, so that the service's clients are cut off before it sees an error.
        self.lock.release();
        self.is_set.swap(true, Ordering::AcqRel)
    }

    fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }
}

/// Counts the bytes of unanswered requests.
#[derive(Debug, Default)]
struct InFlightBytes {
    bytes: Mutex<usize>,
    released: Condvar,
}

impl InFlightBytes {
    /// Waits until there is room; a single request always fits.
    fn take(self: &Arc<Self>, bytes: usize) -> BytePermit {
        let mut held = self.bytes.lock();
        while *held > 0 && *held + bytes > UNANSWERED_MAX_BYTES {
            self.released.wait(&mut held);
        }
        *held += bytes;
        BytePermit { counter: self.clone(), bytes }
    }
}

struct BytePermit {
    counter: Arc<InFlightBytes>,
    bytes: usize,
}

impl Drop for BytePermit {
    fn drop(&mut self) {
        *self.counter.bytes.lock() -= self.bytes;
        self.counter.released.notify_all();
    }
}

/// What the primary needs to start.
pub struct PrimarySettings {
    pub node: NodeId,
    pub volume: VolumeName,
    /// The volume's record as the local Raft node has applied it.
    pub record: Volume,
    pub lease: HeldLease,
    pub lock: VolumeLock,
    /// Proposes commands to Raft.
    pub propose: Propose,
    /// Limits of the replication protocol.
    pub limits: replication::Limits,
    /// The speed of the search for bit rot.
    pub pace: Pace,
    /// The runtime that waits for proposals.
    pub runtime: tokio::runtime::Handle,
    pub changes: Changes,
}

impl Primary {
    /// Starts to serve as the primary of the record's epoch. An epoch can be served only once.
    pub fn start(disk: Arc<Disk>, settings: PrimarySettings) -> Result<Result<Self, CannotServe>, io::Error> {
        let (queue, inputs) = sync_channel(QUEUE_MAX);
        let state = disk.image().state();
        let now = boottime_ns() / 1_000_000;
        let PrimarySettings { node, volume, record, lease, lock, propose, limits, pace, runtime, changes } =
            settings;

        let started =
            replication::Primary::start(node, &volume, &record, state, lease.until_ms(), limits, now);
        let (machine, effects) = match started {
            Ok(started) => started,
            Err(refusal) => return Ok(Err(refusal)),
        };

        let fenced = Arc::new(Fence { is_set: AtomicBool::new(false), lock });
        let view = Arc::<Mutex<PrimaryView>>::default();
        let owner_lock = OwnerLock::new(|owner_lock| PrimaryOwner {
            machine,
            disk: disk.clone(),
            owner_lock,
            queue: queue.clone(),
            lease: lease.clone(),
            revoked: false,
            is_asleep: false,
            stopping: None,
            fenced: fenced.clone(),
            view: view.clone(),
            changes,
            propose,
            runtime,
            pace,
            node,
            requests: 0,
            proposals: 0,
            unflushed: None,
            waiting: HashMap::new(),
            deferred_replies: Vec::new(),
            payloads: BTreeMap::new(),
            sessions: BTreeMap::new(),
            local_hashes: BTreeMap::new(),
            last_logged: BTreeMap::new(),
        });
        let begun = owner_lock.deliver(effects, PrimaryOwner::begin);
        debug_assert!(begun.is_ok(), "the role has just begun");

        let primary = Self {
            owner_lock: owner_lock.clone(),
            queue,
            disk: disk.clone(),
            lease,
            fenced,
            unanswered: Arc::default(),
            view,
            sessions_with_snapshot: Mutex::default(),
            thread: Mutex::new(None),
        };
        let thread = std::thread::Builder::new()
            .name("volume-active".into())
            .spawn(move || owner::run(&owner_lock, &inputs, disk.progress()))?;
        *primary.thread.lock() = Some(thread);
        Ok(Ok(primary))
    }

    pub(super) fn owner_lock(&self) -> OwnerLock<PrimaryOwner> {
        self.owner_lock.clone()
    }

    pub fn view(&self) -> PrimaryView {
        self.view.lock().clone()
    }

    /// Whether the primary may answer requests now.
    pub fn is_serving(&self) -> bool {
        !self.fenced.is_set() && self.lease.holds()
    }

    /// Whether the primary may answer requests. If the lease is paused, waits for the end of the pause first.
    pub fn is_serving_after_pause(&self) -> bool {
        while !self.fenced.is_set() {
            match self.lease.standing() {
                Standing::Held { .. } => return true,
                Standing::Paused { .. } => std::thread::sleep(PAUSE_POLL_INTERVAL),
                Standing::Ended => break,
            }
        }
        false
    }

    /// The part of a wait that lies after the last pause. Only that counts against a time limit.
    pub fn since_last_pause(&self, waited: Duration) -> Duration {
        self.view.lock().last_paused.map_or(waited, |paused| waited.min(paused.elapsed()))
    }

    fn change(&self, op: Op, data: &[u8], done: Done) {
        match op.offset.checked_add(op.len) {
            Some(end) if end <= self.size_bytes() && op.len > 0 => {}
            Some(end) if end <= self.size_bytes() => return done(Ok(())),
            _ => return done(Err(Fault::Refused)),
        }

        self.disk.image().snapshots().save_ahead(&op);
        let permit = self.unanswered.take(data.len());
        let done: Done = Box::new(move |outcome| {
            drop(permit);
            done(outcome);
        });
        self.submit(DeviceOp::Change(op), Bytes::copy_from_slice(data), done);
    }

    fn submit(&self, op: DeviceOp, payload: Bytes, done: Done) {
        if self.fenced.is_set() {
            return done(Err(Fault::Failed));
        }

        let input = PrimaryInput::Device { op, payload, done };
        let delivered = self.owner_lock.deliver(input, PrimaryOwner::handle_input);
        if let Err(PrimaryInput::Device { done, .. }) = delivered {
            done(Err(Fault::Failed));
        }
    }

    /// Records whether the replica of a session keeps a durable snapshot.
    pub(crate) fn record_durable_snapshot(&self, session: u64, is_kept: bool) {
        let mut sessions = self.sessions_with_snapshot.lock();
        if is_kept {
            sessions.insert(session);
        } else {
            sessions.remove(&session);
        }
    }

    /// Whether this replica or a connected one must copy and flush old data before it changes.
    pub(crate) fn has_durable_snapshot_anywhere(&self) -> bool {
        self.disk.image().snapshots().has_durable_copy_on_write()
            || !self.sessions_with_snapshot.lock().is_empty()
    }

    /// Passes an event to the state machine.
    pub fn enqueue(&self, event: PrimaryEvent) {
        enqueue(&self.queue, PrimaryInput::Event(event));
    }

    /// Makes every request fail from now on.
    pub fn fence(&self, reason: String) {
        if !self.fenced.set() {
            enqueue(&self.queue, PrimaryInput::Fence(reason));
        }
    }

    /// Ends the role once the state machine is idle. Blocks for a few disk writes.
    pub fn stop(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && self.queue.send(PrimaryInput::Stop).is_ok()
            && thread.join().is_err()
        {
            tracing::error!("the volume's main thread on the active radiator panicked");
        }
    }
}

impl Device for Primary {
    /// The size of the device, in bytes. It is the image's size, which grows only after the state machine knows about
    /// it.
    fn size_bytes(&self) -> u64 {
        self.disk.image().size_bytes()
    }

    /// Reads from the local image, which contains every acknowledged write.
    fn read(&self, into: &mut [u8], offset: u64) -> Result<(), Fault> {
        if self.fenced.is_set() {
            return Err(Fault::Failed);
        }

        // The owner decides at its next tick whether this error ends the service on this disk.
        if self.disk.image().read_or_report(into, offset).is_err() {
            self.enqueue(PrimaryEvent::Tick);
            return Err(Fault::Failed);
        }

        // The lease is checked after the read, because it must still be held when the answer goes out.
        if self.is_serving_after_pause() {
            return Ok(());
        }
        self.fence("the lease has ended".into());
        Err(Fault::Failed)
    }

    fn write(&self, data: &[u8], offset: u64, done: Done) {
        self.change(Op { kind: OpKind::Write, offset, len: data.len() as u64 }, data, done);
    }

    /// Zeroes a range and frees its space. A range that is already a hole is not replicated, so that trimming a large
    /// empty volume costs nothing.
    fn punch(&self, offset: u64, length: u64, done: Done) {
        let (offset, length) = match self.disk.image().data_in(offset, length) {
            Ok(None) if self.is_serving() => return done(Ok(())),
            Ok(Some(from)) => (from, offset + length - from),
            // `change` refuses or fails the request, like any other.
            Ok(None) | Err(_) => (offset, length),
        };
        self.change(Op { kind: OpKind::Discard, offset, len: length }, &[], done);
    }

    /// Makes every acknowledged write durable on every member of the in-sync set.
    fn flush(&self, done: Done) {
        self.submit(DeviceOp::Flush, Bytes::new(), done);
    }
}

pub(super) fn deliver(owner_lock: &OwnerLock<PrimaryOwner>, input: PrimaryInput) {
    // Once the role has ended, the input is not needed.
    if owner_lock.deliver(input, PrimaryOwner::handle_input).is_err() {
        tracing::debug!("ignored a message: this radiator is no longer active");
    }
}

pub(super) fn enqueue(queue: &SyncSender<PrimaryInput>, input: PrimaryInput) {
    // Once the role has ended, the input is not needed.
    if queue.send(input).is_err() {
        tracing::debug!("ignored a message: this radiator is no longer active");
    }
}
