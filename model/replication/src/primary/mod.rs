//! The primary: numbers the device's operations, streams them, answers flushes, and changes the in-sync set through
//! Raft.

mod event;
mod in_sync_set;
mod pause;
mod peer;
mod requests;
mod resync;
mod scrub;
mod unreadable;

pub use event::{
    CannotServe, DeviceOp, FetchedExtent, PrimaryEffect, PrimaryEvent, Progress, ProposalResult,
};
pub use scrub::spot_check::SpotCheckProgress;

use super::local_image::{LocalEvent, LocalImage};
use super::messages::{Frame, Image, ImageHeader, Op};
use super::{Limits, Rules};
use in_sync_set::Proposed;
use peer::{Peer, SessionProgress};
use requests::Flush;
use scrub::Scrub;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use thermidor_model::name::{NodeId, VolumeName};
use thermidor_model::replica::{EXTENT_BYTES, Position};
use thermidor_model::state::Volume;

/// Pings per replica timeout, and at rest per flush timeout.
const PINGS_PER_TIMEOUT: u64 = 5;

/// The first number of every epoch. It stands for the extents that were marked when the epoch began.
const TAIL: u64 = 1;

/// After so long without a write the device counts as idle.
const IDLE_MS: u64 = 50;

/// The primary of one volume, for one epoch.
#[derive(Debug, Clone, Hash)]
pub struct Primary {
    me: NodeId,
    volume: VolumeName,
    limits: Limits,
    rules: Rules,
    config: Volume,
    local: LocalImage,
    /// The last assigned number.
    seq: u64,
    /// The last write of each extent in this epoch.
    last_change: BTreeMap<u64, u64>,
    /// The last write of any extent.
    changed: u64,
    changed_ms: u64,
    ring: VecDeque<(u64, Op)>,
    ring_bytes: u64,
    /// The ring has every write after this number.
    ring_after: u64,
    waiting: VecDeque<(u64, DeviceOp)>,
    /// Writes that the kernel waits for: their request, by number.
    unanswered: BTreeMap<u64, u64>,
    flushes: VecDeque<Flush>,
    /// The position of the image when the epoch began, and the position that all members had, as far as the image
    /// recorded it.
    base: Position,
    base_members: Position,
    /// Until this time the primary waits for members that have not answered in this epoch: they may have writes that
    /// this disk has lost. `None` if the image was known to be current.
    doubt_until_ms: Option<u64>,
    /// Whether the header on disk belongs to this epoch.
    of_its_epoch: bool,
    local_durable: u64,
    /// Durable on every member that counted; never falls.
    all_durable: u64,
    peers: BTreeMap<NodeId, Peer>,
    /// No write to this extent begins, so that it can be copied.
    held: Option<u64>,
    proposed: Option<Proposed>,
    propose_after_ms: u64,
    /// An addition with an unknown result: the replica, and the set version it was computed from.
    maybe_in: Option<(NodeId, u64)>,
    lease_until_ms: u64,
    /// When the lease ran out, while it may still be renewed.
    paused_since_ms: Option<u64>,
    /// Writes that were stored during the pause.
    kept_replies: Vec<u64>,
    fenced: bool,
    started: bool,
    detaching: bool,
    /// The last flush before detaching is under way, so everything is durable everywhere.
    swept: bool,
    now_ms: u64,
    pinged_ms: u64,
    scrub: Scrub,
    out: Outbox,
}

/// Effects of the current step. It is empty between steps, so the exhaustive search leaves it out of the hash of a
/// state.
#[derive(Debug, Clone, Default)]
struct Outbox(Vec<PrimaryEffect>);

impl Hash for Outbox {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Outbox {
    fn push(&mut self, effect: PrimaryEffect) {
        self.0.push(effect);
    }

    fn extend(&mut self, effects: impl IntoIterator<Item = PrimaryEffect>) {
        self.0.extend(effects);
    }

