//! The owner of the primary's state machine. Device requests, frames, and answers of the disk and of Raft reach it one
//! at a time; nothing else touches the state machine.

use super::super::framing::Outgoing;
use super::super::image::FailedRead;
use super::super::io_threads::{Disk, LocalHashes, error_text, failure_event};
use super::super::owner_lock::OwnerLock;
use super::super::replica_session::Session;
use super::super::watched::Changes;
use super::super::{Propose, Unknown};
use super::{Fence, HeldLease, PrimaryInput, PrimaryView, deliver, enqueue};
use crate::device::{Done, Fault};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::Standing;
use thermidor_host::clock::boottime_ns;
use thermidor_host::slowness;
use thermidor_model::scrub::{Pace, ScrubRecord};
use thermidor_model::{Command, NodeId, Outcome};
use thermidor_replication::{
    self as replication, DeviceOp, Frame, LocalEffect, PrimaryEffect, PrimaryEvent, Progress, ProposalResult,
};

const TICK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time before a change is flushed even if no program asks for it, as on an idle volume: a secondary's
/// snapshot waits for that flush.
const UNFLUSHED_MAX: Duration = Duration::from_secs(2);
/// How long the state machine may take to become idle when its role ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The owner of the protocol's state machine.
pub(crate) struct PrimaryOwner {
    pub(crate) machine: replication::Primary,
    pub(crate) disk: Arc<Disk>,
    /// The owner's own lock, for results that arrive later.
    pub(crate) owner_lock: OwnerLock<PrimaryOwner>,
    /// The queue for messages that must not wait for the owner's lock.
    pub(crate) queue: SyncSender<PrimaryInput>,
    pub(crate) lease: HeldLease,
    pub(crate) revoked: bool,
    /// Whether the primary's thread leaves out its ticks, and has to be woken when they are needed again.
    pub(crate) is_asleep: bool,
    /// Since when the role is ending.
    pub(crate) stopping: Option<Instant>,
    pub(crate) fenced: Arc<Fence>,
    pub(crate) view: Arc<Mutex<PrimaryView>>,
    pub(crate) changes: Changes,
    pub(crate) propose: Propose,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) pace: Pace,
    pub(crate) node: NodeId,
    /// The number of the latest request.
    pub(crate) requests: u64,
    /// The number of the latest proposal. The state machine has given up on all earlier ones.
    pub(crate) proposals: u64,
    /// Since when a change has waited for a flush.
    pub(crate) unflushed: Option<Instant>,
    /// Requests not answered yet.
    pub(crate) waiting: HashMap<u64, (Bytes, Done)>,
    /// The waiting requests that succeeded just when the lease ran out, before the state machine knew that.
    pub(crate) deferred_replies: Vec<u64>,
    /// Payloads by the operation's number, until the protocol no longer needs them.
    pub(crate) payloads: BTreeMap<u64, Bytes>,
    pub(crate) sessions: BTreeMap<(NodeId, u64), Session>,
    /// The local hashes of the extents that were last requested from each replica.
    pub(crate) local_hashes: BTreeMap<NodeId, LocalHashes>,
    /// Why the last session to each replica ended; logged once, not at every attempt.
    pub(crate) last_logged: BTreeMap<NodeId, String>,
}

/// The primary's thread: ticks, and handles the queue, for as long as the role lasts.
pub(crate) fn run(
    owner_lock: &OwnerLock<PrimaryOwner>,
    inputs: &Receiver<PrimaryInput>,
    record: ScrubRecord,
) {
    let begin = |owner: &mut PrimaryOwner, record| {
        owner.begin_to_scrub(record);
        owner.update_view();
    };
    if owner_lock.deliver(record, begin).is_err() {
        return;
    }

    let tick = slowness::stretched_less(TICK_INTERVAL);
    let mut last_tick = Instant::now();
    let mut timeout = tick;
    loop {
        let input = match inputs.recv_timeout(timeout) {
            Ok(input) => Some(input),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(PrimaryInput::Stop),
        };

        let ended = owner_lock.end_if(|owner| {
            owner.is_asleep = false;
            timeout = tick;
            match input {
                Some(input) => owner.handle_input(input),
                None => owner.update_lease(),
            }

            if last_tick.elapsed() >= tick {
                last_tick = Instant::now();
                owner.tick();
                if let Some(until_ms) = owner.sleeps_until_ms() {
                    owner.is_asleep = true;
                    timeout =
                        Duration::from_millis(until_ms.saturating_sub(boottime_ns() / 1_000_000)).max(tick);
                }
            }
            owner.is_over()
        });
        if let Some(owner) = ended {
            return owner.end();
        }
    }
}

