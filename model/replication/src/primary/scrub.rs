//! The search for bit rot. Every member scrubs an extent at the same place in the stream. If they differ, the extent
//! is scrubbed again while writes to it wait, and wrong data is overwritten with a numbered operation like any other.
//!
//! A *pass* goes over all extents once. To *seal* an extent is to store the checksum on which the replicas agree.

pub(super) mod spot_check;

use super::super::local_image::LocalEffect;
use super::super::messages::{Frame, Op, OpKind};
use super::{FetchedExtent, Primary, PrimaryEffect};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::NodeId;
use thermidor_model::replica::EXTENT_BYTES;
use thermidor_model::scrub::{
    ChecksumState, ExtentScan, Finding, Pace, Repair, ScrubRecord, Verdict, compare_scans,
};

/// An extent is reported after this many failed repairs.
const REPAIR_ATTEMPTS_MAX: u32 = 4;
/// How long a pass waits at most for the marks of recent writes to be cleared.
const MARK_CLEANUP_TIMEOUT_MS: u64 = 1_000;
/// The scrub of an extent has failed if it has no result after this long. A disk may retry a bad sector for half a
/// minute.
const SCRUB_TIMEOUT_MS: u64 = 60_000;

/// The scrub of one extent by all members.
#[derive(Debug, Clone, Hash)]
struct ExtentScrub {
    seq: u64,
    since_ms: u64,
    /// Replicas without an answer yet, and their session; 0 for this radiator.
    awaited: BTreeMap<NodeId, u64>,
    found: BTreeMap<NodeId, ExtentScan>,
    /// How many of the next extents are holes on all that have answered.
    holes_after: u64,
}

/// The repair of an extent.
#[derive(Debug, Clone, Hash)]
struct PendingRepair {
    extent: u64,
    /// The hash that the right data has.
    good: [u8; 32],
    from: NodeId,
    session: u64,
    since_ms: u64,
}

/// An extent to scrub again.
#[derive(Debug, Clone, Default, Hash)]
struct Suspect {
    /// How often the replicas differed.
    tries: u32,
    /// Replicas whose data was overwritten meanwhile.
    wrong: BTreeSet<NodeId>,
    /// When they last differed.
    at_ms: u64,
}

/// The wait for marks to go before a pass.
#[derive(Debug, Clone, Copy, Hash)]
struct MarkCleanup {
    since_ms: u64,
    /// The flush that is waited for.
    flush: Option<u64>,
    /// Whether that flush informs every replica that all have everything before it.
    is_announced: bool,
}

/// The state of the search.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Scrub {
    pace: Option<Pace>,
    pub record: ScrubRecord,
    /// Wall clock at boot, Unix ms.
    booted_ms: u64,
    in_flight: BTreeMap<u64, ExtentScrub>,
    suspects: BTreeMap<u64, Suspect>,
    /// The suspect that is being scrubbed: no write to it begins.
    held: Option<u64>,
    /// Whether writes wait for the held extent, as `Rules::hold_repaired` says.
    hold: bool,
    repairing: Option<PendingRepair>,
    /// Extents that no replica has completely, and the replicas that lack the unreadable part.
    pub lost: BTreeMap<u64, BTreeSet<NodeId>>,
    /// An extent whose local data is known to be damaged. See `PrimaryEvent::Distrust`.
    pub distrusted: Option<u64>,
    own_repairs: u64,
    spot_checks: u64,
    /// The interval to the next scrub counts from here: when the last one began, or when the first pass may.
    last_scrub_ms: u64,
    mark_cleanup: Option<MarkCleanup>,
    /// When progress was last recorded.
    recorded_ms: u64,
    /// The next extent of the pass when progress was last recorded.
    recorded_next: u64,
}

impl Scrub {
    /// Every extent before this one was scrubbed.
    fn scrubbed_up_to(&self) -> u64 {
        let under_way = self.in_flight.keys().chain(self.suspects.keys()).copied();
        under_way.fold(self.record.next, u64::min)
    }