    fn take(&mut self) -> Vec<PrimaryEffect> {
        std::mem::take(&mut self.0)
    }
}

/// Checks that `me` is the active radiator, and that its image can begin the epoch.
fn check_can_serve(
    me: NodeId,
    volume: &VolumeName,
    config: &Volume,
    header: &ImageHeader,
) -> Result<(), CannotServe> {
    if config.active != Some(me) || !config.in_sync.contains(&me) {
        return Err(CannotServe::NotActive);
    }

    let expected = config.replicas.get(&me);
    if expected != Some(&header.replica) || header.volume != *volume {
        return Err(CannotServe::Foreign {
            found: format!("{} of {}", header.replica, header.volume),
            expected: expected.map_or_else(|| "none".into(), |id| format!("{id} of {volume}")),
        });
    }

    if header.failed {
        return Err(CannotServe::Failed);
    }
    if header.torn {
        return Err(CannotServe::Torn);
    }
    if header.promised >= config.epoch {
        return Err(CannotServe::EpochUsed { epoch: config.epoch, promised: header.promised });
    }
    Ok(())
}

impl Primary {
    /// Begins an epoch with this radiator's image.
    pub fn start(
        me: NodeId,
        volume: &VolumeName,
        config: &Volume,
        image: Image,
        lease_until_ms: u64,
        limits: Limits,
        now_ms: u64,
    ) -> Result<(Self, Vec<PrimaryEffect>), CannotServe> {
        Self::with_rules(me, volume, config, image, lease_until_ms, limits, Rules::default(), now_ms)
    }

    /// Like [`Self::start`], for tests that switch off a rule.
    #[allow(clippy::too_many_arguments)] // everything an epoch begins from
    pub fn with_rules(
        me: NodeId,
        volume: &VolumeName,
        config: &Volume,
        image: Image,
        lease_until_ms: u64,
        limits: Limits,
        rules: Rules,
        now_ms: u64,
    ) -> Result<(Self, Vec<PrimaryEffect>), CannotServe> {
        let header = &image.header;
        check_can_serve(me, volume, config, header)?;

        let last_change = image.marked.iter().map(|extent| (*extent, TAIL)).collect();
        let base = header.latest_position();
        let base_members = header.past.members;
        let asks_others = image.opened_ms.is_some() && rules.ask_the_others;
        let doubt_until_ms = asks_others.then_some(now_ms + limits.doubt_ms);

        let mut local = LocalImage::new(image, TAIL, &limits, &rules);
        local.header.promised = config.epoch;
        if local.header.line == 0 {
            // The image is blank, or its map was lost: the map counts from now on, for every replica that is resynced.
            local.header.line = config.epoch;
        }
        if !rules.prove_epoch {
            local.header.epoch = config.epoch;
            local.header.durable_seq = 0;
            local.header.past.asked_seq = 0;
        }
        local.save_header();

        let mut primary = Self {
            me,
            volume: volume.clone(),
            limits,
            rules,
            // The device is as long as the image here; the record in Raft may already ask for more.
            config: Volume { size_bytes: local.header.size_bytes, ..config.clone() },
            local,
            seq: TAIL,
            last_change,
            changed: TAIL,
            changed_ms: now_ms.saturating_sub(IDLE_MS),
            ring: VecDeque::new(),
            ring_bytes: 0,
            ring_after: TAIL,
            waiting: VecDeque::new(),
            unanswered: BTreeMap::new(),
            flushes: VecDeque::new(),
            base,
            base_members,
            doubt_until_ms,
            of_its_epoch: false,
            local_durable: 0,
            all_durable: 0,
            peers: BTreeMap::new(),
            held: None,
            proposed: None,
            propose_after_ms: now_ms,
            maybe_in: None,
            lease_until_ms,
            paused_since_ms: None,
            kept_replies: Vec::new(),
            fenced: false,
            started: false,
            detaching: false,
            swept: false,
            now_ms,
            pinged_ms: now_ms,
            scrub: Scrub::default(),
            out: Outbox::default(),
        };

        primary.renew_peers();
        for node in config.in_sync.iter() {
            if let Some(peer) = primary.peers.get_mut(node) {
                peer.base_in_set = true;
            }
        }

        primary.advance();
        let effects = primary.out.take();
        Ok((primary, effects))
    }

    /// Whether reads are allowed: the lease is valid, and nothing has failed.
    pub fn serving(&self, now_ms: u64) -> bool {
        !self.fenced && now_ms < self.lease_until_ms
    }

    /// Whether a member that has not answered yet may have later writes than this image: nothing may be read until
    /// then.
    pub fn in_doubt(&self) -> bool {
        let unheard = |node: &NodeId| self.peers.get(node).is_some_and(|peer| !peer.proved);
        self.waits_for_members() && self.config.in_sync.iter().any(unheard)
    }

    fn waits_for_members(&self) -> bool {
        self.doubt_until_ms.is_some_and(|until_ms| self.now_ms < until_ms)
    }

    /// Whether the image is known to be current: it was primary or secondary since it was opened, or all members that
    /// could have later writes were dropped.
    pub fn is_known_current(&self) -> bool {
        self.local.opened_ms.is_none()
    }

    pub fn is_idle(&self) -> bool {
        self.local.is_idle()
    }

