//! Requests between members that are not part of consensus: to a member's handler, or to the leader's.

use crate::node::{Node, decode};
use crate::propose::LEADER_RETRY_DELAY;
use crate::rpc::connection::{Lane, RequestError};
use crate::rpc::dispatch;
use crate::rpc::dispatch::LEADER;
use crate::rpc::versioned_verb::UPGRADE;
use crate::rpc::witness_limits::{self, is_witness, may_call};
use crate::type_config::C;
use crate::version::trial::ON_TRIAL;
use bytes::Bytes;
use openraft::RaftMetrics;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::{NodeId, Problem, State};
use tokio::time::{Instant, timeout_at};

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// This member does not lead. This carries the leader, if it is known.
    #[error("this member is not the leader")]
    NotLeader(Option<NodeId>),
    /// This member leads, but no majority answers it.
    #[error("the home has no majority: {0}")]
    NoQuorum(String),
    /// The member was not reached, or there is no leader: the request was certainly not handled.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The member was reached and did not answer: the request may have been handled.
    #[error("no answer: {0}")]
    Lost(String),
    /// The member's handler has refused it, with a code and perhaps a hint.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// The member has responded with an error that is not a handler's refusal. A step of an upgrade fails so too.
    #[error("{0}")]
    Failed(String),
    #[error("this member is shutting down")]
    Stopped,
}

impl From<RequestError> for CallError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NotSent(reason) => Self::Unreachable(reason),
            RequestError::Lost(reason) => Self::Lost(reason),
            RequestError::Failed(reason) => Self::Failed(reason),
            RequestError::Refused(problem) => Self::Refused(problem),
            RequestError::NotLeader(leader) => Self::NotLeader(leader),
            e @ RequestError::Expelled => Self::Failed(e.to_string()),
        }
    }
}

impl Node {
    /// Sends a request to a member's handler, at most once: it is never sent again automatically.
    pub async fn call(
        &self,
        to: NodeId,
        kind: &str,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        if to == self.id() {
            let handled = tokio::time::timeout(time_limit, self.handle(self.id(), kind, body)).await;
            let result = handled.map_err(|_| CallError::Lost("timed out".into()))?;
            return Ok(result?);
        }

        let deadline = Instant::now() + time_limit;
        Ok(self.pool().call(to, Lane::Call, &format!("app/{kind}"), body, deadline).await?)
    }

    /// Sends a request to the leader's handler. It is sent again until the deadline, but only as long as it was
    /// certainly not handled.
    pub async fn call_leader(&self, kind: &str, body: Bytes, deadline: Instant) -> Result<Bytes, CallError> {
        self.request_leader(&format!("lead/{kind}"), body, deadline).await
    }

    /// The state with everything that the home had agreed on when this was called. The state applied on this member may
    /// be older.
    pub async fn current_state(&self, deadline: Instant) -> Result<Arc<State>, CallError> {
        let response = self.request_leader(LEADER, Bytes::new(), deadline).await?;
        let index: u64 = decode(&response)?;

        let remaining = deadline.saturating_duration_since(Instant::now());
        let is_applied = |m: &RaftMetrics<C>| m.last_applied.is_some_and(|id| id.index >= index);
        let waited =
            self.raft().wait(Some(remaining)).metrics(is_applied, "what the leader has applied").await;
        waited.map_err(|e| CallError::Lost(e.to_string()))?;
        Ok(self.state().borrow())
    }

    async fn request_leader(&self, verb: &str, body: Bytes, deadline: Instant) -> Result<Bytes, CallError> {
        let mut leadership = self.leadership();
        let mut last_error = String::from("no leader is known");
        let mut hint = None;
        let mut guesses = self.guesses();

        while Instant::now() < deadline {
            let known = leadership.borrow_and_update().leader;
            let response = match hint.take().or(known).or_else(|| guesses.next()) {
                None => Err(RequestError::NotSent(last_error.clone())),
                Some(leader) if leader == self.id() => {
                    let handling = dispatch::handle_request(self, self.id(), verb, body.clone());
                    timeout_at(deadline, handling)
                        .await
                        .unwrap_or_else(|_| Err(RequestError::Lost("timed out".into())))
                }
                Some(leader) => self.pool().call(leader, Lane::App, verb, body.clone(), deadline).await,
            };

            match response {
                Err(RequestError::NotLeader(leader)) => hint = leader.filter(|id| Some(*id) != known),
                Err(RequestError::NotSent(reason)) => last_error = reason,
                response => return Ok(response?),
            }

            // The next attempt follows when the leader changes or the delay ends.
            drop(timeout_at(deadline.min(Instant::now() + LEADER_RETRY_DELAY), leadership.changed()).await);
        }
        Err(CallError::Unreachable(last_error))
    }

    pub(crate) async fn handle(&self, from: NodeId, kind: &str, body: Bytes) -> Result<Bytes, RequestError> {
        let is_upgrade = UPGRADE.strip_prefix("app/") == Some(kind);
        if is_witness(&self.state().borrow(), from) && !may_call(from, kind, &body) {
            return Err(RequestError::Refused(Box::new(witness_limits::refusal())));
        }
        if !self.has_begun() && !is_upgrade {
            return Err(RequestError::Failed(ON_TRIAL.into()));
        }
        let Some(handler) = self.0.handlers.get(kind) else {
            return Err(RequestError::Failed(format!("this member does not know the request `{kind}`")));
        };

        handler(from, body).await.map_err(|problem| {
            // Every release exchanges an upgrade's requests with every other, and 0.2.0 reads only a text.
            if is_upgrade {
                RequestError::Failed(problem.to_string())
            } else {
                RequestError::Refused(problem)
            }
        })
    }

    pub(crate) async fn handle_as_leader(
        &self,
        from: NodeId,
        kind: &str,
        body: Bytes,
    ) -> Result<Bytes, RequestError> {
        let (leads, leader) = {
            let leadership = self.0.leadership.borrow();
            (leadership.is_me, leadership.leader)
        };
        if leads { self.handle(from, kind, body).await } else { Err(RequestError::NotLeader(leader)) }
    }
}
