//! A secondary: the owner of the protocol's state machine on a replica that follows the primary. Frames and the disk's
//! answers reach it one at a time; nothing else touches the state machine.

use super::framing::Outgoing;
use super::io_threads::{Disk, failure_event};
use super::owner_lock::OwnerLock;
use super::replica_session::Session;
use super::watched::Changes;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thermidor_host::clock::boottime_ns;
use thermidor_host::error_chain::chain;
use thermidor_replication::{
    Frame, Limits, LocalEvent, Secondary, SecondaryEffect, SecondaryEvent, SessionRefusal,
};

/// How long the state machine may take to become idle when its role ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often an ending role checks whether its state machine is idle.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Everything that is passed to the owner.
pub enum SecondaryInput {
    /// A session of the primary was accepted; its first frame will be a `Hello`.
    Accepted {
        /// A session number that was never used before.
        session: u64,
        writer: Session,
    },
    Frame {
        session: u64,
        frame: Frame,
        payload: Bytes,
    },
    /// Another event for the state machine.
    Event(SecondaryEvent),
}

/// The part of the secondary's state that others may read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecondaryView {
    /// The epoch of the image.
    pub epoch: u64,
    /// Whether a primary is connected.
    pub connected: bool,
    /// Whether the image is incomplete because a resync is running or was interrupted.
    pub torn: bool,
    /// Whether the image was found to be older than writes that it had acknowledged.
    pub outdated: bool,
    /// Why the disk failed.
    pub failed: Option<String>,
    /// The stream that the secondary follows, once that has begun.
    pub stream: Option<StreamPosition>,
    /// Why the image could not grow to the size of the primary's device.
    pub growth_error: Option<String>,
    /// Frames received, of all streams.
    pub frames: u64,
}

impl SecondaryView {
    /// Returns the view without the fields that each frame changes.
    fn without_position(&self) -> Self {
        Self { stream: None, frames: 0, ..self.clone() }
    }
}

/// A replica's position in the stream of its primary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamPosition {
    pub session: u64,
    pub epoch: u64,
    /// Counts the `Begin` frames, because a session may begin again.
    begins: u64,
    /// Whether nothing is missing before the last operation received: a flush since the beginning is durable here.
    pub whole: bool,
    /// The last operation received.
    pub received: u64,
    /// Everything up to here is durable.
    pub durable: u64,
    /// The first flush since the beginning.
    first_flush: Option<u64>,
}

impl StreamPosition {
    /// Whether both are the same stream, without a new beginning in between.
    pub fn is_same_stream(&self, other: &Self) -> bool {
        (self.session, self.epoch, self.begins) == (other.session, other.epoch, other.begins)
    }

    /// The stream after a frame of it.
    fn after(mut self, frame: &Frame) -> Self {
        match frame {
            Frame::Begin { .. } => {
                self.begins += 1;
                self.whole = false;
                self.first_flush = None;
            }
            Frame::Op { seq, .. } | Frame::Copy { seq, .. } => self.received = self.received.max(*seq),
            // A primary sends no flush before it has sent everything that this replica lacked.
            Frame::Flush { seq, .. } => {
                self.first_flush.get_or_insert(*seq);
            }
            _ => {}
        }
        self
    }

    /// The stream after everything up to `durable` of that epoch became durable.
    fn at(mut self, epoch: u64, durable: u64) -> Self {
        self.durable = if epoch == self.epoch { durable } else { 0 };
        self.whole = self.first_flush.is_some_and(|flush| self.durable >= flush);
        self
    }
}

/// The handle of the secondary role.
#[derive(Debug)]
pub struct SecondaryHandle {
    owner_lock: OwnerLock<SecondaryOwner>,
    /// Dropping it ends the role.
    stop: SyncSender<()>,
    thread: JoinHandle<()>,
    view: Arc<Mutex<SecondaryView>>,
}

impl SecondaryHandle {
    /// Starts to follow a primary with this image.
    pub fn start(disk: Arc<Disk>, limits: Limits, changes: Changes) -> io::Result<Self> {
        let (stop, stopped) = sync_channel(1);
        let view = Arc::<Mutex<SecondaryView>>::default();
        let owner_lock = OwnerLock::new(|owner_lock| SecondaryOwner {
            machine: Secondary::start(disk.image().state(), limits),
            disk,
            owner_lock,
            sessions: BTreeMap::new(),
            payloads: HashMap::new(),
            handles: 0,
            view: view.clone(),
            announced: None,
            changes,
            stream: None,
            notified_of_snapshot: None,
            last_logged: None,
            stopping: None,
        });

        let ending = owner_lock.clone();
        let thread =
            std::thread::Builder::new().name("volume-follow".into()).spawn(move || run(&ending, &stopped))?;
        Ok(Self { owner_lock, stop, thread, view })
    }

    pub(super) fn owner_lock(&self) -> OwnerLock<SecondaryOwner> {
        self.owner_lock.clone()
    }