    /// Whether a running pass has more to do than its occasional next scrub: a person has asked for it, or it waits
    /// for marks to be cleared, or it has suspects.
    pub fn needs_ticks(&self) -> bool {
        self.record.running
            && (self.record.is_requested || self.mark_cleanup.is_some() || !self.suspects.is_empty())
    }

    pub fn awaits_answers(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Moves the pass beyond the holes that follow an extent on every member, but not beyond anything that is in
    /// doubt.
    fn skip_holes(&mut self, extent: u64, holes_after: u64) {
        let next = self.record.next;
        // The scrub may be from before the pass began anew.
        if next <= extent {
            return;
        }

        let end = (extent + 1).saturating_add(holes_after).min(self.record.extents);
        let in_doubt = self.record.open.keys().chain(self.lost.keys()).chain(&self.distrusted).copied();
        let end = in_doubt.filter(|doubted| *doubted >= next).fold(end, u64::min);
        self.record.next = next.max(end);
    }

    /// The extent to which no write may begin.
    pub fn blocked_extent(&self) -> Option<u64> {
        if self.hold { self.held } else { None }
    }
}

impl Primary {
    /// Progress and findings of the search for bit rot.
    pub fn scrub_record(&self) -> &ScrubRecord {
        &self.scrub.record
    }

    /// How often the local image was repaired in this epoch.
    pub fn own_repairs(&self) -> u64 {
        self.scrub.own_repairs
    }

    pub(super) fn begin_to_scrub(&mut self, record: ScrubRecord, pace: Pace, wall_ms: u64) {
        self.scrub.pace = Some(pace);
        self.scrub.lost = record.incomplete_extents();
        self.scrub.record = record;
        self.scrub.record.extents = self.extents();
        self.scrub.booted_ms = wall_ms.saturating_sub(self.now_ms);
        self.scrub.hold = self.rules.hold_repaired;
        self.scrub.recorded_ms = self.now_ms;
        self.scrub.recorded_next = self.scrub.record.next;
    }

    /// The device has grown, and so has the pass. The extent at the old end may be longer now, so scrubs and
    /// repairs of it begin again: they could mix two lengths.
    pub(super) fn extend_scrub(&mut self, last_extent: u64) {
        self.scrub.record.extents = self.extents();
        let repairing = self.scrub.repairing.take_if(|repairing| repairing.extent == last_extent);
        if self.scrub.in_flight.remove(&last_extent).is_some() || repairing.is_some() {
            self.retry_scrub(last_extent, false, &BTreeMap::new());
        }
    }

    /// Begins a pass that a person has asked for, unless such a pass is running already.
    pub(super) fn scrub_now(&mut self) {
        let record = &self.scrub.record;
        if self.scrub.pace.is_some() && !(record.running && record.is_requested) {
            self.begin_pass(true);
        }
    }

    pub(super) fn wall_ms(&self) -> u64 {
        self.scrub.booted_ms + self.now_ms
    }

    fn begin_pass(&mut self, is_requested: bool) {
        let compared = self.config.replicas.keys().copied().collect();
        let extents = self.extents();
        let began_ms = self.wall_ms();
        let now_ms = self.now_ms;

        let record = &mut self.scrub.record;
        record.pass += 1;
        record.running = true;
        record.is_requested = is_requested;
        record.next = 0;
        record.extents = extents;
        record.began_ms = began_ms;
        record.compared = compared;
        record.repaired = 0;
        record.open_more = 0;
        record.open.retain(|extent, _| *extent < extents);

        self.scrub.mark_cleanup = Some(MarkCleanup { since_ms: now_ms, flush: None, is_announced: false });
        self.record_progress();
    }

