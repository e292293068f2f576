//! Proof of leadership: a quorum round that begins after the caller's request (Raft's ReadIndex). Callers that
//! arrive while a round runs share the next one. A caller that can wait is served by the next regular heartbeat.

use crate::leadership::check_quorum::Silenced;
use crate::rpc::member_calls::CallError;
use crate::type_config::{C, Raft};
use openraft::alias::InstantOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{Instant, RaftMetrics, ReadPolicy, ServerState};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// The most callers that are queued for a round. When the queue is full, further callers wait.
const CALLERS_MAX: usize = 4096;
/// The longest that a round may take. openraft itself gives up after election_max_ms.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

type Caller = oneshot::Sender<Result<u64, CallError>>;

/// Requests quorum rounds; clones share them.
#[derive(Clone)]
pub(crate) struct ReadIndexRounds(mpsc::Sender<Caller>);

impl ReadIndexRounds {
    pub(crate) fn start(raft: Raft, silenced: Silenced, stop: CancellationToken) -> Self {
        let (sender, callers) = mpsc::channel(CALLERS_MAX);
        tokio::spawn(stop.run_until_cancelled_owned(serve(raft, silenced, callers)));
        Self(sender)
    }

    /// Returns the index of the last log entry that the home had agreed on. By then this member has applied that
    /// entry.
    pub(crate) async fn read_index(&self) -> Result<u64, CallError> {
        let (sender, receiver) = oneshot::channel();
        self.0.send(sender).await.map_err(|_| CallError::Stopped)?;
        receiver.await.map_err(|_| CallError::Stopped)?
    }
}

async fn serve(raft: Raft, silenced: Silenced, mut callers: mpsc::Receiver<Caller>) {
    while let Some(first) = callers.recv().await {
        let mut sharing = vec![first];
        while let Ok(caller) = callers.try_recv() {
            sharing.push(caller);
        }

        // A round sends heartbeats, and a leader without a majority must not send any for a while.
        let result = if silenced.is_silent() {
            Err(CallError::NoQuorum("no majority of the voters answers this leader".into()))
        } else {
            run_round(&raft).await
        };

        for caller in sharing {
            // An error means that the caller has stopped waiting.
            drop(caller.send(result.clone()));
        }
    }
}

/// Waits until a quorum has acknowledged something that this leader sent after the call, and everything committed by
/// then is applied. This proves as much as a round, without an extra message. Returns false if it takes longer than
/// `wait`.
pub(crate) async fn prove_by_heartbeat(raft: &Raft, wait: Duration) -> bool {
    let called_at = <InstantOf<C> as Instant>::now();
    let proven = |m: &RaftMetrics<C>| {
        let acked = m.last_quorum_acked.is_some_and(|at| at.into_inner() > called_at);
        // A leader knows what is committed only once an entry of its own term is.
        let knows_committed =
            m.cluster_committed.is_some_and(|log_id| log_id.leader_id.term == m.current_term);
        (m.state == ServerState::Leader && acked && knows_committed).then_some(m.cluster_committed)
    };
    let Some(committed) = find_in_metrics(raft, wait, proven).await else { return false };

    let applied = |m: &RaftMetrics<C>| (m.last_applied >= committed).then_some(());
    find_in_metrics(raft, wait, applied).await.is_some()
}

/// Waits until `find` finds something, for `wait` at most. openraft's own `wait` would copy the metrics and set a new
/// timer at each of their changes.
async fn find_in_metrics<T>(
    raft: &Raft,
    wait: Duration,
    find: impl Fn(&RaftMetrics<C>) -> Option<T>,
) -> Option<T> {
    let mut metrics = raft.metrics();
    let polling = async move {
        loop {
            let found = find(&metrics.borrow_and_update());
            if found.is_some() || metrics.changed().await.is_err() {
                return found;
            }
        }
    };
    tokio::time::timeout(wait, polling).await.ok().flatten()
}

async fn run_round(raft: &Raft) -> Result<u64, CallError> {
    let round = raft.ensure_linearizable(ReadPolicy::ReadIndex);
    match tokio::time::timeout(ROUND_TIMEOUT, round).await {
        Ok(Ok(read)) => Ok(read.log_id().index),
        Ok(Err(e)) => Err(to_call_error(e)),
        Err(_) => Err(CallError::NoQuorum("the voters did not answer in time".into())),
    }
}

fn to_call_error(error: RaftError<C, LinearizableReadError<C>>) -> CallError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(to)) => CallError::NotLeader(to.leader_id),
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(e)) => CallError::NoQuorum(e.to_string()),
        RaftError::Fatal(_) => CallError::Stopped,
    }
}
