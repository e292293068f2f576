//! Sends openraft's messages over our connections: heartbeats and votes on one lane, entries on another, snapshots on a
//! third. Those for a stand-in are answered here.

use crate::codec;
use crate::leadership::awaited_members::AwaitedMembers;
use crate::leadership::rolled_back_disk::{self, Applied};
use crate::leadership::stand_in::{NoAnswer, StandIn, is_stand_in};
use crate::rpc::connection::{Lane, RequestError};
use crate::rpc::connection_pool::ConnectionPool;
use crate::rpc::raft_messages::AppendResponse;
use crate::rpc::{commit_notices, snapshot_transfer};
use crate::storage::lineage::Lineage;
use crate::storage::state_machine::StateMachine;
use crate::type_config::C;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::{Serialize, de::DeserializeOwned};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The longest that appending entries may take once they have arrived: the other member's disk may be a slow SD card.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// A heartbeat waits so many intervals for its answer. A late answer still renews leases, so a busy home keeps its
/// services. The next heartbeat waits meanwhile, and must arrive before the follower starts an election.
const HEARTBEAT_TIMEOUT_INTERVALS: u32 = 3;

/// The speed of the slowest line over which entries are sent. A line that stands still is given up much earlier.
const SLOWEST_LINE_BYTES_PER_S: usize = 32 << 10;
/// The delay between two messages to an unreachable member. Connecting has a backoff of its own.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long an append waits for the stand-in. It keeps openraft from shortening the log meanwhile.
const STAND_IN_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates openraft's clients for other members.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) pool: Arc<ConnectionPool>,
    /// Members that are not sent the log yet.
    pub(crate) awaited_members: AwaitedMembers,
    pub(crate) stand_in: StandIn,
    pub(crate) machine: StateMachine,
    /// Gets the lineage of a member that has another history than this one.
    pub(crate) other_history: watch::Sender<Lineage>,
}

/// openraft's client for one member.
pub(crate) struct Peer {
    network: Network,
    target: NodeId,
    /// The lane for appends; on the heartbeat lane these are heartbeats.
    lane: Lane,
    /// Whether the member had the same history as this one, and has responded to every append since.
    is_compared: bool,
}

impl Network {
    fn peer(&self, target: NodeId, node: &BasicNode, lane: Lane) -> Peer {
        if let Ok(address) = node.addr.parse() {
            self.pool.addresses.suggest(target, address);
        }
        Peer { network: self.clone(), target, lane, is_compared: false }
    }
}

impl RaftNetworkFactory<C> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &BasicNode) -> Peer {
        self.peer(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &BasicNode) -> Peer {
        self.peer(target, node, Lane::Beat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &BasicNode) -> Peer {
        self.peer(target, node, Lane::Snapshot)
    }
}

/// How much longer a message may take because of its size. Only entries can be large.
fn transmission_time(lane: Lane, bytes: usize) -> Duration {
    match lane {
        Lane::Log => Duration::from_secs((bytes / SLOWEST_LINE_BYTES_PER_S) as u64),
        _ => Duration::ZERO,
    }
}

/// After `Unreachable` openraft pauses before it tries again; after a network error it does not.
fn rpc_error(error: &RequestError) -> RPCError<C> {
    match error {
        RequestError::Lost(_) => NetworkError::new(error).into(),
        _ => Unreachable::new(error).into(),
    }
}

fn no_answer(error: NoAnswer) -> RPCError<C> {
    Unreachable::new(&error).into()
}

/// The member may have a newer log than this one, whose disk may have been rolled back.
#[derive(Debug, thiserror::Error)]
#[error("{0} has not answered yet how much of the log it has")]
struct LogLengthUnknown(NodeId);

#[derive(Debug, thiserror::Error)]
#[error("{0} reports a conflict before the first entry of the log")]
struct ImpossibleConflict(NodeId);

#[derive(Debug, thiserror::Error)]
#[error("{0} has another history than this member")]
struct OtherHistory(NodeId);

impl Peer {
    /// Checks that the log may be sent to this member.
    fn ensure_may_send(&self) -> Result<(), Unreachable<C>> {
        if self.network.awaited_members.contains(self.target) {
            Err(Unreachable::new(&LogLengthUnknown(self.target)))
        } else {
            Ok(())
        }
    }