    /// The image, for the next machine. Only when fenced or detached, and idle.
    pub fn into_image(self) -> Image {
        self.local.into_image()
    }

    pub fn epoch(&self) -> u64 {
        self.config.epoch
    }

    /// The in-sync set, as far as this primary knows it.
    pub fn in_sync(&self) -> &BTreeSet<NodeId> {
        &self.config.in_sync
    }

    /// The progress of every other replica.
    pub fn progress(&self) -> BTreeMap<NodeId, Progress> {
        let extents = self.extents();
        let progress_of = |(node, peer): (&NodeId, &Peer)| {
            let stream = peer.stream.as_ref();
            let speed = stream.map(|s| s.resync_progress(extents, self.now_ms));
            let SessionProgress { extents_total, bytes_per_s, seconds_left } = speed.unwrap_or_default();
            let progress = Progress {
                extents_total,
                extents_copied: stream.map_or(0, |s| s.copied),
                bytes_per_s,
                seconds_left,
                connected: peer.stream.is_some(),
                counted: self.is_awaited(*node),
                extents_left: peer.stream.as_ref().map_or(0, |s| s.extents_left(extents)),
                grade: peer.stream.as_ref().and_then(|s| s.grade),
                durable_seq: peer.durable,
            };
            (*node, progress)
        };
        self.peers.iter().map(progress_of).collect()
    }

    /// Until when no tick is needed, unless another event comes. Returns `None` if something is in progress.
    pub fn sleeps_until_ms(&self) -> Option<u64> {
        let next_scrub_ms = self.next_scrub_ms().unwrap_or(u64::MAX);
        self.is_settled().then(|| self.next_ping_ms().min(self.lease_until_ms).min(next_scrub_ms))
    }

    /// Whether all members have everything and no other replica is connected, so that only pings, the lease and
    /// the next scrub depend on the time.
    fn is_settled(&self) -> bool {
        let is_settled = |(node, peer): (&NodeId, &Peer)| {
            if self.config.in_sync.contains(node) {
                peer.stream.as_ref().is_some_and(|stream| stream.is_complete())
            } else {
                peer.session.is_none()
            }
        };

        // A flush without changes is answered at once, and an idle volume gets two a second.
        let only_flushes_wait = self.waiting.iter().all(|(_, op)| matches!(op, DeviceOp::Flush));
        let is_durable = self.changed <= self.all_durable && only_flushes_wait && self.flushes.is_empty();
        let set_changes = self.proposed.is_some() || self.maybe_in.is_some();
        is_durable
            && !set_changes
            && !self.fenced
            && self.spot_check_progress().extents_left == 0
            && !self.is_paused()
            && !self.scrub.needs_ticks()
            && self.peers.iter().all(is_settled)
    }

    /// Whether the primary is settled, nothing was written for a while, and every member has answered the last ping
    /// and scrub.
    fn is_at_rest(&self) -> bool {
        !self.is_write_recent()
            && self.is_settled()
            && !self.scrub.awaits_answers()
            && self.peers.values().all(|peer| peer.stream.is_none() || peer.alive_ms >= self.pinged_ms)
    }

    fn is_write_recent(&self) -> bool {
        self.now_ms < self.changed_ms + self.limits.flush_timeout_ms / PINGS_PER_TIMEOUT
    }

    fn next_ping_ms(&self) -> u64 {
        let at_rest_ms = if self.is_at_rest() { self.limits.flush_timeout_ms } else { 0 };
        self.pinged_ms + self.limits.replica_timeout_ms.max(at_rest_ms) / PINGS_PER_TIMEOUT
    }