impl PrimaryOwner {
    /// Carries out the state machine's first effects.
    pub(crate) fn begin(&mut self, effects: Vec<PrimaryEffect>) {
        // These errors belong to an earlier role.
        drop(self.disk.image().take_failed_reads());
        self.disk.image().allow_incomplete(self.machine.incomplete_extents());

        let mut events = VecDeque::new();
        for effect in effects {
            self.execute(effect, &mut events);
        }
        self.handle(events);
        self.update_view();
    }

    fn tick(&mut self) {
        self.report_unreadable();
        self.handle([PrimaryEvent::Tick]);
        self.flush_old_writes();
        self.update_view();
    }

    fn sleeps_until_ms(&self) -> Option<u64> {
        let until_ms = self.machine.sleeps_until_ms()?;
        let may_sleep = self.stopping.is_none() && self.deferred_replies.is_empty();
        may_sleep.then_some(until_ms)
    }

    fn is_over(&self) -> bool {
        match self.stopping {
            Some(_) if self.machine.is_idle() => true,
            Some(since) if since.elapsed() > STOP_TIMEOUT => {
                tracing::error!("the volume did not finish its writes in time: the disk hangs");
                true
            }
            _ => false,
        }
    }

    fn end(mut self) {
        self.fenced.set();
        for (_, (_, done)) in self.waiting.drain() {
            done(Err(Fault::Failed));
        }
    }

    fn update_lease(&mut self) {
        let until_ms = if self.revoked { 0 } else { self.lease.until_ms() };
        self.handle([PrimaryEvent::Lease { until_ms }]);
        for request in std::mem::take(&mut self.deferred_replies) {
            self.reply(request, true);
        }
    }

    pub(crate) fn handle_input(&mut self, input: PrimaryInput) {
        self.update_lease();

        match input {
            PrimaryInput::Device { op, payload, done } => self.submit(op, payload, done),
            PrimaryInput::Connected { replica, session, writer } if self.stopping.is_none() => {
                self.sessions.insert((replica, session), writer);
                self.handle([PrimaryEvent::Connected { replica, session }]);
            }
            PrimaryInput::Event(PrimaryEvent::Closed { replica, session }) => {
                if self.sessions.remove(&(replica, session)).is_some() {
                    self.handle([PrimaryEvent::Closed { replica, session }]);
                }
            }
            PrimaryInput::Event(PrimaryEvent::Frame { replica, session, frame }) => {
                if self.sessions.contains_key(&(replica, session)) {
                    self.handle([PrimaryEvent::Frame { replica, session, frame }]);
                }
            }
            PrimaryInput::Fetched { from, extent, payload } => self.fetched(from, extent, payload),
            PrimaryInput::Answered { proposal, result } => {
                if proposal == self.proposals {
                    self.handle([PrimaryEvent::Answered(result)]);
                }
            }
            PrimaryInput::Event(event) => {
                if matches!(event, PrimaryEvent::Compared { .. }) {
                    // Failed reads must be reported before any of these extents is sent.
                    self.report_unreadable();
                }
                self.handle([event]);
            }
            PrimaryInput::Fence(reason) => self.revoke(&reason),
            PrimaryInput::Stop => {
                for (replica, session) in std::mem::take(&mut self.sessions).into_keys() {
                    self.handle([PrimaryEvent::Closed { replica, session }]);
                }
                self.stopping.get_or_insert_with(Instant::now);
            }
            PrimaryInput::Connected { .. } => {}
        }

        // The primary's thread is woken if the input has made its ticks necessary again.
        if self.is_asleep && self.sleeps_until_ms().is_none() {
            self.is_asleep = false;
            try_enqueue(&self.queue, PrimaryInput::Event(PrimaryEvent::Tick));
        }
    }

    fn submit(&mut self, op: DeviceOp, payload: Bytes, done: Done) {
        match op {
            DeviceOp::Change(_) => self.unflushed = self.unflushed.or_else(|| Some(Instant::now())),
            DeviceOp::Flush => self.unflushed = None,
        }
        let request = self.register_request(payload, done);
        self.handle([PrimaryEvent::Device { request, op }]);
    }