    /// Sends the progress to every replica.
    pub(super) fn record_progress(&mut self) {
        self.scrub.recorded_ms = self.now_ms;
        self.scrub.recorded_next = self.scrub.record.next;

        let mut record = self.scrub.record.clone();
        record.next = self.scrub.scrubbed_up_to();
        self.out.push(PrimaryEffect::Local(LocalEffect::Note(record.clone())));

        let to = self.peers.iter().filter(|(_, peer)| peer.stream.is_some());
        let to: Vec<_> = to.filter_map(|(node, peer)| Some((*node, peer.session?))).collect();
        for (node, session) in to {
            self.send(node, session, Frame::Progress(record.clone()));
        }
    }

    /// The other members, if each of them has everything so far or is about to, and no replica is being resynced.
    fn scrub_members(&self) -> Option<BTreeMap<NodeId, u64>> {
        let mut scrub_members = BTreeMap::new();
        for (node, peer) in &self.peers {
            let whole = peer.stream.as_ref().is_none_or(|s| s.is_complete());
            let member = self.is_member(*node);
            if !whole || peer.joining && !member {
                return None;
            }
            if member {
                let settle = peer.stream.as_ref()?.settle?;
                if peer.durable < settle {
                    return None;
                }
                scrub_members.insert(*node, peer.session?);
            }
        }
        Some(scrub_members)
    }

    /// Does everything that can be done now.
    pub(super) fn continue_scrub(&mut self) {
        let Some(pace) = self.scrub.pace else { return };
        if self.detaching {
            return self.pause_scrub();
        }
        self.drop_stuck_scrubs();

        let record = &self.scrub.record;
        let now_ms = self.wall_ms();
        // A beginning in the future means that a clock was wrong.
        let due = record.pass == 0
            || now_ms >= record.began_ms.saturating_add(pace.pass_interval_ms)
            || record.began_ms > now_ms;
        if !record.running && due {
            if record.pass == 0 {
                self.scrub.last_scrub_ms = self.now_ms + pace.first_pass_delay_ms;
            }
            self.begin_pass(false);
        }

        if !self.scrub.record.running {
            return;
        }
        if let Some(scrub_members) = self.scrub_members()
            && self.clear_marks_first()
        {
            self.scrub_suspect(&scrub_members);
            while self.may_scrub(&pace) {
                let extent = self.scrub.record.next;
                self.scrub.record.next += 1;
                self.start_scrub(extent, &scrub_members);
            }
        }
        self.end_pass_or_save_progress(&pace);
    }

    /// Records where the next primary has to continue.
    fn pause_scrub(&mut self) {
        let next = self.scrub.scrubbed_up_to();
        if self.scrub.pace.take().is_some() && self.scrub.record.running {
            self.scrub.record.next = next;
            self.scrub.in_flight.clear();
            self.scrub.suspects.clear();
            self.scrub.held = None;
            self.scrub.repairing = None;
            self.record_progress();
        }
    }

    /// When an automatic pass scrubs its next extent, if one is left.
    pub(super) fn next_scrub_ms(&self) -> Option<u64> {
        let record = &self.scrub.record;
        let interval_ms = self.scrub.pace?.interval_ms(record, self.wall_ms());
        (record.running && record.next < record.extents).then_some(self.scrub.last_scrub_ms + interval_ms)
    }

    fn may_scrub(&self, pace: &Pace) -> bool {
        let scrub = &self.scrub;
        if scrub.record.next >= scrub.record.extents || scrub.held.is_some() {
            return false;
        }
        if scrub.record.is_requested {
            return scrub.in_flight.len() < pace.concurrency;
        }
        scrub.in_flight.is_empty() && self.next_scrub_ms().is_some_and(|due_ms| self.now_ms >= due_ms)
    }

