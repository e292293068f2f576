//! Changing which members vote. The planner decides which ones; this module makes the changes safely, one after
//! another, and refuses exactly two voters.

use crate::leadership::stand_in::is_stand_in;
use crate::node::Node;
use crate::propose::{LEADER_RETRY_DELAY, ProposeError};
use crate::rpc::connection::RequestError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::{BasicNode, ChangeMembers};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_host::slowness::stretched;
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Outcome, Proposal};
use thermidor_model::{Problem, ProblemCode};
use tokio::time::{Instant, sleep, timeout_at};

/// A learner may become a voter when its log is at most this many entries behind the leader's.
const LAG_MAX: u64 = 64;
/// How long proposals wait while the next leader fetches the last entries of the log.
const LAST_ENTRIES_TIMEOUT: Duration = Duration::from_millis(300);
/// A new voter must have responded within this time, because two absent new voters would stop a home with one voter.
const SILENT_MAX_MS: u64 = 1000;

/// How long a voter has to take over the leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1000);

/// Why the voters were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes voters. This carries the leader, if it is known.
    #[error("this member is not the leader")]
    NotLeader(Option<NodeId>),
    /// With two voters the home stops when either is lost, which is worse than one voter.
    #[error("a home can't have exactly two voters: use one, or add a third machine as a witness")]
    Pair,
    #[error("the tie-breaker's stand-in votes only together with exactly two members")]
    StandIn,
    #[error("at least one member must vote")]
    Nobody,
    #[error("there is no member {0}")]
    NoMember(NodeId),
    /// The member did not respond, or its log was too far behind, until the deadline.
    #[error("member {0} can't vote yet: it is unreachable, or still receiving the home's log")]
    Behind(NodeId),
    /// The change was not confirmed before the deadline, but may still be made.
    #[error("the change was not confirmed in time")]
    Late,
    #[error("{0}")]
    Refused(Box<Problem>),
    /// The proposal failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("consensus refused the change: {0}")]
    Raft(String),
}

impl From<MembershipError> for RequestError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NotLeader(leader) => Self::NotLeader(leader),
            e => Self::Failed(e.to_string()),
        }
    }
}

impl Node {
    /// Makes exactly these members the voters; on the leader only. A member becomes a learner first, and a voter once
    /// its log is up to date. A member that loses its vote stays a learner. If the leader loses its vote, it steps
    /// down afterwards. One of three voters may be a stand-in.
    pub async fn set_voters(
        &self,
        voters: BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let (stand_ins, members): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            voters.iter().partition(|id| is_stand_in(**id));
        match voters.len() {
            0 => return Err(MembershipError::Nobody),
            2 => return Err(MembershipError::Pair),
            3 if stand_ins.len() == 1 => {}
            _ if !stand_ins.is_empty() => return Err(MembershipError::StandIn),
            _ => {}
        }

        let locked = timeout_at(deadline, self.membership_lock().lock()).await;
        let _membership_guard = locked.map_err(|_| MembershipError::Late)?;
        self.ensure_leader()?;
        let current_voters = self.finish_change(deadline).await?;
        if self.voters_are(&voters) {
            return Ok(());
        }

        for node in &members {
            if !self.state().borrow().members.contains_key(node) {
                return Err(MembershipError::NoMember(*node));
            }
            self.add_learner(*node, deadline).await?;
        }

        // With a stand-in each commit needs both members, so one whose disk hangs would stop the home.
        let lag = if stand_ins.is_empty() { LAG_MAX } else { 0 };
        // Only new voters must be reachable: taking the vote from one member must not wait for another that is away.
        for node in members.difference(&current_voters) {
            self.wait_caught_up(*node, lag, deadline).await?;
        }

        // A stand-in has no address. It is added with its vote, since a learner that is no member would be removed.
        let nodes: BTreeMap<NodeId, BasicNode> =
            stand_ins.iter().map(|id| (*id, BasicNode::new(""))).collect();
        let steps = vec![ChangeMembers::AddNodes(nodes), ChangeMembers::ReplaceAllVoters(voters.clone())];
        self.change(ChangeMembers::Batch(steps), deadline).await?;
        tracing::info!(?voters, "the voters have changed");
        Ok(())
    }