    /// Stores a request until it is answered, and returns its number.
    pub(crate) fn register_request(&mut self, payload: Bytes, done: Done) -> u64 {
        self.requests += 1;
        self.waiting.insert(self.requests, (payload, done));
        self.requests
    }

    fn flush_old_writes(&mut self) {
        if self.stopping.is_none() && self.unflushed.is_some_and(|since| since.elapsed() > UNFLUSHED_MAX) {
            // The answer is not needed.
            self.submit(DeviceOp::Flush, Bytes::new(), Box::new(drop));
        }
    }

    /// Reports unreadable extents to the state machine, which decides which of them may be sent incompletely.
    fn report_unreadable(&mut self) {
        for FailedRead { extent, sent_to: given, error } in self.disk.image().take_failed_reads() {
            let event = match extent {
                Some(extent) => PrimaryEvent::Unreadable { extent, given, error: error_text(&error) },
                None => PrimaryEvent::Local(failure_event(&error)),
            };
            self.handle([event]);
        }
        self.disk.image().allow_incomplete(self.machine.incomplete_extents());
    }

    /// Ends the lease for the state machine, which then fails every request.
    fn revoke(&mut self, reason: &str) {
        if !self.revoked {
            tracing::warn!(reason, "the device is cut off: every access to it fails");
            self.revoked = true;
            self.fenced.set();
            self.view.lock().fenced.get_or_insert_with(|| reason.to_string());
            self.changes.send_replace(());
            self.handle([PrimaryEvent::Lease { until_ms: 0 }]);
        }
    }

    pub(crate) fn handle(&mut self, events: impl IntoIterator<Item = PrimaryEvent>) {
        let mut events: VecDeque<PrimaryEvent> = events.into_iter().collect();
        while let Some(event) = events.pop_front() {
            let effects = self.machine.handle(boottime_ns() / 1_000_000, event);
            // The fence is set before any of the effects fails a request.
            if effects.iter().any(|effect| matches!(effect, PrimaryEffect::Fenced { .. })) {
                self.fenced.set();
            }
            for effect in effects {
                self.execute(effect, &mut events);
            }
        }
    }

    fn execute(&mut self, effect: PrimaryEffect, events: &mut VecDeque<PrimaryEvent>) {
        match effect {
            PrimaryEffect::Local(effect) => self.execute_local(effect, events),
            PrimaryEffect::Number { request, seq } => {
                if let Some((payload, _)) = self.waiting.get_mut(&request) {
                    self.payloads.insert(seq, std::mem::take(payload));
                }
            }
            PrimaryEffect::Forget { up_to } => self.payloads = self.payloads.split_off(&(up_to + 1)),
            PrimaryEffect::Send { replica, session, frame } => self.send(replica, session, frame, events),
            PrimaryEffect::Close { replica, session, reason } => {
                let last_logged = self.last_logged.insert(replica, reason.clone());
                if last_logged.as_ref() != Some(&reason) {
                    tracing::info!(replica, session, reason, "closed the session to a replica");
                }
                self.sessions.remove(&(replica, session));
            }
            PrimaryEffect::Compare { replica, session, hashes } => {
                let owner_lock = self.owner_lock.clone();
                let ours = self.local_hashes.remove(&replica).unwrap_or_default();
                self.disk.compare(ours, hashes, move |differing| {
                    deliver(
                        &owner_lock,
                        PrimaryInput::Event(PrimaryEvent::Compared { replica, session, differing }),
                    );
                });
            }
            PrimaryEffect::ReadExtent { extent } => self.read_extent(extent),
            PrimaryEffect::Differs { extent, found } => tracing::warn!(extent, ?found, "the replicas differ"),
            PrimaryEffect::Reply { request, ok } => self.reply(request, ok),
            PrimaryEffect::Propose(command) => self.propose(command),
            PrimaryEffect::Fenced { reason } => {
                self.revoke(&reason);
                self.sessions.clear();
            }
            PrimaryEffect::Detached => self.view.lock().detached = true,
        }
    }