    /// Fails if the member belongs to the other half of a split home, whose log must not be replaced.
    async fn compare_histories(&self) -> Result<(), RPCError<C>> {
        let ours = self.network.machine.lineage();
        let time_limit = slowness::stretched(APPEND_TIMEOUT);
        let response: Applied = self.call(Lane::Log, rolled_back_disk::VERB, &ours, time_limit).await?;
        if ours.has_split_from(&response.lineage) || response.lineage.has_split_from(&ours) {
            self.network.other_history.send_replace(response.lineage);
            return Err(Unreachable::new(&OtherHistory(self.target)).into());
        }
        Ok(())
    }

    async fn append(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResponse, RPCError<C>> {
        if is_stand_in(self.target) {
            let confirming = self.network.stand_in.confirm(self.target, request.vote, request.last_log_id());
            timeout(STAND_IN_TIMEOUT, confirming).await.map_err(|_| no_answer(NoAnswer))?;
            return Ok(AppendResponse::Success);
        }

        self.ensure_may_send()?;
        let time_limit = match self.lane {
            Lane::Beat => {
                // Otherwise each heartbeat to an absent member would wake the leader with its timeout.
                self.network.pool.wait_if_absent(self.target, self.lane).await.map_err(|e| rpc_error(&e))?;
                option.hard_ttl() * HEARTBEAT_TIMEOUT_INTERVALS
            }
            _ => {
                if !self.is_compared {
                    self.compare_histories().await?;
                }
                slowness::stretched(APPEND_TIMEOUT)
            }
        };

        let response = self.call(self.lane, "raft/append", &request, time_limit).await;
        self.is_compared = response.is_ok();
        response
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        lane: Lane,
        verb: &str,
        request: &Q,
        time_limit: Duration,
    ) -> Result<A, RPCError<C>> {
        let body = codec::encode(request).map_err(|e| RPCError::from(Unreachable::new(&e)))?;
        let deadline = Instant::now() + time_limit + transmission_time(lane, body.len());

        // Raft's messages are idempotent, so they can be hedged.
        let response =
            self.network.pool.call_hedged(self.target, lane, verb, Bytes::from(body), deadline).await;
        let response = response.map_err(|e| rpc_error(&e))?;
        codec::decode(&response).map_err(|e| RPCError::from(Unreachable::new(&e)))
    }
}

impl RaftNetworkV2<C> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let response = self.append(request, option).await?;
        response
            .into_result(previous, last)
            .ok_or_else(|| Unreachable::new(&ImpossibleConflict(self.target)).into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        let appends = commit_notices::merged(input.boxed(), |append| append.entries.is_empty());
        stream_append_sequential::<C, Self, _>(self, appends, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        if is_stand_in(self.target) {
            return self.network.stand_in.vote(self.target, &request).map_err(no_answer);
        }
        self.call(Lane::Beat, "raft/vote", &request, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        if is_stand_in(self.target) {
            return self.network.stand_in.vote(self.target, &request).map_err(no_answer);
        }
        self.call(Lane::Beat, "raft/pre-vote", &request, option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        if is_stand_in(self.target) {
            return Err(no_answer(NoAnswer));
        }
        self.call(Lane::Beat, "raft/transfer", &request, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        if is_stand_in(self.target) {
            // This waits without a timeout, because openraft would read the snapshot again for each attempt.
            let confirming = self.network.stand_in.confirm(self.target, vote, snapshot.meta.last_log_id);
            return tokio::select! {
                closed = cancel => Err(closed.into()),
                () = confirming => Ok(SnapshotResponse::new(vote)),
            };
        }

        self.ensure_may_send()?;
        self.compare_histories().await.map_err(|e| Unreachable::<C>::new(&e))?;

        let connection = self.network.pool.connection(self.target, Lane::Snapshot);
        let verb = self.network.pool.version.versioned("raft/snapshot");
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = snapshot_transfer::send(&connection, &verb, vote, snapshot) => sent.map_err(|e| match e {
                RequestError::Lost(_) => NetworkError::new(&e).into(),
                _ => Unreachable::new(&e).into(),
            }),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}
