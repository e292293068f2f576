//! A running member: what its parts share, and what the daemon asks it.

mod compaction;
pub(crate) mod start;
pub(crate) mod state_watch;
mod thread;

use crate::codec;
use crate::identity::Identity;
use crate::leadership::Leadership;
use crate::leadership::awaited_members::AwaitedMembers;
use crate::leadership::last_append::{LastAppend, PreviousLeaders};
use crate::leadership::linearizable::{ReadIndexRounds, prove_by_heartbeat};
use crate::leadership::partner_log::PartnerLog;
use crate::leadership::stand_in::{StandIn, is_stand_in};
use crate::membership::join_code::OpenCode;
use crate::membership::machine_address;
use crate::rpc::connection::RequestError;
use crate::rpc::connection_pool::ConnectionPool;
use crate::rpc::member_calls::CallError;
use crate::rpc::snapshot_transfer::IncomingSnapshots;
use crate::storage::disk_reserve::Reserve;
use crate::storage::log_store::LogStore;
use crate::storage::state_machine::StateMachine;
use crate::type_config::{Raft, elapsed};
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::{Mutex, RwLock};
use state_watch::StateWatch;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use thermidor_model::Problem;
use thermidor_model::lease::Blackouts;
use thermidor_model::{NodeId, State};
use thread::ConsensusThread;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Handles a request of another member: takes the member's number and the request, and returns a response or a problem.
/// The handlers for `lease` and `report` run on the thread of consensus, and must not block.
pub type Handler = Arc<
    dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Result<Bytes, Box<thermidor_model::Problem>>> + Send + Sync,
>;

/// Whether this member still belongs to its home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStatus {
    /// The generation of this member's certificate.
    pub generation: u64,
    /// The highest generation that another member has shown. If it is higher than ours, this member must stop all
    /// services and rejoin.
    pub seen_generation: u64,
    /// This member has left the home or was removed: it must stop all services.
    pub expelled: bool,
}

impl MemberStatus {
    /// Why this member does not belong to its home any more.
    pub fn refusal(&self) -> Option<Refusal> {
        if self.expelled {
            Some(Refusal::Left)
        } else if self.seen_generation > self.generation {
            Some(Refusal::Outdated)
        } else {
            None
        }
    }
}

/// Why the home refuses a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("it has left the home, or was removed from it")]
    Left,
    #[error("the home was rescued or recovered without it")]
    Outdated,
    /// The member's certificate is not accepted, because the home's keys were replaced without it.
    #[error(
        "the others do not accept its identity, as after `thermidor leave NAME --stolen`; `thermidor radiator ls` on \
         one of them shows whether it is still a member"
    )]
    Unknown,
}

pub(crate) struct Inner {
    id: NodeId,
    identity: RwLock<Arc<Identity>>,
    /// Allows one change of this member's keys at a time.
    pub(crate) key_rotation_lock: tokio::sync::Mutex<()>,
    pub(crate) data: PathBuf,

    /// The address at which other members reach this one.
    pub(crate) address: watch::Sender<SocketAddr>,
    pub(crate) raft: Raft,
    pub(crate) pool: Arc<ConnectionPool>,
    pub(crate) handlers: BTreeMap<&'static str, Handler>,
    pub(crate) incoming_snapshots: Mutex<IncomingSnapshots>,

    /// The code for the last join token that was created here.
    pub(crate) join_code: Mutex<Option<OpenCode>>,
    /// When the invitations that were created here end, by the hashes of their secrets, in ns of CLOCK_BOOTTIME.
    pub(crate) invitation_ends_ns: Mutex<BTreeMap<String, u64>>,

    /// Members that have shown their certificate to this one since its start.
    pub(crate) contacted: Mutex<BTreeSet<NodeId>>,
    /// When machines of an earlier generation last connected, unless they have joined again since.
    pub(crate) outdated_callers: Mutex<BTreeMap<IpAddr, Instant>>,

    /// This member grants no vote before this time: see [`Node::start`].
    pub(crate) votes_from: Instant,
    /// When a leader last asked this member to take over, in ns of CLOCK_BOOTTIME, or 0 if none ever did.
    pub(crate) transfer_requested_ns: Arc<AtomicU64>,
    /// When this member last accepted a message from a leader.
    pub(crate) last_append: Arc<LastAppend>,
    pub(crate) blackouts: Arc<Mutex<Blackouts>>,
    /// Since when no earlier leader was active, once this leader has found out.
    pub(crate) previous_leaders: Mutex<PreviousLeaders>,