    /// Clears as many marks as ongoing writes allow, and returns whether scrubbing may go on. Only data that is
    /// durable everywhere can be sealed. As before detaching, it takes two flushes: the second informs every replica
    /// that all have everything.
    fn clear_marks_first(&mut self) -> bool {
        let Some(MarkCleanup { since_ms, flush, is_announced }) = self.scrub.mark_cleanup else {
            return true;
        };

        let durable = self.all_durable;
        self.scrub.mark_cleanup = match flush {
            _ if self.now_ms > since_ms + MARK_CLEANUP_TIMEOUT_MS => None,
            Some(seq) if is_announced && durable >= seq => None,
            Some(seq) if !is_announced && durable == seq && seq == self.seq => {
                self.flush(None, false);
                self.local.clear_durable_marks();
                Some(MarkCleanup { since_ms, flush: Some(self.seq), is_announced: true })
            }
            // Something was written meanwhile, or the flush is not durable yet.
            Some(seq) if is_announced || durable < seq => self.scrub.mark_cleanup,
            _ => {
                self.flush(None, false);
                Some(MarkCleanup { since_ms, flush: Some(self.seq), is_announced: false })
            }
        };
        self.scrub.mark_cleanup.is_none()
    }

    /// Has every member scrub the extent when its stream reaches this number.
    fn start_scrub(&mut self, extent: u64, scrub_members: &BTreeMap<NodeId, u64>) {
        self.seq += 1;
        let seq = self.seq;
        let mut awaited = scrub_members.clone();
        awaited.insert(self.me, 0);
        self.scrub.record.compared.retain(|node| awaited.contains_key(node));
        self.scrub.last_scrub_ms = self.now_ms;

        let pending = ExtentScrub {
            seq,
            since_ms: self.now_ms,
            awaited,
            found: BTreeMap::new(),
            holes_after: u64::MAX,
        };
        self.scrub.in_flight.insert(extent, pending);

        self.local.scrub_extent(seq, extent);
        for (node, session) in scrub_members {
            self.send(*node, *session, Frame::Scrub { seq, extent });
        }
    }

    fn scrub_suspect(&mut self, scrub_members: &BTreeMap<NodeId, u64>) {
        if self.scrub.held.is_some() {
            return;
        }
        let free = |extent: &&u64| !self.scrub.in_flight.contains_key(extent);
        if let Some(extent) = self.scrub.suspects.keys().find(free).copied() {
            self.scrub.held = Some(extent);
            self.start_scrub(extent, scrub_members);
        }
    }

    /// Drops scrubs and repairs that lost a replica or take too long, and begins them again later.
    fn drop_stuck_scrubs(&mut self) {
        let now = self.now_ms;
        let held = self.scrub.held;
        let me = self.me;
        let peers = &self.peers;
        let gone = |node: &NodeId, session: u64| {
            *node != me && peers.get(node).is_none_or(|peer| peer.session != Some(session))
        };

        // Writers wait for the held extent, so it gets less time.
        let held_timeout_ms = self.limits.flush_timeout_ms;
        let late = |extent: u64, since: u64| {
            now >= since
                + if held == Some(extent) { held_timeout_ms } else { SCRUB_TIMEOUT_MS.max(held_timeout_ms) }
        };

        let lost = |(extent, pending): &(&u64, &ExtentScrub)| {
            pending.awaited.iter().any(|(node, session)| gone(node, *session))
                || late(**extent, pending.since_ms)
        };
        let lost: Vec<(u64, bool)> = self
            .scrub
            .in_flight
            .iter()
            .filter(lost)
            .map(|(extent, pending)| (*extent, late(*extent, pending.since_ms)))
            .collect();
        let repairing = self
            .scrub
            .repairing
            .take_if(|repair| gone(&repair.from, repair.session) || late(repair.extent, repair.since_ms));

        for (extent, timed_out) in lost {
            if let Some(pending) = self.scrub.in_flight.remove(&extent) {
                self.retry_scrub(extent, timed_out, &pending.found);
            }
        }
        if let Some(PendingRepair { extent, .. }) = repairing {
            self.retry_scrub(extent, true, &BTreeMap::new());
        }
    }

    /// Schedules the extent to be scrubbed again. With `failed`, the last attempt counts towards
    /// [`REPAIR_ATTEMPTS_MAX`].
    fn retry_scrub(&mut self, extent: u64, failed: bool, found: &BTreeMap<NodeId, ExtentScan>) {
        self.scrub.held = self.scrub.held.filter(|held| *held != extent);
        let suspect = self.scrub.suspects.entry(extent).or_default();
        suspect.tries += u32::from(failed);
        if suspect.tries > REPAIR_ATTEMPTS_MAX {
            self.record_open_finding(extent, found, false);
        }
    }

