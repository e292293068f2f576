//! Which member leads, as this member knows it.

pub(crate) mod awaited_members;
mod blackouts;
pub(crate) mod check_quorum;
pub(crate) mod heartbeats;
pub(crate) mod last_append;
pub(crate) mod linearizable;
pub(crate) mod only_voter;
pub(crate) mod partner_log;
pub(crate) mod previous_leaders;
pub(crate) mod rolled_back_disk;
pub(crate) mod split_home;
pub(crate) mod stand_in;
pub(crate) mod tie;

use crate::leadership::last_append::{LastAppend, LeaderTerm};
use crate::leadership::stand_in::{StandIn, is_stand_in};
use crate::type_config::{C, Raft, elapsed};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use thermidor_host::clock::boottime_ns;
use thermidor_model::NodeId;
use thermidor_model::lease::Blackouts;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Which member leads, as this member knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// This member leads, and a quorum has acknowledged it at least once. Another may have been elected meanwhile: only
    /// `Node::read_index` proves that this one still leads.
    pub is_me: bool,
    /// When `is_me` became true, in ns of CLOCK_BOOTTIME. It is 0 while this member does not lead.
    pub since_boottime_ns: u64,
    /// This leadership began with an election in which no voter had received anything from a leader for
    /// `election_max_ms`. False after a transfer. Also false for a home's only voter, which may have granted a lease
    /// just before its restart, and with a stand-in, which votes at once for a winner that has just led.
    pub by_election: bool,
    /// Raft's term: raised with every election.
    pub term: u64,
    /// The voters, including the tie-breaker's stand-in. During a change these are the voters of all sets.
    pub voters: BTreeSet<NodeId>,
    /// Why this member's Raft has stopped, if it has (a full or broken disk). It runs again only after a restart.
    pub failed: Option<String>,
}

impl Leadership {
    /// Whether this member leads, and no other votes.
    pub fn is_only_voter(&self) -> bool {
        self.is_me && self.voters.len() == 1 && self.voters.first() == self.leader.as_ref()
    }
}

/// A leadership that begins this soon after another leader asked this member to take over came by transfer.
const TRANSFER_WINDOW_NS: u64 = 5_000_000_000;

/// Derives the leadership from openraft's metrics and the leadership before.
fn derive_leadership(
    metrics: &RaftMetrics<C>,
    before: &Leadership,
    transfer_requested_ns: u64,
) -> Leadership {
    let voters: BTreeSet<NodeId> = metrics.membership_config.voter_ids().collect();
    let is_alone = voters.len() == 1 && voters.contains(&metrics.id);
    let is_me = metrics.state == ServerState::Leader
        && (is_alone || metrics.last_quorum_acked.is_some())
        && !voters.is_empty();

    let is_same_leadership = before.is_me && before.term == metrics.current_term;
    let since_boottime_ns = if !is_me {
        0
    } else if is_same_leadership {
        before.since_boottime_ns
    } else {
        boottime_ns()
    };

    let is_armed = voters.iter().copied().any(is_stand_in);
    let by_election = if is_same_leadership {
        before.by_election
    } else {
        is_me
            && !is_alone
            && !is_armed
            && boottime_ns().saturating_sub(transfer_requested_ns) > TRANSFER_WINDOW_NS
    };

    let failed = metrics.running_state.as_ref().err().map(ToString::to_string);
    let leader = if failed.is_none() { metrics.current_leader } else { None };
    let is_me = is_me && failed.is_none();
    Leadership { leader, is_me, since_boottime_ns, by_election, term: metrics.current_term, voters, failed }
}

/// Returns when this member last worked as leader, as far as the metrics show that, in ns of CLOCK_BOOTTIME.
fn led_at_ns(metrics: &RaftMetrics<C>, before: &Leadership, now: &Leadership) -> Option<u64> {
    if !now.is_me {
        return None;
    }
    if now.since_boottime_ns != before.since_boottime_ns {
        return Some(now.since_boottime_ns);
    }

    // An only voter acknowledges itself, also without a link.
    if now.is_only_voter() {
        return None;
    }
    let ago_ns = u64::try_from(elapsed(&metrics.last_quorum_acked?).as_nanos()).unwrap_or(u64::MAX);
    Some(boottime_ns().saturating_sub(ago_ns))
}

/// Publishes changes of leadership for as long as the member runs.
pub(crate) fn follow(
    raft: &Raft,
    transfer_requested_ns: Arc<AtomicU64>,
    last_append: Arc<LastAppend>,
    blackouts: Arc<Mutex<Blackouts>>,
    stand_in: StandIn,
    stop: CancellationToken,
) -> watch::Receiver<Leadership> {
    let mut metrics = raft.metrics();
    let first = derive_leadership(
        &metrics.borrow_watched(),
        &Leadership::default(),
        transfer_requested_ns.load(Relaxed),
    );
    let (sender, receiver) = watch::channel(first);
    let me = metrics.borrow_watched().id;

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        while metrics.changed().await.is_ok() {
            let before = sender.borrow().clone();
            let now =
                derive_leadership(&metrics.borrow_watched(), &before, transfer_requested_ns.load(Relaxed));
            let led_ns = led_at_ns(&metrics.borrow_watched(), &before, &now);
            if let Some(at_ns) = led_ns {
                if now.voters.iter().any(|voter| stand_in.is_played(*voter)) {
                    blackouts.lock().record_leading_with_stand_in(now.since_boottime_ns, at_ns);
                } else {
                    blackouts.lock().record_leading(now.since_boottime_ns, at_ns, now.is_only_voter());
                }
            }

            // This member took part in its own rounds. That is recorded before any caller sees that it no longer leads.
            if before.is_me && !(now.is_me && now.term == before.term) {
                last_append.record(LeaderTerm { term: before.term, leader: me }, boottime_ns());
            }

            sender.send_if_modified(|before| {
                let changed = *before != now;
                *before = now;
                changed
            });
        }
    }));
    receiver
}
