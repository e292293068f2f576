//! The in-sync set: which replicas count, leave and join, always through Raft.

use super::super::messages::Frame;
use super::peer::Peer;
use super::{Primary, PrimaryEffect, ProposalResult};
use std::collections::BTreeSet;
use thermidor_model::command::Command;
use thermidor_model::name::NodeId;
use thermidor_model::state::Volume;

/// A replica that was dropped joins again only if it makes a flush durable within this fraction (1/2) of the flush
/// timeout. A disk that is only slow would otherwise delay every flush by that timeout.
const JOIN_TIMEOUT_DIVISOR: u64 = 2;

/// A change of the set that was proposed and is not answered yet: `node` joins or is dropped.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Proposed {
    node: NodeId,
    join: bool,
    set_was: u64,
    at_ms: u64,
}

impl Primary {
    /// Whether the replica is in the set, or may be because its addition was proposed and the result is not known.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.config.in_sync.contains(&node) || self.maybe_in.is_some_and(|(maybe, _)| maybe == node)
    }

    /// Whether flushes wait for the replica.
    pub(super) fn is_awaited(&self, node: NodeId) -> bool {
        if !self.rules.drop_through_raft && self.must_be_dropped(node) {
            return false;
        }
        self.is_member(node) || self.peers.get(&node).is_some_and(|peer| peer.joining)
    }

    /// Whether a member has to be dropped.
    fn must_be_dropped(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            if !peer.proved && self.waits_for_members() {
                return peer.failed;
            }

            let silent = self.is_overdue(peer, peer.heard_ms, self.limits.replica_timeout_ms);
            let owes_flush = self.flushes.front().is_some_and(|flush| {
                let since_ms = flush.since_ms.max(peer.compared_ms);
                flush.seq > peer.durable && self.is_overdue(peer, since_ms, self.limits.flush_timeout_ms)
            });
            peer.failed || silent || owes_flush
        })
    }

    /// Whether a replica is to blame for an answer that it has owed since `since_ms`. It is only if a lease that was
    /// asked for meanwhile was granted, which shows that the network has worked. Without that proof, a primary would
    /// ask to drop all members when the network switch fails, and the request could take effect when the links are
    /// back.
    fn is_overdue(&self, peer: &Peer, since_ms: u64, timeout_ms: u64) -> bool {
        let since_ms = since_ms.max(peer.grace_until_ms);
        let renewed_ms = self.lease_until_ms.saturating_sub(self.limits.lease_ms);
        // The last answer may be a ping's interval older than the cut.
        let was_renewed = renewed_ms >= since_ms + timeout_ms.min(self.limits.replica_timeout_ms) / 2;
        self.now_ms >= since_ms + timeout_ms && (was_renewed || !self.rules.drop_when_renewed)
    }

    /// Handles a change of the volume's record.
    pub(super) fn handle_config(&mut self, volume: Volume) {
        if volume.epoch > self.config.epoch {
            return self.fence(format!("epoch {} has begun", volume.epoch));
        }
        if volume.epoch < self.config.epoch || volume.set_version < self.config.set_version {
            return;
        }
        if volume.active != Some(self.me) || !volume.in_sync.contains(&self.me) {
            return self.fence("this radiator is no longer the active one".into());
        }

        let before = std::mem::take(&mut self.config.in_sync);
        self.config = Volume { size_bytes: self.config.size_bytes, ..volume };
        self.set_changed(&before);
    }

    /// Handles the result of the proposal that is under way.
    pub(super) fn handle_proposal_result(&mut self, result: &ProposalResult) {
        let Some(proposed) = self.proposed.take() else { return };
        let done = match result {
            ProposalResult::Set(_) => true,
            ProposalResult::Refused => !self.rules.act_on_applied,
            ProposalResult::Unknown => {
                if proposed.join && !self.rules.unknown_counts_as_in {
                    self.maybe_in = None;
                }
                false
            }
        };

        if !done {
            self.propose_after_ms = self.now_ms + self.limits.propose_retry_delay_ms;
        } else if self.config.set_version == proposed.set_was {
            let before = self.config.in_sync.clone();
            if proposed.join {
                self.config.in_sync.insert(proposed.node);
            } else {
                self.config.in_sync.remove(&proposed.node);
            }
            if let ProposalResult::Set(version) = result {
                self.config.set_version = *version;
            }
            self.set_changed(&before);
        }
    }

    /// Updates the peers after the set has changed from `before`. An incomplete replica outside the set is told that
    /// its image is torn.
    fn set_changed(&mut self, before: &BTreeSet<NodeId>) {
        let version = self.config.set_version;
        self.maybe_in = self.maybe_in.filter(|(_, set_was)| version == *set_was);
        self.renew_peers();

        let mut torn = Vec::new();
        let members = &self.config.in_sync;
        for (node, peer) in &mut self.peers {
            let member = members.contains(node);
            peer.joining &= !member;
            if !member
                && before.contains(node)
                && let Some(stream) = &mut peer.stream
            {
                // A flush that it made durable as a member does not count for joining again.
                stream.settle = None;
            }
            if let (Some(session), Some(stream)) = (peer.session, peer.stream.as_mut())
                && !member
                && !stream.torn
                && !stream.is_complete()
            {
                stream.torn = true;
                torn.push((*node, session));
            }
        }

        for (node, session) in torn {
            self.send(node, session, Frame::Begin { torn: true });
        }
    }

    /// Proposes the next change, one at a time.
    pub(super) fn propose_set_change(&mut self) {
        self.await_ready_replicas();
        if let Some(proposed) = self.proposed {
            if self.now_ms < proposed.at_ms + self.limits.flush_timeout_ms {
                return;
            }
            self.handle_proposal_result(&ProposalResult::Unknown);
        }
        if self.now_ms < self.propose_after_ms {
            return;
        }

        let set_was = self.config.set_version;
        let lost = self.config.in_sync.iter().find(|node| **node != self.me && self.must_be_dropped(**node));
        let next = if let Some((node, _)) = self.maybe_in {
            Some((node, true))
        } else if let Some(node) = lost.copied().or_else(|| self.replica_with_later_writes()) {
            Some((node, false))
        } else {
            self.joined_replica().map(|node| (node, true))
        };
        if let Some((node, join)) = next {
            self.propose(Proposed { node, join, set_was, at_ms: self.now_ms });
        }
    }

    /// Makes flushes wait for each replica outside the set that lacks nothing more and was not slow, so that it has
    /// the last flush too when it joins.
    fn await_ready_replicas(&mut self) {
        let join_timeout_ms = self.limits.flush_timeout_ms / JOIN_TIMEOUT_DIVISOR;
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            let member = self.config.in_sync.contains(&node);
            let lost = self.must_be_dropped(node);
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            let was_joining = std::mem::take(&mut peer.joining);
            let Some(stream) = peer.stream.as_mut().filter(|stream| !member && stream.is_complete()) else {
                continue;
            };

            let settled = stream.settle.is_some_and(|settle| peer.durable >= settle);
            let late = settled && !was_joining && self.now_ms > stream.settle_ms + join_timeout_ms;
            if late || was_joining && lost {
                // Its next flush will show whether it is fast enough.
                stream.settle = None;
            } else {
                peer.joining = settled && !lost;
                if peer.joining {
                    stream.settle_ms = 0;
                }
            }
        }
    }

    /// A joining replica that has everything that was ever answered, and that marks every later write.
    fn joined_replica(&self) -> Option<NodeId> {
        let ready = self.peers.iter().find(|(_, peer)| {
            let settle = peer.stream.as_ref().and_then(|s| s.settle);
            peer.joining
                && peer.durable >= self.all_durable
                && settle.is_some_and(|settle| self.all_durable >= settle)
        });
        ready.map(|(node, _)| *node)
    }

    /// A replica outside the set that was refused because of its later writes, which is not recorded yet. While
    /// members are still waited for, one of them may have these writes too, and serve instead.
    fn replica_with_later_writes(&self) -> Option<NodeId> {
        if self.in_doubt() {
            return None;
        }
        let is_recorded =
            |node: &NodeId| self.config.passed_over.get(node).is_some_and(|other| other.is_later);
        let later =
            |(node, peer): &(&NodeId, &Peer)| peer.is_later && !self.is_member(**node) && !is_recorded(node);
        self.peers.iter().find(later).map(|(node, _)| *node)
    }

    fn propose(&mut self, proposed: Proposed) {
        let Proposed { node, join, set_was, .. } = proposed;
        let volume = self.volume.clone();
        let epoch = self.config.epoch;
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let command = if join {
            self.maybe_in = Some((node, set_was));
            Command::JoinSet { volume, epoch, set_was, node, id: peer.id }
        } else {
            // The later writes are recorded again only if the replica is refused again.
            let later = std::mem::take(&mut peer.is_later);
            let unheard = self.doubt_until_ms.is_some() && !peer.proved && !peer.failed;
            let passed_over_at = (later || unheard).then_some(self.base);
            Command::DropFromSet { volume, epoch, set_was, node, passed_over_at }
        };
        self.proposed = Some(proposed);
        self.out.push(PrimaryEffect::Propose(command));
    }
}