    fn execute_local(&mut self, effect: LocalEffect, events: &mut VecDeque<PrimaryEvent>) {
        let payload = match &effect {
            LocalEffect::Store { id, .. } => self.payloads.get(id).cloned().unwrap_or_default(),
            _ => Bytes::new(),
        };

        if matches!(&effect, LocalEffect::Mark { mark, .. } if !mark.is_empty()) {
            // The replicas need the same mark, and can write it meanwhile.
            self.sessions.values().for_each(Session::send_held);
        }
        if let LocalEffect::SaveHeader { header, .. } = &effect
            && header.failed
            && let Some(reason) = &self.view.lock().fenced
        {
            self.disk.set_failure(reason);
        }

        let owner_lock = self.owner_lock.clone();
        let respond = move |event| deliver(&owner_lock, PrimaryInput::Event(PrimaryEvent::Local(event)));
        events.extend(self.disk.execute(effect, &payload, respond).map(PrimaryEvent::Local));
    }

    fn send(&mut self, replica: NodeId, session: u64, frame: Frame, events: &mut VecDeque<PrimaryEvent>) {
        let payload = match &frame {
            Frame::Op { seq, .. } => self.payloads.get(seq).cloned().unwrap_or_default(),
            _ => Bytes::new(),
        };
        if let Frame::AskHashes { extents } = &frame {
            self.local_hashes.insert(replica, self.disk.begin_comparison(extents.clone()));
        }

        let key = (replica, session);
        let sent = self.sessions.get(&key).is_some_and(|s| s.send(Outgoing { frame, payload }));
        if !sent && self.sessions.remove(&key).is_some() {
            events.push_back(PrimaryEvent::Closed { replica, session });
        }
    }

    fn reply(&mut self, request: u64, ok: bool) {
        // The lease is read again, because this thread may have been frozen since the batch began.
        let standing = if ok && !self.revoked { self.lease.standing() } else { Standing::Ended };
        let outcome = match standing {
            Standing::Held { .. } => Ok(()),
            Standing::Paused { .. } => return self.deferred_replies.push(request),
            Standing::Ended => Err(Fault::Failed),
        };

        let Some((_, done)) = self.waiting.remove(&request) else { return };
        if ok && outcome.is_err() {
            self.fenced.set();
            try_enqueue(&self.queue, PrimaryInput::Fence("the lease has ended".into()));
        }
        done(outcome);
    }

    /// A proposal is never cancelled, because it may still be looking for the new leader, which the next one needs.
    fn propose(&mut self, command: Command) {
        self.proposals += 1;
        let proposal = self.proposals;
        let outcome = (self.propose)(command);
        let queue = self.queue.clone();

        self.runtime.spawn(async move {
            let result = match outcome.await {
                Ok(Outcome::Set(version)) => ProposalResult::Set(version),
                Ok(Outcome::Refused(reason)) => {
                    tracing::info!(%reason, "the home refused a change of the in-sync set");
                    ProposalResult::Refused
                }
                Ok(_) | Err(Unknown) => ProposalResult::Unknown,
            };
            tokio::task::block_in_place(|| enqueue(&queue, PrimaryInput::Answered { proposal, result }));
        });
    }

    fn update_view(&self) {
        let image = self.disk.image();
        let progress = self.machine.progress();
        let in_sync = self.machine.in_sync();
        let scrub = self.machine.scrub_record();
        let is_proved = self.machine.is_known_current() && !image.is_known_current();
        if is_proved {
            image.set_known_current();
        }

        let mut view = self.view.lock();
        let standing = |(node, p): (&NodeId, &Progress)| (*node, p.connected, p.counted, p.extents_left > 0);
        let is_same = view.progress.iter().map(standing).eq(progress.iter().map(standing))
            && view.in_sync == *in_sync
            && view.scrub.as_ref() == Some(scrub);
        if is_proved || !is_same {
            view.in_sync = in_sync.clone();
            view.scrub = Some(scrub.clone());
            self.changes.send_replace(());
        }

        view.in_doubt = self.machine.in_doubt();
        view.progress = progress;
        view.own_repairs = self.machine.own_repairs();
        view.spot_check = self.machine.spot_check_progress();
        if self.machine.is_paused() {
            view.last_paused = Some(Instant::now());
        }
        view.ticks += 1;
    }
}

/// Enqueues without waiting, because the owner must not wait for its own queue. If the queue is full, the thread is
/// awake, and the next request finds out that the lease has ended.
fn try_enqueue(queue: &SyncSender<PrimaryInput>, input: PrimaryInput) {
    if queue.try_send(input).is_err() {
        tracing::debug!("the queue of the volume's main thread is full");
    }
}