    pub fn view(&self) -> SecondaryView {
        self.view.lock().clone()
    }

    /// Returns a function that waits for the owner, and so gets a view with everything that was stored before. The
    /// function returns `None` if the role has ended.
    pub fn latest_view(&self) -> impl FnOnce() -> Option<SecondaryView> + use<> {
        let owner_lock = self.owner_lock.clone();
        move || owner_lock.deliver((), |owner, ()| owner.view.lock().clone()).ok()
    }

    /// Ends the role once the state machine is idle. Blocks for a few disk writes.
    pub fn stop(self) {
        drop(self.stop);
        if self.thread.join().is_err() {
            tracing::error!("the replica's main thread panicked");
        }
    }
}

/// Sleeps until the role is to end, and ends it. A secondary needs no ticks: it never waits for time to pass.
fn run(owner_lock: &OwnerLock<SecondaryOwner>, stopped: &Receiver<()>) {
    let show = |owner: &mut SecondaryOwner| {
        owner.update_view();
        false
    };
    owner_lock.end_if(show);

    while stopped.recv().is_ok() {}
    let is_over = |owner: &mut SecondaryOwner| {
        if owner.stopping.is_none() {
            owner.retire();
            owner.update_view();
        }
        owner.is_over()
    };
    while owner_lock.end_if(is_over).is_none() {
        std::thread::sleep(STOP_POLL_INTERVAL);
    }
}

/// The owner of the protocol's state machine.
#[derive(Debug)]
pub(super) struct SecondaryOwner {
    machine: Secondary,
    disk: Arc<Disk>,
    /// The owner's own lock, for results that arrive later.
    owner_lock: OwnerLock<SecondaryOwner>,
    sessions: BTreeMap<u64, Session>,
    /// The session and payload of each frame, by handle.
    payloads: HashMap<u64, (u64, Bytes)>,
    handles: u64,
    view: Arc<Mutex<SecondaryView>>,
    /// The view when a change was last announced.
    announced: Option<SecondaryView>,
    changes: Changes,
    stream: Option<StreamPosition>,
    /// The session whose primary knows that a durable snapshot is kept here.
    notified_of_snapshot: Option<u64>,
    /// Why the last session was refused; logged once, not at every attempt.
    last_logged: Option<SessionRefusal>,
    /// Since when the role is ending.
    stopping: Option<Instant>,
}

impl SecondaryOwner {
    fn retire(&mut self) {
        let effects = self.machine.retire();
        self.execute_all(effects, VecDeque::new());
        self.sessions.clear();
        self.stopping = Some(Instant::now());
    }

    fn is_over(&self) -> bool {
        match self.stopping {
            Some(_) if self.machine.is_idle() => true,
            Some(since) if since.elapsed() > STOP_TIMEOUT => {
                tracing::error!("the replica did not finish its writes in time: the disk hangs");
                true
            }
            _ => false,
        }
    }

    pub(super) fn handle_input(&mut self, input: SecondaryInput) {
        // A failed read for a send ends its session, so an input always follows it.
        if let Some(error) = self.disk.image().take_send_error() {
            self.handle(SecondaryEvent::Local(failure_event(&error)));
        }

        match input {
            SecondaryInput::Accepted { session, writer } if self.stopping.is_none() => {
                self.sessions.insert(session, writer);
            }
            SecondaryInput::Frame { session, frame, payload } if self.sessions.contains_key(&session) => {
                self.track_position(session, &frame);
                self.check_space(&frame);
                self.handles += 1;
                let handle = self.handles;
                if !payload.is_empty() {
                    self.payloads.insert(handle, (session, payload));
                }
                self.handle(SecondaryEvent::Frame { session, handle, frame });
                self.report_snapshot(session);
            }
            SecondaryInput::Event(SecondaryEvent::Closed { session }) => {
                if self.sessions.remove(&session).is_some() {
                    self.stream = self.stream.filter(|s| s.session != session);
                    self.handle(SecondaryEvent::Closed { session });
                    self.payloads.retain(|_, (owner_session, _)| *owner_session != session);
                }
            }
            SecondaryInput::Event(event) => self.handle(event),
            // These belong to a session that has ended, or came too late.
            SecondaryInput::Accepted { .. } | SecondaryInput::Frame { .. } => {}
        }

        self.update_view();
    }

    fn handle(&mut self, event: SecondaryEvent) {
        self.execute_all(vec![], VecDeque::from([event]));
    }

    /// Carries out effects, and passes the events that result at once to the state machine.
    fn execute_all(&mut self, effects: Vec<SecondaryEffect>, mut events: VecDeque<SecondaryEvent>) {
        for effect in effects {
            self.execute(effect, &mut events);
        }
        while let Some(event) = events.pop_front() {
            // The status also shows the header on disk, and a full disk.
            if matches!(event, SecondaryEvent::Local(LocalEvent::HeaderSaved | LocalEvent::Full { .. })) {
                self.changes.send_replace(());
            }
            for effect in self.machine.handle(boottime_ns() / 1_000_000, event) {
                self.execute(effect, &mut events);
            }
        }
    }