    fn record_open_finding(&mut self, extent: u64, found: &BTreeMap<NodeId, ExtentScan>, undecided: bool) {
        let finding = Finding::new(self.wall_ms(), found, undecided);
        self.scrub.suspects.remove(&extent);
        self.scrub.distrusted.take_if(|it| *it == extent);
        self.scrub.held = self.scrub.held.filter(|held| *held != extent);
        self.scrub.record.record_finding(extent, finding);
        self.record_progress();
    }

    pub(super) fn handle_scrubbed(&mut self, node: NodeId, seq: u64, found: ExtentScan, holes_after: u64) {
        let mut in_flight = self.scrub.in_flight.iter_mut();
        let Some((extent, comparison)) = in_flight.find(|(_, comparison)| comparison.seq == seq) else {
            return;
        };
        let extent = *extent;
        if comparison.awaited.remove(&node).is_some() {
            comparison.found.insert(node, found);
            comparison.holes_after = comparison.holes_after.min(holes_after);
        }

        if comparison.awaited.is_empty()
            && let Some(comparison) = self.scrub.in_flight.remove(&extent)
        {
            self.scrub.skip_holes(extent, comparison.holes_after);
            self.evaluate(extent, comparison);
        }
    }

    /// Acts on the members' scans of an extent. A first difference only makes the extent a suspect. It is repaired or
    /// reported if it still differs while writes to it wait.
    fn evaluate(&mut self, extent: u64, pending: ExtentScrub) {
        let mut evidence = self.evidence(extent, &pending.found);
        if self.scrub.distrusted == Some(extent) && compare_scans(&evidence) == Verdict::Undecided {
            evidence.entry(self.me).and_modify(|here| here.checksum = ChecksumState::Broken);
        }
        let verdict = compare_scans(&evidence);
        if let Verdict::Alike(hash) = verdict {
            return self.seal_matching(extent, &pending, hash);
        }

        self.out.push(PrimaryEffect::Differs { extent, found: pending.found.clone() });
        let held = self.scrub.held == Some(extent);
        let at_ms = self.wall_ms();
        let suspect = self.scrub.suspects.entry(extent).or_default();
        suspect.tries += 1;
        suspect.at_ms = at_ms;
        if !held {
            return;
        }

        match verdict {
            Verdict::Wrong { good, wrong } if suspect.tries <= REPAIR_ATTEMPTS_MAX => {
                suspect.wrong.extend(&wrong);
                let here = !wrong.contains(&self.me);
                let right = pending.found.keys().filter(|node| !wrong.contains(node));
                let from = if here { Some(self.me) } else { right.copied().next() };
                self.start_repair(extent, good, from);
            }
            Verdict::Wrong { .. } => self.record_open_finding(extent, &pending.found, false),
            _ => self.record_open_finding(extent, &pending.found, true),
        }
    }

    /// Requests the right data. Writes to the extent wait until it is overwritten.
    fn start_repair(&mut self, extent: u64, good: [u8; 32], from: Option<NodeId>) {
        let session = from.and_then(|node| self.peers.get(&node)).and_then(|peer| peer.session);
        let since_ms = self.now_ms;
        match (from, session) {
            (Some(node), _) if node == self.me => {
                self.scrub.repairing = Some(PendingRepair { extent, good, from: node, session: 0, since_ms });
                self.out.push(PrimaryEffect::ReadExtent { extent });
            }
            (Some(node), Some(session)) => {
                self.scrub.repairing = Some(PendingRepair { extent, good, from: node, session, since_ms });
                self.send(node, session, Frame::Fetch { extent });
            }
            _ => self.retry_scrub(extent, true, &BTreeMap::new()),
        }
    }