    state: watch::Receiver<Arc<State>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) member_status: watch::Sender<MemberStatus>,
    /// The warning about a disk that was rolled back, for as long as it applies.
    pub(crate) rollback_warning: watch::Sender<Option<Problem>>,
    /// See [`crate::leadership::split_home`].
    pub(crate) has_split: AtomicBool,
    /// The highest index that another member had committed when this one started.
    pub(crate) committed_elsewhere: watch::Sender<u64>,

    pub(crate) machine: StateMachine,
    /// False during a trial of this version.
    pub(crate) has_begun: watch::Sender<bool>,
    /// Whether the daemon lets the trial end.
    pub(crate) is_ready: AtomicBool,
    /// The members that run an older version of this program. Only the leader knows them.
    pub(crate) older_members: watch::Sender<BTreeSet<NodeId>>,

    pub(crate) awaited_members: AwaitedMembers,
    pub(crate) stand_in: StandIn,
    pub(crate) partner_log: Mutex<PartnerLog>,

    read_index_rounds: ReadIndexRounds,
    membership_lock: tokio::sync::Mutex<()>,
    /// Proposals in progress hold it shared; a transfer of leadership takes it exclusively.
    proposal_lock: tokio::sync::RwLock<()>,

    pub(crate) log: LogStore,
    reserve: Reserve,
    thread: ConsensusThread,
    stop: CancellationToken,
}

/// A running member. Clones share it.
#[derive(Clone)]
pub struct Node(pub(crate) Arc<Inner>);

