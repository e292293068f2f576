//! Finds out since when no earlier leader can have proven its leadership. With this a new leader waits no longer than
//! necessary for the leases that earlier leaders granted.
//!
//! An earlier leader granted a lease only after a quorum round that began after the guard's request. Any majority that
//! the new leader asks contains a member of that round. So the guard's request came before the last message that this
//! member accepted from an earlier leader. Only answers from members that know the new leader (or a later one) count,
//! since these accept nothing from earlier leaders.
//!
//! The same answers tell the new leader whether a blackout came before it.

use crate::leadership::Leadership;
use crate::leadership::last_append::{LeaderTerm, PreviousLeaders};
use crate::leadership::stand_in::is_stand_in;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use crate::type_config::C;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_model::NodeId;
use thermidor_model::lease::{Outage, moment_ago};
use tokio::time::{Instant, sleep};

/// How long one voter has to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(150);
/// The delay before a voter that could not respond yet is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A voter's response to a new leader. Times are in nanoseconds of the voter's clock.
#[derive(Serialize, Deserialize)]
struct LastContact {
    now_ns: u64,
    /// When the voter last accepted a message from an earlier leader.
    accepted_ns: u64,
    outages: Vec<Outage>,
}

impl Node {
    /// Returns a time before which every guard that has a lease from an earlier leader requested it, in ns of
    /// CLOCK_BOOTTIME. Returns `None` unless this member leads and knows that time; a home's only voter can't know it.
    pub fn earlier_leaders_silent_since_ns(&self, leadership: &Leadership) -> Option<u64> {
        let known = *self.0.previous_leaders.lock();
        let is_current = leadership.is_me && known.since_ns == leadership.since_boottime_ns;
        is_current.then_some(known.quiet_ns)
    }

    /// Records a message from the leader of this vote.
    pub(crate) fn record_append(&self, vote: &openraft::alias::VoteOf<C>) {
        let leader_term = LeaderTerm::of(vote);
        // Messages from an earlier leader are refused, since a member's vote only grows.
        if leader_term >= self.leader_term() {
            self.0.last_append.record(leader_term, boottime_ns());
            self.0.blackouts.lock().record_following(boottime_ns());
        }
    }

    /// The leadership that this member has accepted, as stored on its disk.
    fn leader_term(&self) -> LeaderTerm {
        LeaderTerm::of(&self.raft().metrics().borrow_watched().vote)
    }

    /// Answers a new leader's request with a [`LastContact`].
    pub(crate) fn handle_last_contact(&self, body: &[u8]) -> Result<Bytes, RequestError> {
        let new_leader: LeaderTerm = decode(body)?;
        if self.leader_term() < new_leader || self.leadership().borrow().is_me {
            return Err(RequestError::Failed("this member does not follow the new leader yet".into()));
        }
        encode(&self.last_contact(new_leader))
    }

    fn last_contact(&self, new_leader: LeaderTerm) -> LastContact {
        let now_ns = boottime_ns();
        let outages = self.0.blackouts.lock().recent_outages(now_ns);
        LastContact { now_ns, accepted_ns: self.0.last_append.last_before(new_leader), outages }
    }
}

/// Asks the other voters at the start of each leadership, for as long as the member runs.
pub(crate) async fn follow(node: Node) {
    let mut leadership = node.leadership();
    loop {
        let current = leadership.borrow_and_update().clone();
        if current.is_me
            && current.voters.len() > 1
            && node.earlier_leaders_silent_since_ns(&current).is_none()
        {
            tokio::select! {
                () = query_voters(&node, &current) => {}
                _ = leadership.changed() => continue,
            }
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

async fn query_voters(node: &Node, leadership: &Leadership) {
    let leader_term = LeaderTerm { term: leadership.term, leader: node.id() };
    let others = leadership.voters.iter().filter(|id| **id != node.id());
    let mut queries: FuturesUnordered<_> = others.map(|id| query_voter(node, *id, leader_term)).collect();

    let mut contact_ns = BTreeMap::from([(node.id(), node.0.last_append.last_before(leader_term))]);
    let mut outages: Vec<Vec<Outage>> = Vec::new();
    while !has_majority(node, &contact_ns) {
        let Some((id, contact)) = queries.next().await else { return };
        let now_ns = boottime_ns();
        // This is the latest time on this member's clock that the response can mean.
        contact_ns.insert(id, moment_ago(now_ns, contact.now_ns.saturating_sub(contact.accepted_ns)));
        outages
            .push(contact.outages.iter().map(|outage| outage.by_own_clock(contact.now_ns, now_ns)).collect());
    }
    node.0.blackouts.lock().inherit(leadership.since_boottime_ns, outages);

    let quiet_ns = contact_ns.values().copied().max().unwrap_or(leadership.since_boottime_ns);
    let previous_leaders = PreviousLeaders { since_ns: leadership.since_boottime_ns, quiet_ns };
    *node.0.previous_leaders.lock() = previous_leaders;
    let ms = leadership.since_boottime_ns.saturating_sub(quiet_ns) / 1_000_000;
    tracing::info!(ms, "earlier leaders sent nothing for this long before this leadership began");
}

/// Whether a majority has answered; during a change of voters, a majority of the old and of the new ones.
fn has_majority(node: &Node, contact_ns: &BTreeMap<NodeId, u64>) -> bool {
    let metrics = node.raft().metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().get_joint_config().iter().all(|group| {
        let responded = group.iter().filter(|id| contact_ns.contains_key(id)).count();
        responded * 2 > group.len()
    })
}

/// Asks a voter until it answers.
async fn query_voter(node: &Node, id: NodeId, leader_term: LeaderTerm) -> (NodeId, LastContact) {
    if is_stand_in(id) {
        // A stand-in has followed no leader but its player.
        node.0.stand_in.played(id).await;
        return (id, node.last_contact(leader_term));
    }
    loop {
        if let Ok(response) = query_once(node, id, leader_term).await {
            return (id, response);
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn query_once(node: &Node, id: NodeId, leader_term: LeaderTerm) -> Result<LastContact, RequestError> {
    let body = encode(&leader_term)?;
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let response = node.pool().call_hedged(id, Lane::Beat, "raft/quiet", body, deadline).await?;
    decode(&response)
}