    pub fn handle(&mut self, now_ms: u64, event: PrimaryEvent) -> Vec<PrimaryEffect> {
        let has_rested = self.is_at_rest();
        self.advance_clock(now_ms);
        if has_rested {
            // The time in which a member was asked nothing is no silence.
            for peer in self.peers.values_mut().filter(|peer| peer.stream.is_some()) {
                peer.heard_ms = self.now_ms;
            }
        }

        if let PrimaryEvent::Lease { until_ms } = event {
            self.lease_until_ms = until_ms;
        }
        self.follow_lease();

        match event {
            PrimaryEvent::Device { request, op } => self.waiting.push_back((request, op)),
            PrimaryEvent::Local(LocalEvent::Full { error }) if self.rules.full_passes => {
                self.fence(error);
                self.local.abandon();
            }
            PrimaryEvent::Local(LocalEvent::Full { error } | LocalEvent::Failed { error }) => {
                self.disk_failed(error)
            }
            PrimaryEvent::Local(event @ LocalEvent::Scrubbed { id, found, holes_after }) => {
                self.handle_local_event(&event);
                self.handle_scrubbed(self.me, id, found, holes_after);
            }
            PrimaryEvent::Local(event) => self.handle_local_event(&event),
            PrimaryEvent::Connected { replica, session } => self.handle_connected(replica, session),
            PrimaryEvent::Frame { replica, session, frame } => self.handle_frame(replica, session, frame),
            PrimaryEvent::Closed { replica, session } => self.handle_closed(replica, session),
            PrimaryEvent::Compared { replica, session, differing } => {
                self.handle_compared(replica, session, &differing)
            }
            PrimaryEvent::Config(volume) => self.handle_config(volume),
            PrimaryEvent::Grow { size_bytes } => self.grow(size_bytes),
            PrimaryEvent::Unreadable { extent, given, error } => self.handle_unreadable(extent, given, error),
            PrimaryEvent::Answered(result) => self.handle_proposal_result(&result),
            PrimaryEvent::Detach => self.detach(),
            PrimaryEvent::Scrub { record, pace, wall_ms } => self.begin_to_scrub(record, pace, wall_ms),
            PrimaryEvent::Check => self.scrub_now(),
            PrimaryEvent::SpotCheck(extents) => self.begin_spot_check(&extents),
            PrimaryEvent::Distrust { extent } => self.scrub.distrusted = Some(extent),
            PrimaryEvent::Fetched(fetched) => self.handle_fetched(fetched),
            PrimaryEvent::Lease { .. } | PrimaryEvent::Tick => {}
        }

        self.advance();
        self.out.take()
    }

    /// Does everything that can be done now.
    fn advance(&mut self) {
        if !self.started && !self.fenced && self.local.header_saved() {
            self.started = true;
            self.send_all_hellos();
        }
        if self.local.opened_ms.is_some() && self.started && !self.fenced && !self.in_doubt() {
            self.local.opened_ms = None;
        }

        if self.fenced {
            self.fail_all_requests();
        } else if self.started && self.is_paused() {
            self.ping();
        } else if self.started {
            self.ping();
            self.continue_resyncs();
            self.process_requests();
            self.answer_durable_flushes();
            self.trim_idle_ring();
            self.propose_set_change();
            self.continue_scrub();
            self.continue_spot_check();
        }

        let mut out = Vec::new();
        self.local.start_ready(&mut out);
        self.out.extend(out.into_iter().map(PrimaryEffect::Local));
    }

    fn extents(&self) -> u64 {
        self.config.size_bytes.div_ceil(super::EXTENT_BYTES)
    }

    fn send(&mut self, replica: NodeId, session: u64, frame: Frame) {
        self.out.push(PrimaryEffect::Send { replica, session, frame });
    }

    fn ping(&mut self) {
        if self.now_ms < self.next_ping_ms() {
            return;
        }

        self.pinged_ms = self.now_ms;
        let mut live = Vec::new();
        let mut dead = Vec::new();
        for (node, peer) in &self.peers {
            let Some(session) = peer.session else { continue };
            if self.now_ms >= peer.alive_ms + self.limits.flush_timeout_ms {
                dead.push(*node);
            } else if peer.stream.is_some() {
                live.push((*node, session));
            }
        }

        for node in dead {
            self.close(node, "nothing comes from it");
        }
        for (node, session) in live {
            self.send(node, session, Frame::Ping);
        }
    }

    /// Makes every request fail from now on.
    fn fence(&mut self, reason: String) {
        if !self.fenced {
            self.fenced = true;
            self.paused_since_ms = None;
            self.local.drop_queued();
            self.out.push(PrimaryEffect::Fenced { reason });
        }
    }

    fn disk_failed(&mut self, error: String) {
        self.fence(format!("the disk here failed: {error}"));
        self.local.record_failure();
    }

    /// Every replica receives the new size in the stream, before any write beyond the old end. A replica whose image
    /// can't grow refuses, and leaves the set through Raft. So what is flushed beyond the old end is on every member.
    /// Nothing is stored here before the image durably has the new size.
    fn grow(&mut self, size_bytes: u64) {
        let had_bytes = self.config.size_bytes;
        if self.fenced || size_bytes <= had_bytes {
            return;
        }

        self.config.size_bytes = size_bytes;
        self.local.resize(size_bytes);
        self.extend_scrub(had_bytes / EXTENT_BYTES);
        if !self.started {
            // Replicas that connect later get the new size in their `Hello`.
            return;
        }

        let greeted = self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.session?)));
        let greeted: Vec<_> = greeted.collect();
        for (node, session) in greeted {
            self.send(node, session, Frame::Grow { size_bytes });
        }
    }
}