    fn execute(&mut self, effect: SecondaryEffect, events: &mut VecDeque<SecondaryEvent>) {
        match effect {
            SecondaryEffect::Local(local) => {
                use thermidor_replication::LocalEffect::Store;
                let payload = match &local {
                    Store { id, .. } => self.payloads.remove(id).map(|(_, bytes)| bytes),
                    _ => None,
                };
                let owner_lock = self.owner_lock.clone();
                let respond = move |event| deliver(&owner_lock, SecondaryEvent::Local(event));
                let done = self.disk.execute(local, &payload.unwrap_or_default(), respond);
                events.extend(done.map(SecondaryEvent::Local));
            }
            SecondaryEffect::Send { session, frame } => {
                let sent = self
                    .sessions
                    .get(&session)
                    .is_some_and(|s| s.send(Outgoing { frame, payload: Bytes::new() }));
                if !sent && self.sessions.remove(&session).is_some() {
                    events.push_back(SecondaryEvent::Closed { session });
                }
            }
            SecondaryEffect::Hash { session, extents } => {
                let owner_lock = self.owner_lock.clone();
                self.disk.hash(extents, move |hashes| {
                    let event = match hashes {
                        Ok(hashes) => SecondaryEvent::Hashed { session, hashes },
                        Err(e) => SecondaryEvent::Local(failure_event(&e)),
                    };
                    deliver(&owner_lock, event);
                });
            }
            SecondaryEffect::Close { session, reason } => {
                if let Some(reason) = reason
                    && self.last_logged.replace(reason.clone()).as_ref() != Some(&reason)
                {
                    tracing::info!(session, %reason, "refused a session of the active radiator");
                }
                self.sessions.remove(&session);
                self.payloads.retain(|_, (owner_session, _)| *owner_session != session);
            }
            SecondaryEffect::Failed { error } => {
                tracing::error!(%error, "this replica has failed and is no longer used");
                self.view.lock().failed = Some(error);
            }
        }
    }

    /// Tells the primary when it must not trim, and when it may again.
    fn report_snapshot(&mut self, session: u64) {
        let is_kept = self.disk.image().snapshots().has_durable_copy_on_write();
        let notified = is_kept.then_some(session);
        if self.notified_of_snapshot != notified {
            self.notified_of_snapshot = notified;
            let frame = Frame::DurableSnapshot { is_kept };
            self.execute_all(vec![SecondaryEffect::Send { session, frame }], VecDeque::new());
        }
    }

    /// Tracks the position in the stream, for snapshots. A session begins with its `Hello`.
    fn track_position(&mut self, session: u64, frame: &Frame) {
        if let Frame::Hello { epoch, .. } = frame {
            self.stream = Some(StreamPosition { session, epoch: *epoch, ..StreamPosition::default() });
        } else {
            self.stream = self.stream.map(|s| if s.session == session { s.after(frame) } else { s });
        }
    }

    /// Before the state machine learns that the device grows, it is told whether the image can grow.
    fn check_space(&mut self, frame: &Frame) {
        let header = self.machine.header();
        let size_bytes = match frame {
            Frame::Hello { epoch, replica, size_bytes, .. }
                if *replica == header.replica && *epoch >= header.promised =>
            {
                *size_bytes
            }
            Frame::Grow { size_bytes } => *size_bytes,
            _ => return,
        };

        let growth =
            if size_bytes > header.size_bytes { self.disk.image().check_growth(size_bytes) } else { Ok(()) };
        self.view.lock().growth_error = growth.as_ref().err().map(|e| chain(e));
        match growth {
            Ok(()) => self.handle(SecondaryEvent::Room { size_bytes }),
            Err(e) => tracing::warn!(error = %chain(&e), "this replica can't follow the volume"),
        }
    }

    fn update_view(&mut self) {
        let header = self.machine.header();
        let mut view = self.view.lock();
        view.epoch = header.epoch;
        view.torn = header.torn;
        view.outdated = header.torn && header.line == 0;
        view.connected = self.machine.is_connected();
        if view.connected {
            self.disk.image().set_known_current();
        }
        let stream = if view.connected { self.stream } else { None };
        view.stream = stream.map(|s| s.at(header.epoch, header.durable_seq));
        view.frames = self.handles;

        let current = Some(view.without_position());
        if self.announced != current {
            self.announced = current;
            self.changes.send_replace(());
        }
    }
}

fn deliver(owner_lock: &OwnerLock<SecondaryOwner>, event: SecondaryEvent) {
    // The role has ended, so the answer is not needed.
    if owner_lock.deliver(SecondaryInput::Event(event), SecondaryOwner::handle_input).is_err() {
        tracing::debug!("ignored a message: this replica no longer follows");
    }
}
