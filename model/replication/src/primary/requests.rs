//! The device's write and flush requests.

use super::super::local_image::LocalEvent;
use super::super::messages::{Frame, Op};
use super::{DeviceOp, Primary, PrimaryEffect};

/// Size of an operation in the ring in addition to its bytes, because a discard has none.
const RING_ENTRY_BYTES: u64 = 128;

/// A flush that is not answered yet.
#[derive(Debug, Clone, Hash)]
pub(super) struct Flush {
    pub seq: u64,
    /// The kernel's request, or `None` if the flush is internal.
    pub request: Option<u64>,
    pub detach: bool,
    pub since_ms: u64,
}

impl Primary {
    /// Takes requests in order, until one has to wait.
    pub(super) fn process_requests(&mut self) {
        while let Some((request, op)) = self.waiting.front().copied() {
            match op {
                DeviceOp::Flush => self.handle_flush_request(request),
                DeviceOp::Change(op) if self.can_start(&op) => self.change(request, op),
                DeviceOp::Change(_) => break,
            }
            self.waiting.pop_front();
        }

        if !self.waiting.is_empty() && self.local.needs_flush() && self.flushes.is_empty() {
            self.flush(None, false);
        }
    }

    fn can_start(&self, op: &Op) -> bool {
        let held_extents = [self.held, self.scrub.blocked_extent()];
        let held = held_extents.into_iter().flatten().any(|extent| op.extents().contains(&extent));
        let full = self.peers.iter().any(|(node, peer)| {
            let in_flight = peer.stream.as_ref().map_or(0, |s| s.in_flight);
            self.is_awaited(*node) && in_flight > 0 && in_flight + op.payload() > self.limits.window_bytes
        });
        !held && !full && !self.local.needs_flush()
    }

    pub(super) fn change(&mut self, request: u64, op: Op) {
        self.seq += 1;
        let seq = self.seq;
        self.out.push(PrimaryEffect::Number { request, seq });

        self.changed = seq;
        self.changed_ms = self.now_ms;
        self.give_credit(op.payload());
        for extent in op.extents() {
            self.last_change.insert(extent, seq);
        }

        let nodes: Vec<_> = self.peers.keys().copied().collect();
        for node in nodes {
            self.stream_change(node, seq, op);
        }

        self.ring.push_back((seq, op));
        self.ring_bytes += op.payload() + RING_ENTRY_BYTES;
        self.local.store(seq, seq, op, true);
        self.unanswered.insert(seq, request);

        // The `Store` must be returned before the ring forgets the bytes.
        let mut out = Vec::new();
        self.local.start_ready(&mut out);
        self.out.extend(out.into_iter().map(PrimaryEffect::Local));
        self.trim_ring(0);
    }

    /// An idle device keeps only the writes with which a replica could still resume. The others would take memory for
    /// good.
    pub(super) fn trim_idle_ring(&mut self) {
        if self.is_write_recent() {
            return;
        }
        let resumable = self.peers.values().map(|peer| peer.durable).filter(|seq| *seq >= self.ring_after);
        self.trim_ring(resumable.fold(self.all_durable, u64::min));
    }

    /// Drops the writes up to `needless` from the ring, and old ones beyond its size, once their `Store` was returned.
    fn trim_ring(&mut self, needless: u64) {
        let queued = self.local.first_queued().unwrap_or(u64::MAX);
        let before = self.ring_after;
        while let Some((seq, op)) = self.ring.front().copied()
            && seq < queued
            && (seq <= needless || self.ring_bytes > self.limits.ring_bytes)
        {
            self.ring_bytes -= op.payload() + RING_ENTRY_BYTES;
            self.ring_after = seq;
            self.ring.pop_front();
        }

        if self.ring_after != before {
            self.out.push(PrimaryEffect::Forget { up_to: self.ring_after });
        }
    }

    fn handle_flush_request(&mut self, request: u64) {
        if self.flushes.is_empty() && self.changed <= self.durable_everywhere() {
            self.out.push(PrimaryEffect::Reply { request, ok: true });
        } else {
            self.flush(Some(request), false);
        }
    }

    /// Begins a flush on this radiator and all connected replicas.
    pub(super) fn flush(&mut self, request: Option<u64>, detach: bool) {
        self.seq += 1;
        let seq = self.seq;
        self.flushes.push_back(Flush { seq, request, detach, since_ms: self.now_ms });
        self.local.sync(seq);

        let all_durable = self.local.clean;
        let everywhere = self.local.everywhere;
        let mut flush_receivers = Vec::new();
        let mut map_receivers = Vec::new();
        for (node, peer) in &mut self.peers {
            if let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut())
                && stream.is_complete()
            {
                if stream.settle.is_none() && stream.needs_map {
                    map_receivers.push((*node, session));
                }
                if stream.settle.is_none() {
                    let member = self.config.in_sync.contains(node);
                    stream.settle = Some(seq);
                    stream.settle_ms = if member { 0 } else { self.now_ms };
                }
                flush_receivers.push((*node, session));
            }
        }