    /// Finishes a change of voters that was interrupted, and returns the voters. The caller holds the membership lock.
    ///
    /// Until then the home needs a majority of each set, while the planner sees only their union and may find nothing
    /// to change. A change that begins from a half-made one adds a further set, so there may be more than two.
    pub(crate) async fn finish_change(&self, deadline: Instant) -> Result<BTreeSet<NodeId>, MembershipError> {
        let stored = self.raft().metrics().borrow_watched().membership_config.clone();
        let sets = stored.membership().get_joint_config();
        let newest = sets.last().cloned().unwrap_or_default();
        if sets.len() > 1 {
            self.change(ChangeMembers::ReplaceAllVoters(newest.clone()), deadline).await?;
        }
        Ok(newest)
    }

    /// Whether this member's newest membership has several sets of voters, or is not known to be committed.
    pub fn is_changing_voters(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics.committed_membership_config != metrics.membership_config
            || metrics.membership_config.membership().get_joint_config().len() > 1
    }

    fn ensure_leader(&self) -> Result<(), MembershipError> {
        let leadership = self.leadership();
        let current = leadership.borrow();
        if current.is_me { Ok(()) } else { Err(MembershipError::NotLeader(current.leader)) }
    }

    fn voters_are(&self, voters: &BTreeSet<NodeId>) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.committed_membership_config.membership().get_joint_config();
        metrics.committed_membership_config == metrics.membership_config
            && configs.len() == 1
            && configs.first() == Some(voters)
    }

    /// Adds a member as a learner, unless it is in the group already.
    pub(crate) async fn add_learner(&self, node: NodeId, deadline: Instant) -> Result<(), MembershipError> {
        let is_in_group = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.nodes().any(|(id, _)| *id == node)
        };
        let address = self.state().borrow().members.get(&node).map(|m| m.address.to_string());
        if is_in_group {
            return Ok(());
        }

        let address = address.ok_or(MembershipError::NoMember(node))?;
        let nodes = [(node, BasicNode::new(address))].into();
        self.change(ChangeMembers::AddNodes(nodes), deadline).await
    }

    /// Makes one change of Raft's membership, and waits while another is in progress or no majority answers.
    pub(crate) async fn change(
        &self,
        change: ChangeMembers<NodeId, BasicNode>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if !self.has_begun() {
            return Err(MembershipError::NotLeader(None));
        }

        loop {
            let changing = self.raft().change_membership(change.clone(), true);
            match timeout_at(deadline, changing).await {
                Err(_) => return Err(MembershipError::Late),
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                )))) if Instant::now() + LEADER_RETRY_DELAY < deadline => sleep(LEADER_RETRY_DELAY).await,
                // This member still leads, but the answers of the voters are late. The change may be half made.
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))))
                    if to.reason == ForwardReason::LeaseExpired =>
                {
                    timeout_at(deadline, sleep(LEADER_RETRY_DELAY))
                        .await
                        .map_err(|_| MembershipError::Late)?;
                }
                Ok(Err(RaftError::APIError(
                    ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
                ))) => return Err(MembershipError::NotLeader(to.leader_id)),
                Ok(Err(e)) => return Err(MembershipError::Raft(e.to_string())),
            }
        }
    }

    /// Waits until a member answers and lacks at most `lag` entries.
    async fn wait_caught_up(&self, node: NodeId, lag: u64, deadline: Instant) -> Result<(), MembershipError> {
        if node == self.id() {
            return Ok(());
        }

        let mut metrics = self.raft().metrics();
        let caught_up = async {
            loop {
                let is_reachable = self.silent_ms().get(&node).is_some_and(|silent| *silent <= SILENT_MAX_MS);
                let last = metrics.borrow_watched().last_log_index.unwrap_or(0);
                let is_caught_up =
                    is_reachable && self.matched_index(node).is_some_and(|index| index + lag >= last);
                if is_caught_up || metrics.changed().await.is_err() {
                    return is_caught_up;
                }
            }
        };
        match timeout_at(deadline, caught_up).await {
            Ok(true) => Ok(()),
            _ => Err(MembershipError::Behind(node)),
        }
    }

    /// Returns the voter to which a leader that has to stop offers the leadership. Returns `None` unless this member
    /// leads and another voter responds.
    pub fn best_heir(&self) -> Option<NodeId> {
        let leadership = self.leadership().borrow().clone();
        if !leadership.is_me {
            return None;
        }

        let voters = self.silent_ms().into_iter().filter(|(id, _)| leadership.voters.contains(id));
        let candidates =
            voters.map(|(id, silent_ms)| HeirCandidate { id, log_index: self.matched_index(id), silent_ms });
        let silent_max_ms = self.state().borrow().timing.election_max_ms;
        best_candidate(candidates, silent_max_ms)
    }

    /// Transfers leadership to a voter and waits until it leads. Proposals in progress are finished first, and new ones
    /// wait, so that none ends with an unknown outcome.
    pub async fn transfer_leader(&self, to: NodeId, deadline: Instant) -> Result<(), MembershipError> {
        self.ensure_leader()?;
        if to == self.id() {
            return Ok(());
        }
        if is_stand_in(to) || !self.leadership().borrow().voters.contains(&to) {
            return Err(MembershipError::NoMember(to));
        }

        let locked = timeout_at(deadline, self.membership_lock().lock()).await;
        let _membership_guard = locked.map_err(|_| MembershipError::Late)?;
        self.wait_caught_up(to, LAG_MAX, deadline).await?;
        let proposals_locked = timeout_at(deadline, self.proposal_lock().write()).await;
        let _proposal_guard = proposals_locked.map_err(|_| MembershipError::Late)?;

        // Nobody votes for an heir that lacks an entry. Proposals wait meanwhile, so a slow heir is given up.
        self.wait_caught_up(to, 0, deadline.min(Instant::now() + stretched(LAST_ENTRIES_TIMEOUT))).await?;
        self.ensure_leader()?;
        let triggered = self.raft().trigger().transfer_leader(to).await;
        triggered.map_err(|e| MembershipError::Raft(e.to_string()))?;

        // From here on openraft's leader sends nothing: if the request is lost, the voters elect a leader.
        let term = self.leadership().borrow().term;
        let mut leadership = self.leadership();
        let next = leadership.wait_for(|current| current.term > term && current.leader.is_some());
        match timeout_at(deadline.min(Instant::now() + stretched(TRANSFER_TIMEOUT)), next).await {
            Ok(Ok(current)) if current.leader == Some(to) => Ok(()),
            Ok(Ok(current)) => Err(MembershipError::NotLeader(current.leader)),
            _ => Err(MembershipError::Late),
        }
    }

    /// Removes a member permanently; on the leader only. `voters` are the ones that vote afterwards. A removal that the
    /// model refuses is refused before the voters change.
    pub async fn leave(
        &self,
        node: NodeId,
        voters: BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if voters.contains(&node) {
            let name = self.state().borrow().name_of(node);
            let text =
                format!("{name} can't leave, because no other radiator that answers can take its vote");
            let problem = Problem::new(ProblemCode::Refused, text).advise(": ", "see `thermidor status`");
            return Err(MembershipError::Refused(Box::new(problem)));
        }

        let mut rehearsal = self.state().borrow().as_ref().clone();
        let proposal = Proposal { at_ms: 0, command: Command::Leave { node } };
        if let Outcome::Refused(refusal) = rehearsal.apply(&proposal) {
            return Err(MembershipError::Refused(Box::new(refusal.problem())));
        }

        self.set_voters(voters, deadline).await?;
        let command = Command::Leave { node };
        // A witness removes others only as the leader. If it has just lost its vote, the next leader has to be asked.
        let outcome = if self.identity().own.role == Role::Witness && node != self.id() {
            self.propose_as_leader(command, deadline).await
        } else {
            self.propose_once(command, deadline).await
        };
        match outcome? {
            Outcome::Refused(refusal) => Err(MembershipError::Refused(Box::new(refusal.problem()))),
            _ => Ok(()),
        }
    }
}