impl Node {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.0.stop.clone().run_until_cancelled_owned(task));
    }

    /// Spawns a task that changes the home, and so must wait for the end of a trial.
    pub(crate) fn spawn_when_begun(&self, task: impl Future<Output = ()> + Send + 'static) {
        let node = self.clone();
        self.spawn(async move {
            node.wait_until_begun().await;
            task.await;
        });
    }

    /// Spawns a task that may block or compute for long, and so must stay off the thread of consensus. Its result is
    /// `None` if the member stops first.
    pub(crate) fn spawn_on_daemon<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        self.0.thread.aside.spawn(self.0.stop.clone().run_until_cancelled_owned(task))
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    pub(crate) fn pool(&self) -> &ConnectionPool {
        &self.0.pool
    }

    pub(crate) fn membership_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.0.membership_lock
    }

    pub(crate) fn proposal_lock(&self) -> &tokio::sync::RwLock<()> {
        &self.0.proposal_lock
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.stop.is_cancelled()
    }

    /// The members that are not sent the log yet.
    pub(crate) fn awaited_members(&self) -> &AwaitedMembers {
        &self.0.awaited_members
    }

    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// This member's identity: TLS, home key, authority. It is replaced when the home's keys are.
    pub fn identity(&self) -> Arc<Identity> {
        self.0.identity.read().clone()
    }

    /// Replaces this member's keys.
    pub(crate) fn rekey(&self, identity: Identity) {
        let mut current = self.0.identity.write();
        *current = Arc::new(identity.with_credentials_of(&current));
    }

    /// The address at which other members reach this one. It changes when the machine gets another one.
    pub fn address(&self) -> SocketAddr {
        *self.0.address.borrow()
    }

    /// Tries to reach another member at this address too, for a network that passes no announcements on.
    pub fn try_address(&self, member: NodeId, address: SocketAddr) {
        self.pool().addresses.add_candidates(member, vec![address]);
    }

    /// A warning for as long as this machine has no address at which other members could reach it.
    pub fn missing_address_warning(&self) -> Option<String> {
        machine_address::missing_address_warning(self.address().ip())
    }

    /// A warning for as long as this member may not lead because its disk was rolled back to an older state.
    pub fn rolled_back_disk_warning(&self) -> Option<Problem> {
        self.0.rollback_warning.borrow().clone()
    }

    /// The machines that a rescue or a recovery has left out, and that have connected within this time.
    pub fn outdated_callers(&self, within: Duration) -> BTreeSet<IpAddr> {
        let mut callers = self.0.outdated_callers.lock();
        callers.retain(|_, at| at.elapsed() < within);
        callers.keys().copied().collect()
    }

    /// The applied state; the receiver is notified of changes.
    pub fn state(&self) -> StateWatch {
        self.0.state.clone().into()
    }

    /// Which member leads; the receiver is notified of changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Whether this member still belongs to its home; the receiver is notified of changes.
    pub fn member_status(&self) -> watch::Receiver<MemberStatus> {
        self.0.member_status.subscribe()
    }

    /// Why other members refuse this one, if one of them did. That may be a member which knows less than the home does,
    /// so it counts only while no leader answers.
    pub fn refusal(&self) -> Option<Refusal> {
        // What the pool has just learnt from a response is not published in the status yet.
        let seen_generation = *self.pool().generation().borrow();
        let is_expelled = *self.pool().expelled().borrow();
        let status = *self.0.member_status.borrow();
        let now = MemberStatus { seen_generation, expelled: is_expelled || status.expelled, ..status };
        now.refusal().or_else(|| self.pool().was_refused_lately().then_some(Refusal::Unknown))
    }

    /// Proves that this member leads *now*, by a quorum round that begins after the call. Concurrent callers share
    /// rounds. Returns the index of the last log entry that the home had agreed on by then.
    pub async fn read_index(&self) -> Result<u64, CallError> {
        self.0.read_index_rounds.read_index().await
    }

    /// Like [`Self::read_index`], without the index, for a caller that can wait for the next heartbeat. That saves the
    /// round.
    pub async fn read_index_by_heartbeat(&self) -> Result<(), CallError> {
        let wait = Duration::from_millis(self.identity().own.timing.heartbeat_ms * 2);
        let is_alone = self.0.leadership.borrow().voters.len() == 1;
        if !is_alone && prove_by_heartbeat(self.raft(), wait).await {
            return Ok(());
        }
        self.read_index().await.map(drop)
    }

    /// Returns the index of the last log entry that a member is known to have. Only the leader knows it.
    pub(crate) fn matched_index(&self, member: NodeId) -> Option<u64> {
        let metrics = self.raft().metrics();
        let matched = metrics.borrow_watched().replication.as_ref()?.get(&member).copied().flatten();
        matched.map(|entry| entry.index())
    }

    /// Returns the milliseconds since each other member last acknowledged this leader. A member that has not done so
    /// since this leadership began is missing.
    pub fn silent_ms(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let acknowledgements = metrics.heartbeat.iter().flatten();
        acknowledgements
            .filter(|(id, _)| **id != self.id() && !is_stand_in(**id))
            .filter_map(|(id, at)| at.map(|at| (*id, elapsed_ms(&at))))
            .collect()
    }

    /// The voting members that this one has no connection to. Without a leader it tries to reach all of them.
    pub fn unreachable_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.0.leadership.borrow().voters.clone();
        let members = voters.into_iter().filter(|id| !is_stand_in(*id));
        members.filter(|id| *id != self.id() && !self.pool().is_connected_to(*id)).collect()
    }

    /// Returns the milliseconds since a quorum last acknowledged this leader.
    pub fn quorum_silent_ms(&self) -> Option<u64> {
        let metrics = self.raft().metrics();
        let at = metrics.borrow_watched().last_quorum_acked?;
        Some(elapsed_ms(&at))
    }

    /// The disk space reserved for the log.
    pub fn reserve(&self) -> &Reserve {
        &self.0.reserve
    }

    /// How often the log was written since the start. An idle home writes nothing.
    pub fn log_commits(&self) -> u64 {
        self.0.log.commits()
    }

    /// Returns when the thread of consensus has run a task, or has ended: never while it hangs.
    pub async fn consensus_turn(&self) {
        self.0.thread.turn().await;
    }

    /// Stops this member at once, like a crash: leadership is not transferred. Returns when the data folder can be
    /// opened again.
    pub async fn shutdown(&self) {
        self.0.stop.cancel();
        self.pool().close();
        if let Err(e) = self.raft().shutdown().await {
            tracing::warn!(error = %e, "consensus did not shut down cleanly");
        }

        let log = self.0.log.clone();
        if let Err(e) = tokio::task::spawn_blocking(move || log.close()).await {
            tracing::warn!(error = %e, "can't close the home's log");
        }
        self.0.thread.end().await;
    }
}

fn elapsed_ms(at: &openraft::alias::SerdeInstantOf<crate::type_config::C>) -> u64 {
    u64::try_from(elapsed(at).as_millis()).unwrap_or(u64::MAX)
}

/// Decodes a request or a response.
pub(crate) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, RequestError> {
    codec::decode(bytes).map_err(|e| RequestError::Failed(e.to_string()))
}

/// Encodes a request or a response.
pub(crate) fn encode<T: serde::Serialize>(value: &T) -> Result<Bytes, RequestError> {
    codec::encode(value).map(Bytes::from).map_err(|e| RequestError::Failed(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_refused_after_it_left_or_after_a_rescue_without_it() {
        let status =
            |seen_generation, expelled| MemberStatus { generation: 2, seen_generation, expelled }.refusal();
        assert_eq!(status(2, false), None);
        assert_eq!(status(3, false), Some(Refusal::Outdated));
        assert_eq!(status(2, true), Some(Refusal::Left));
        assert_eq!(status(3, true), Some(Refusal::Left));
    }
}