        for (node, session) in map_receivers {
            let noted = self.local.map().chain(self.local.marks()).collect();
            let line = self.local.header.line;
            let replicas = Some(self.local.header.past.replicas);
            self.send(node, session, Frame::Map { line, noted, replicas });
        }
        for (node, session) in flush_receivers {
            self.send(node, session, Frame::Flush { seq, all_durable, everywhere });
        }
    }

    pub(super) fn detach(&mut self) {
        if !self.detaching && !self.fenced {
            self.detaching = true;
        }
    }

    pub(super) fn handle_local_event(&mut self, event: &LocalEvent) {
        if let Some(seq) = self.local.handle_event(event) {
            self.local_durable = self.local_durable.max(seq);
            if self.local.header.epoch == self.config.epoch {
                self.local.header.durable_seq = self.local_durable;
            }
            self.local.durable = self.local_durable;
        }

        if let LocalEvent::Stored { id } = event
            && let Some(request) = self.unanswered.remove(id)
        {
            if self.is_paused() && self.rules.keep_replies {
                self.kept_replies.push(request);
            } else {
                self.out.push(PrimaryEffect::Reply { request, ok: !self.fenced });
            }
        }
    }

    /// The number up to which everything is durable here and on every replica that counts now.
    pub(super) fn durable_everywhere(&self) -> u64 {
        let counted = self.peers.iter().filter(|(node, _)| self.is_awaited(**node));
        let mut durable: Vec<u64> = counted.map(|(_, peer)| peer.durable).collect();
        durable.push(self.local_durable);
        durable.sort_unstable();
        let wanted = if self.rules.wait_for_all { 0 } else { (durable.len() - 1) / 2 };
        durable[wanted]
    }

    /// Answers the flushes that are durable on every replica that counts.
    pub(super) fn answer_durable_flushes(&mut self) {
        if self.detaching && self.waiting.is_empty() && !self.flushes.iter().any(|f| f.detach) {
            self.flush(None, true);
        }

        let durable = self.durable_everywhere();
        self.all_durable = self.all_durable.max(durable);
        if self.is_of_its_epoch() {
            self.record_durable(durable);
        }
        self.answer_flushes(durable);
    }

    /// Whether the header on disk says that the image belongs to this epoch. That begins once every member has the
    /// data that is served: an image that was put back to an older state must not look newer because it served for a
    /// moment. Until then no replica is informed of what all have.
    fn is_of_its_epoch(&mut self) -> bool {
        let header = &mut self.local.header;
        if header.epoch != self.config.epoch {
            if self.all_durable == 0 {
                return false;
            }
            header.epoch = self.config.epoch;
            header.durable_seq = self.local_durable;
            header.past.asked_seq = self.seq;
            self.local.save_header();
        }
        self.of_its_epoch |= self.local.header_saved();
        self.of_its_epoch
    }

    /// Records what every replica has, for which marks and map entries are no longer needed.
    fn record_durable(&mut self, durable: u64) {
        self.local.clean = self.local.clean.max(durable);
        let durable_there = self.peers.values().map(|peer| peer.durable);
        let everywhere = durable_there.fold(self.local_durable, u64::min);
        let everywhere = if self.rules.note_for_all { everywhere } else { durable };
        self.local.everywhere = self.local.everywhere.max(everywhere);
    }

    fn answer_flushes(&mut self, durable: u64) {
        while self.flushes.front().is_some_and(|flush| flush.seq <= durable) {
            match self.flushes.pop_front() {
                Some(Flush { request: Some(request), .. }) => {
                    self.out.push(PrimaryEffect::Reply { request, ok: true });
                }
                Some(Flush { detach: true, .. }) if !self.swept => {
                    // A second flush informs every replica that all have everything, so that they drop their marks.
                    self.swept = true;
                    self.flush(None, true);
                }
                Some(Flush { detach: true, .. }) => {
                    self.local.clear_durable_marks();
                    // The lease is released now, so nothing may be answered.
                    self.fenced = true;
                    self.out.push(PrimaryEffect::Detached);
                    return self.fail_all_requests();
                }
                _ => {}
            }
        }
    }

    /// Answers every waiting request with EIO.
    pub(super) fn fail_all_requests(&mut self) {
        let waiting = self.waiting.drain(..).map(|(request, _)| request);
        let flushes = self.flushes.drain(..).filter_map(|flush| flush.request);
        let changes = std::mem::take(&mut self.unanswered).into_values();
        let all: Vec<u64> =
            waiting.chain(flushes).chain(changes).chain(self.kept_replies.drain(..)).collect();
        self.out.extend(all.into_iter().map(|request| PrimaryEffect::Reply { request, ok: false }));
    }
}
