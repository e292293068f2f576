//! The primary's sessions with its replicas, and their resync. A replica catches up from the ring of recent writes,
//! from the extents that may differ, or by a comparison of all extents. The device can be written meanwhile.

use super::super::checkpoint::{Checkpoint, CheckpointStep};
use super::super::chunks::Chunks;
use super::super::messages::{Extents, Frame, ImageHeader, ImageHistory, Op, SessionRefusal};
use super::peer::{Peer, Stream};
use super::{IDLE_MS, Primary, PrimaryEffect, TAIL};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::NodeId;
use thermidor_model::replica::ResyncMode;
use thermidor_model::replica::{EXTENT_BYTES, Position};

/// The most bytes that copies may be ahead of the device's own writes.
const CREDIT_MAX: i64 = 4 * EXTENT_BYTES as i64;

impl Primary {
    /// Updates the peers from the configuration. A known one with the same identity stays.
    pub(super) fn renew_peers(&mut self) {
        let replicas = self.config.replicas.clone();
        let gone: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(node, peer)| replicas.get(node) != Some(&peer.id))
            .map(|(node, _)| *node)
            .collect();
        for node in gone {
            self.close(node, "it is no longer a replica of the volume");
            self.peers.remove(&node);
        }

        for (node, id) in replicas {
            if node != self.me {
                self.peers.entry(node).or_insert_with(|| Peer::new(id, self.now_ms));
            }
        }
    }

    pub(super) fn close(&mut self, node: NodeId, reason: &str) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.stream = None;
        peer.joining = false;
        if let Some(session) = peer.session.take() {
            self.out.push(PrimaryEffect::Close { replica: node, session, reason: reason.into() });
        }
    }

    pub(super) fn handle_connected(&mut self, node: NodeId, session: u64) {
        if !self.peers.contains_key(&node) || self.fenced {
            self.out.push(PrimaryEffect::Close {
                replica: node,
                session,
                reason: "no session is needed".into(),
            });
            return;
        }

        self.close(node, "a newer session replaced it");
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.session = Some(session);
            peer.alive_ms = self.now_ms;
        }
        if self.started {
            self.send_hello(node);
        }
    }

    pub(super) fn handle_closed(&mut self, node: NodeId, session: u64) {
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.session == Some(session)
        {
            peer.session = None;
            peer.stream = None;
            peer.joining = false;
        }
    }

    pub(super) fn send_all_hellos(&mut self) {
        let nodes: Vec<_> = self.peers.keys().copied().collect();
        for node in nodes {
            self.send_hello(node);
        }
    }

    fn send_hello(&mut self, node: NodeId) {
        let Some(Peer { session: Some(session), id, .. }) = self.peers.get(&node) else { return };
        let hello = Frame::Hello {
            version: super::super::WIRE_VERSION,
            volume: self.volume.clone(),
            epoch: self.config.epoch,
            active: self.me,
            replica: *id,
            size_bytes: self.config.size_bytes,
        };
        let session = *session;
        self.send(node, session, hello);
    }

    pub(super) fn handle_frame(&mut self, node: NodeId, session: u64, frame: Frame) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.session == Some(session)) else {
            return;
        };
        peer.alive_ms = self.now_ms;
        if peer.stream.is_some() {
            peer.heard_ms = self.now_ms;
            peer.shorten_grace(self.now_ms);
        }

        match frame {
            Frame::Present { mut header, marked, noted, past, checkpoint } => {
                header.past = past.unwrap_or(ImageHistory::UNKNOWN);
                header.checkpoint = checkpoint;
                self.handle_header(node, session, &header, &marked, &noted);
            }
            Frame::Ack { frames, durable } => {
                peer.durable = peer.durable.max(durable);
                if let Some(stream) = &mut peer.stream
                    && let Some(seq) = stream.record_stored(frames)
                {
                    peer.received = peer.received.max(seq);
                }
            }
            Frame::Hashes { hashes } => {
                if peer.stream.as_ref().is_some_and(|s| s.hash_request.is_some()) {
                    self.out.push(PrimaryEffect::Compare { replica: node, session, hashes });
                }
            }
            Frame::Scrubbed { seq, found, holes_after } => {
                self.handle_scrubbed(node, seq, found, holes_after)
            }
            // Its bytes come as `Fetched`.
            Frame::Extent { .. } => {}
            Frame::Refused(SessionRefusal::OldEpoch(epoch)) if epoch > self.config.epoch => {
                self.close(node, "it knows a newer epoch");
                self.fence(format!("epoch {epoch} has begun on another radiator"));
            }
            Frame::Refused(refusal) => {
                peer.failed |= refusal == SessionRefusal::Failed;
                self.close(node, &refusal.to_string());
            }
            Frame::Failed { error } => {
                peer.failed = true;
                self.close(node, &format!("its disk failed: {error}"));
            }
            _ => self.close(node, "it sent a frame that only a primary sends"),
        }
    }

    /// Stops serving because the image here lacks writes that, as `node` knows, all members had: this disk was put
    /// back to an older state, or lost what it had acknowledged. The image is compared with the others before it
    /// counts again.
    fn yield_to_newer_copy(&mut self, node: NodeId) {
        self.fence(format!(
            "the image here is older than what it had acknowledged; radiator {node} has the later writes"
        ));
        self.local.header.torn = true;
        self.local.header.line = 0;
        self.local.save_header();
    }

    /// Whether a replica's image is older than what it had acknowledged, in this epoch or before.
    fn is_behind(&self, peer: &Peer, header: &ImageHeader) -> bool {
        let in_epoch = Position { epoch: self.config.epoch, seq: peer.durable };
        let acknowledged = [
            (peer.durable > 0).then_some(in_epoch),
            peer.base_in_set.then_some(self.base_members),
            // A blank image has lost everything, unless nothing was known of any image.
            (peer.base_in_set && self.base.epoch > 0).then_some(Position { epoch: 1, seq: 0 }),
        ];
        self.rules.prove_position
            && acknowledged.into_iter().flatten().any(|at| header.latest_position() < at)
    }

    /// Whether a replica has writes that the image here lacked when this epoch began.
    fn has_later_writes(&self, node: NodeId, peer: &Peer, header: &ImageHeader) -> bool {
        let epoch = self.config.epoch;
        let known = header.past.members;

        // If the replica knows this epoch but has not answered in it yet, an earlier process on this radiator served
        // it, and the disk here has lost that.
        let was_served = !peer.proved && header.epoch == epoch;
        // A replica that was passed over learns of later epochs only from the images that are served instead.
        let passed_over = self.config.passed_over.get(&node);
        let was_passed_over =
            passed_over.is_some_and(|p| p.is_later || known.epoch < p.epoch && known > p.at);

        was_passed_over || was_served || known.epoch < epoch && known > self.base
    }

    /// Checks the identity of a replica that has presented its header, and decides what it lacks.
    fn handle_header(
        &mut self,
        node: NodeId,
        session: u64,
        header: &ImageHeader,
        marked: &[u64],
        noted: &Extents,
    ) {
        let epoch = self.config.epoch;
        let extents = self.extents();
        let in_set = self.is_member(node);
        let is_in_doubt = self.in_doubt() && self.rules.copy_when_sure;
        let behind = self.peers.get(&node).is_some_and(|peer| self.is_behind(peer, header));
        let later = self.peers.get(&node).is_some_and(|peer| self.has_later_writes(node, peer, header));
        let Some(peer) = self.peers.get_mut(&node) else { return };

        if header.failed {
            peer.failed = true;
            return self.close(node, "its disk failed");
        }
        if header.replica != peer.id || header.volume != self.volume || peer.stream.is_some() {
            return self.close(node, "the image there is not this volume's replica");
        }
        if header.promised > epoch {
            return self.fence(format!("epoch {} has begun on another radiator", header.promised));
        }

        // Nobody can continue from a torn image, so it is compared in full.
        let foreign = later && header.torn && !in_set;
        if self.rules.yield_to_newer && later && !foreign {
            if in_set {
                return self.yield_to_newer_copy(node);
            }
            peer.is_later = true;
            return self.close(node, "it has later writes than this radiator had when it started without it");
        }

        if behind && in_set {
            return self.close(node, "the image there is older than what it had acknowledged");
        }
        if !in_set && is_in_doubt {
            return self
                .close(node, "this radiator waits for the members in sync, which may have later writes");
        }

        let checkpoint = header.checkpoint.as_ref().filter(|checkpoint| checkpoint.epoch == epoch);
        if !peer.proved && (foreign || checkpoint.is_some()) {
            // Skip the numbers that an earlier process has used, so that none of them can pass for this primary's.
            if header.epoch == epoch {
                self.seq = self.seq.max(header.latest_position().seq);
            }
            self.seq = self.seq.max(checkpoint.map_or(0, Checkpoint::seq));
            peer.foreign_seq = Some(self.seq);
        }

        // A cut may have ended the full comparison before the image had a position from this primary.
        let still_foreign =
            peer.foreign_seq.is_some_and(|seq| header.latest_position() <= Position { epoch, seq });
        peer.proved = true;
        peer.failed = false;
        if behind {
            // The replica has lost what it had acknowledged.
            peer.durable = 0;
            peer.received = 0;
        }

        // Choose the cheapest resync that the header allows. `DESIGN.md` has the cases as a table.
        let same_line = header.line == self.local.header.line;
        let mut stream = Stream { needs_map: !same_line, grade: Some(ResyncMode::Map), ..Stream::default() };
        let mut from_ring = None;
        if foreign || still_foreign {
            stream.grade = Some(ResyncMode::Compare);
            stream.compare_from = Some(0);
        } else if header.epoch == epoch {
            // The replica has followed this epoch, so it lacks only the writes after its position.
            let known = if self.rules.resume_from_durable { peer.durable } else { peer.received };
            let stored_seq = header.durable_seq.max(known);
            if stored_seq >= self.ring_after && !header.torn {
                from_ring = Some(stored_seq);
                stream.grade = Some(ResyncMode::Ring);
            } else {
                stream.copy_whole(
                    self.last_change
                        .iter()
                        .filter(|(_, last_seq)| **last_seq > stored_seq)
                        .map(|(extent, _)| *extent),
                );
            }
        } else if peer.base_in_set && !header.torn && !behind {
            // The replica was a member when this epoch began. It lacks this epoch's writes, and may differ in the
            // extents that either side had marked. Those of this side have the number `TAIL`.
            let tail = |seq: &u64| *seq == TAIL;
            let changed = self.last_change.iter();
            stream.copy_whole(
                changed.clone().filter(|(_, last_seq)| !tail(last_seq)).map(|(extent, _)| *extent),
            );
            if self.rules.copy_tail {
                let ours = changed.filter(|(_, last_seq)| tail(last_seq)).map(|(extent, _)| *extent);
                stream.unknown = ours.chain(marked.iter().copied()).collect();
                stream.unknown.retain(|extent| *extent < extents && !stream.dirty.contains_key(extent));
            }
        } else if in_set {
            return self.close(node, "the image there is older than a member's");
        } else if (same_line || !self.rules.same_line)
            && self.rules.copy_tail
            && (header.latest_position() >= self.local.header.past.replicas || !self.rules.prove_position)
        {
            // Images of one line can differ only in this epoch's writes, and in the maps and marks of both sides.
            let changed = self.last_change.iter().filter(|(_, last_seq)| **last_seq != TAIL);
            stream.copy_whole(changed.map(|(extent, _)| *extent));
            let ours = self.local.map().chain(self.local.marks());
            let theirs = noted.within(extents).chain(marked.iter().copied());
            stream.unknown = ours.chain(theirs).filter(|extent| !stream.dirty.contains_key(extent)).collect();
            stream.unknown.retain(|extent| *extent < extents);
        } else {
            stream.grade = Some(ResyncMode::Compare);
            stream.compare_from = Some(0);
        }

        // Flushes wait for a member, so its extents are copied at once. Those of other replicas are compared first.
        if !in_set && self.rules.compare_first {
            stream.unknown.extend(std::mem::take(&mut stream.dirty).into_keys());
        }

        if let Some(checkpoint) = checkpoint
            && peer.foreign_seq.is_none_or(|foreign_seq| checkpoint.seq() > foreign_seq)
        {
            let is_stale = |extent: u64, last: u64| {
                if self.rules.revisit_by_step {
                    !checkpoint.covers(extent, last)
                } else {
                    last > checkpoint.seq()
                }
            };
            let reached = self.last_change.range(..checkpoint.end());
            let written =
                reached.filter(|(extent, last)| self.rules.revisit_written && is_stale(**extent, **last));
            stream.resume_at(checkpoint.clone(), written.map(|(extent, _)| *extent));
        }

        stream.torn = !in_set && !stream.is_complete();
        let torn = stream.torn;
        stream.began_ms = self.now_ms;
        stream.initial_extents = stream.extents_left(extents);
        stream.credit = CREDIT_MAX;
        peer.heard_ms = self.now_ms;
        peer.stream = Some(stream);

        self.send(node, session, Frame::Begin { torn });
        if let Some(stored_seq) = from_ring {
            self.resend_from_ring(node, stored_seq);
        }
    }

    fn resend_from_ring(&mut self, node: NodeId, after_seq: u64) {
        let missed: Vec<_> = self.ring.iter().filter(|(seq, _)| *seq > after_seq).copied().collect();
        for (seq, op) in missed {
            self.send_change(node, seq, op);
        }
    }

    /// Sends a new write to a replica, or leaves it to the resync.
    pub(super) fn stream_change(&mut self, node: NodeId, seq: u64, op: Op) {
        let counted = self.is_awaited(node);
        let window = self.limits.window_bytes;
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut()) else { return };

        // The resync will bring these extents anyway. It only has to include the chunks that this write changes.
        if op.extents().all(|extent| stream.lacks(extent)) {
            if self.rules.copy_written_chunks {
                for (extent, chunks) in stream.dirty.range_mut(op.extents()) {
                    *chunks |= Chunks::changed_by(&op, *extent);
                }
            }
            return;
        }

        // A replica that flushes don't wait for has fallen too far behind, so the write is left to a resync.
        if !counted && stream.in_flight > 0 && stream.in_flight + op.payload() > window {
            stream.copy_whole(op.extents());
            if !stream.torn || stream.settle.is_some() {
                stream.torn = true;
                stream.settle = None;
                self.send(node, session, Frame::Begin { torn: true });
            }
            return;
        }
        self.send_change(node, seq, op);
    }

    fn send_change(&mut self, node: NodeId, seq: u64, op: Op) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut()) else { return };
        stream.record_sent(seq, op.payload(), false);
        self.send(node, session, Frame::Op { seq, op });
    }

    pub(super) fn handle_compared(&mut self, node: NodeId, session: u64, differing: &BTreeMap<u64, Chunks>) {
        let last_change = &self.last_change;
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let Some(stream) = peer.stream_of(session) else { return };
        let Some((hash_request, seq)) = stream.hash_request.take() else { return };

        stream.done_since_checkpoint += hash_request.len() as u64;
        for extent in hash_request {
            let is_changed = last_change.get(&extent).is_some_and(|last| *last > seq);
            let chunks =
                if is_changed { Chunks::ALL } else { differing.get(&extent).copied().unwrap_or_default() };
            if chunks != Chunks::NONE {
                *stream.dirty.entry(extent).or_default() |= chunks;
            }
        }
        peer.compared_ms = self.now_ms;
    }

    /// Continues comparing and copying. Replicas that lack nothing more get a flush.
    pub(super) fn continue_resyncs(&mut self) {
        self.held = None;
        let nodes: Vec<_> = self.peers.keys().copied().collect();
        let mut settle = false;
        for node in nodes {
            self.request_hashes(node);
            self.send_copies(node);
            self.send_checkpoint(node);
            let stream = self.peers.get(&node).and_then(|p| p.stream.as_ref());
            settle |= stream.is_some_and(|s| s.is_complete() && s.settle.is_none());
        }
        if settle {
            self.flush(None, false);
        }
    }

    fn request_hashes(&mut self, node: NodeId) {
        let extents = self.extents();
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut()) else { return };
        if stream.hash_request.is_some() || stream.dirty.len() > self.limits.compared_ahead_max {
            return;
        }

        let mut requested = BTreeSet::new();
        let mut next = || {
            if let Some(extent) = stream.unknown.pop_first() {
                return Some(extent);
            }
            let from = stream.compare_from?;
            stream.compare_from = (from + 1 < extents).then_some(from + 1);
            Some(from)
        };
        while requested.len() < self.limits.hashes_max
            && let Some(extent) = next()
        {
            if self.local.has_unstored_change(extent) {
                stream.dirty.insert(extent, Chunks::ALL);
            } else if stream.dirty.get(&extent) != Some(&Chunks::ALL) {
                requested.insert(extent);
            }
        }

        if !requested.is_empty() {
            stream.hash_request = Some((requested.clone(), self.seq));
            self.send(node, session, Frame::AskHashes { extents: requested.into_iter().collect() });
        }
    }

    /// Has the replica record how far it has come, so that the next session continues there.
    fn send_checkpoint(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut()) else { return };
        let is_due = stream.torn && stream.done_since_checkpoint >= self.limits.checkpoint_extents;
        if is_due
            && let Some(extent) = stream.first_lacking()
            && extent > stream.checkpoint_extent
        {
            stream.checkpoint_extent = extent;
            stream.done_since_checkpoint = 0;
            self.seq += 1;
            stream.checkpoint.epoch = self.config.epoch;
            stream
                .checkpoint
                .advance(CheckpointStep { seq: self.seq, extent }, self.limits.checkpoint_steps_max);
            let checkpoint = stream.checkpoint.clone();
            self.send(node, session, Frame::Checkpoint(checkpoint));
        }
    }

    /// Lets resyncs copy their share of the `bytes` that the device writes.
    pub(super) fn give_credit(&mut self, bytes: u64) {
        let share = self.limits.resync_percent.min(99);
        let credit = (bytes * share / (100 - share)) as i64;
        for stream in self.peers.values_mut().filter_map(|peer| peer.stream.as_mut()) {
            stream.credit = (stream.credit + credit).min(CREDIT_MAX);
        }
    }

    fn send_copies(&mut self, node: NodeId) {
        let waited_for = self.is_awaited(node);
        // One copy goes out at intervals in any case. Otherwise a device that is never idle and hardly written would
        // block the resync.
        let idle = self.now_ms >= self.changed_ms + IDLE_MS;
        loop {
            let Some(peer) = self.peers.get_mut(&node) else { return };
            let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut()) else { return };

            let has_room = stream.copying_bytes.div_ceil(EXTENT_BYTES) < self.limits.copies_max as u64;
            if stream.dirty.is_empty() || !has_room {
                return;
            }
            let due = self.now_ms >= stream.copied_ms + 2 * IDLE_MS;
            if !waited_for && stream.credit < 0 && !idle && !due {
                return;
            }

            // An extent that is written all the time would never be free: new writes to it wait until the current ones
            // have ended.
            let free = stream.dirty.iter().find(|(extent, _)| !self.local.has_unstored_change(**extent));
            let Some((&extent, &chunks)) = free else {
                self.held = stream.dirty.keys().next().copied();
                return;
            };

            stream.dirty.remove(&extent);
            stream.copied += 1;
            stream.copied_ms = self.now_ms;
            stream.done_since_checkpoint += 1;

            for run in chunks.runs(extent, self.config.size_bytes) {
                self.seq += 1;
                let len = run.end - run.start;
                // Copies made while the device was idle are not deducted later.
                stream.credit = (stream.credit - len as i64).max(-(EXTENT_BYTES as i64));
                stream.record_sent(self.seq, len, true);
                let frame = Frame::Copy { seq: self.seq, offset: run.start, len, hole: false };
                self.out.push(PrimaryEffect::Send { replica: node, session, frame });
            }
        }
    }
}