/// Another voter, as the leader knows it.
struct HeirCandidate {
    id: NodeId,
    /// The index of the last entry that the voter has.
    log_index: Option<u64>,
    silent_ms: u64,
}

/// Returns the best of the voters that respond. Nobody votes for an heir that lacks an entry, so the length of the log
/// counts before the time of the last response.
fn best_candidate(voters: impl Iterator<Item = HeirCandidate>, silent_max_ms: u64) -> Option<NodeId> {
    let answering = voters.filter(|voter| voter.silent_ms < silent_max_ms);
    answering.max_by_key(|voter| (voter.log_index, Reverse(voter.silent_ms))).map(|voter| voter.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heir(voters: [(u64, u64); 2]) -> Option<NodeId> {
        let candidate = |(id, (index, silent_ms))| HeirCandidate { id, log_index: Some(index), silent_ms };
        best_candidate((2..).zip(voters).map(candidate), 500)
    }

    #[test]
    fn the_heir_answers_and_has_most_of_the_log() {
        assert_eq!(heir([(9, 1), (10, 90)]), Some(3));
        assert_eq!(heir([(10, 1), (10, 90)]), Some(2));
        assert_eq!(heir([(9, 1), (10, 500)]), Some(2));
        assert_eq!(heir([(9, 500), (10, 500)]), None);
    }
}