    /// Overwrites the extent like any other write, before the writes that wait for it.
    pub(super) fn handle_fetched(&mut self, fetched: FetchedExtent) {
        let FetchedExtent { request, from, extent, hash } = fetched;
        let wanted = |repair: &mut PendingRepair| repair.extent == extent && repair.from == from;
        let taken = self.scrub.repairing.take_if(wanted);
        let repairing = if self.fenced || self.detaching { None } else { taken };

        match repairing {
            Some(_) if self.is_paused() => {
                self.out.push(PrimaryEffect::Reply { request, ok: false });
                self.retry_scrub(extent, false, &BTreeMap::new());
            }
            Some(repairing) if hash == Some(repairing.good) => {
                let offset = extent * EXTENT_BYTES;
                let len = EXTENT_BYTES.min(self.config.size_bytes - offset);
                self.scrub.held = None;
                self.change(request, Op { kind: OpKind::Write, offset, len });
                self.flush(None, false);
            }
            other => {
                self.out.push(PrimaryEffect::Reply { request, ok: false });
                if other.is_some() {
                    self.retry_scrub(extent, true, &BTreeMap::new());
                }
            }
        }
    }

    /// Handles an extent on which all members agree: seals it if that is safe, and closes its finding or its repair.
    fn seal_matching(&mut self, extent: u64, pending: &ExtentScrub, hash: [u8; 32]) {
        self.scrub.distrusted.take_if(|it| *it == extent);
        self.scrub.held = self.scrub.held.filter(|held| *held != extent);

        let unchanged = self.last_change.get(&extent).is_none_or(|last| *last <= pending.seq);
        let has_agreed = |node| self.config.in_sync.contains(node) && pending.found.contains_key(node);
        // One original and its copies may share rot, which a replica that is away does not have.
        let is_verified = self.config.replicas.keys().all(has_agreed)
            || (self.rules.copies_abstain && pending.found.values().filter(|scan| !scan.is_copy).count() > 1);
        if unchanged
            && is_verified
            && let Some(scrub_members) = self.scrub_members()
        {
            self.out.push(PrimaryEffect::Local(LocalEffect::SetCopy { extent, is_copy: false }));
            self.local.store_checksum(extent, hash);
            for (node, session) in scrub_members {
                self.send(node, session, Frame::StoreChecksum { extent, hash });
            }
        }

        let closed = self.scrub.record.open.remove(&extent).is_some();
        self.scrub.lost.remove(&extent);
        let suspect = self.scrub.suspects.remove(&extent).filter(|suspect| !suspect.wrong.is_empty());
        if let Some(Suspect { at_ms, wrong, .. }) = &suspect {
            self.scrub.own_repairs += u64::from(wrong.contains(&self.me));
            let wrong = wrong.iter().copied().collect();
            self.scrub.record.record_repair(Repair { at_ms: *at_ms, extent, wrong });
            // Its mark has to go before it is scrubbed once more, to be sealed.
            self.scrub.mark_cleanup =
                Some(MarkCleanup { since_ms: self.now_ms, flush: None, is_announced: false });
            self.scrub.suspects.insert(extent, Suspect::default());
        }

        if closed || suspect.is_some() {
            self.record_progress();
        }
    }

    fn end_pass_or_save_progress(&mut self, pace: &Pace) {
        let scrub = &self.scrub;
        let record = &scrub.record;
        let under_way =
            !scrub.in_flight.is_empty() || !scrub.suspects.is_empty() || scrub.repairing.is_some();
        if record.next >= record.extents && !under_way {
            let ended_ms = self.wall_ms();
            let record = &mut self.scrub.record;
            record.running = false;
            record.is_requested = false;
            record.ended_ms = ended_ms;
            self.record_progress();
        } else if record.next >= scrub.recorded_next + pace.record_after_extents
            || record.next > scrub.recorded_next && self.now_ms >= scrub.recorded_ms + pace.record_interval_ms
        {
            self.record_progress();
        }
    }
}
