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
const ASK_MAX: Duration = Duration::from_millis(150);
/// Pause before a voter that could not answer yet is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// A voter's answer to a new leader. Times are by the voter's clock, ns.
#[derive(Serialize, Deserialize)]
struct LastContact {
    now_ns: u64,
    /// When it last accepted a message from an earlier leader.
    accepted_ns: u64,
    outages: Vec<Outage>,
}

impl Node {
    /// On the leader: a time, CLOCK_BOOTTIME in ns. Every guard that has a lease from an earlier leader requested it
    /// before this time. `None`: not known yet, or impossible to know (a home with one voter).
    pub fn earlier_leaders_silent_since_ns(&self, leadership: &Leadership) -> Option<u64> {
        let known = *self.0.quiet.lock();
        let same = leadership.is_me && known.since_ns == leadership.since_boottime_ns;
        same.then_some(known.quiet_ns)
    }

    /// Records a message from the leader of this vote.
    pub(crate) fn note_append(&self, vote: &openraft::alias::VoteOf<C>) {
        let leader_term = LeaderTerm::of(vote);
        // Messages from an earlier leader are refused, since a member's vote only grows.
        if leader_term >= self.leader_term() {
            self.0.taken.note(leader_term, boottime_ns());
            self.0.blackouts.lock().followed(boottime_ns());
        }
    }

    /// The leadership that this member has accepted, as stored on its disk.
    fn leader_term(&self) -> LeaderTerm {
        LeaderTerm::of(&self.raft().metrics().borrow_watched().vote)
    }

    /// Answers a new leader's request with a [`LastContact`].
    pub(crate) fn answer_last_contact(&self, body: &[u8]) -> Result<Bytes, RequestError> {
        let asked: LeaderTerm = decode(body)?;
        if self.leader_term() < asked || self.leadership().borrow().is_me {
            return Err(RequestError::Failed("this member does not follow the new leader yet".into()));
        }
        encode(&self.last_contact(asked))
    }

    fn last_contact(&self, new_leader: LeaderTerm) -> LastContact {
        let now_ns = boottime_ns();
        let outages = self.0.blackouts.lock().recent_outages(now_ns);
        LastContact { now_ns, accepted_ns: self.0.taken.last_before(new_leader), outages }
    }
}

/// Asks the other voters at the start of each leadership, for as long as the member runs.
pub(crate) async fn follow(node: Node) {
    let mut leadership = node.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        if now.is_me && now.voters.len() > 1 && node.earlier_leaders_silent_since_ns(&now).is_none() {
            tokio::select! {
                () = ask_voters(&node, &now) => {}
                _ = leadership.changed() => continue,
            }
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

async fn ask_voters(node: &Node, leadership: &Leadership) {
    let leader_term = LeaderTerm { term: leadership.term, leader: node.id() };
    let others = leadership.voters.iter().filter(|id| **id != node.id());
    let mut asking: FuturesUnordered<_> = others.map(|id| ask(node, *id, leader_term)).collect();
    let mut answered = BTreeMap::from([(node.id(), node.0.taken.last_before(leader_term))]);
    let mut outages: Vec<Vec<Outage>> = Vec::new();
    while !majority(node, &answered) {
        let Some((id, theirs)) = asking.next().await else { return };
        let now_ns = boottime_ns();
        // The latest time, on this member's clock, that the answer can mean.
        answered.insert(id, moment_ago(now_ns, theirs.now_ns.saturating_sub(theirs.accepted_ns)));
        outages.push(theirs.outages.iter().map(|it| it.by_own_clock(theirs.now_ns, now_ns)).collect());
    }
    node.0.blackouts.lock().inherit(leadership.since_boottime_ns, outages);

    let quiet_ns = answered.values().copied().max().unwrap_or(leadership.since_boottime_ns);
    let quiet = PreviousLeaders { since_ns: leadership.since_boottime_ns, quiet_ns };
    *node.0.quiet.lock() = quiet;
    let ms = leadership.since_boottime_ns.saturating_sub(quiet_ns) / 1_000_000;
    tracing::info!(ms, "earlier leaders sent nothing for this long before this leadership began");
}

/// Whether a majority has answered; during a change of voters, a majority of the old and of the new ones.
fn majority(node: &Node, answered: &BTreeMap<NodeId, u64>) -> bool {
    let metrics = node.raft().metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().get_joint_config().iter().all(|group| {
        let there = group.iter().filter(|id| answered.contains_key(id)).count();
        there * 2 > group.len()
    })
}

/// Asks a voter until it answers.
async fn ask(node: &Node, id: NodeId, leader_term: LeaderTerm) -> (NodeId, LastContact) {
    if is_stand_in(id) {
        // It has followed no leader but its player.
        node.0.stand_in.played(id).await;
        return (id, node.last_contact(leader_term));
    }
    loop {
        if let Ok(answer) = ask_once(node, id, leader_term).await {
            return (id, answer);
        }
        sleep(ASK_AGAIN).await;
    }
}

async fn ask_once(node: &Node, id: NodeId, leader_term: LeaderTerm) -> Result<LastContact, RequestError> {
    let body = encode(&leader_term)?;
    let until = Instant::now() + ASK_MAX;
    let answer = node.pool().call_hedged(id, Lane::Beat, "raft/quiet", body, until).await?;
    decode(&answer)
}
