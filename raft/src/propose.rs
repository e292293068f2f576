//! Sends commands to the leader, and reports which of them were certainly applied or certainly not.

use crate::codec;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use crate::rpc::witness_limits::{is_witness, may_propose};
use crate::storage::log_entry::Logged;
use crate::version::trial::ON_TRIAL;
use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::name::UnixMs;
use thermidor_model::refusal::MemberRefusal;
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Outcome, Proposal};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The delay between two attempts to find the leader.
pub(crate) const LEADER_RETRY_DELAY: Duration = Duration::from_millis(25);

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was certainly not applied: no leader accepted it before the deadline.
    #[error("this radiator can't reach a leader of the home ({0})")]
    NoLeader(String),
    /// The proposal was certainly not applied: it can't be stored exactly, or the leader refused it.
    #[error("the proposal was refused: {0}")]
    Refused(String),
    /// The proposal may have been applied. It is not sent again automatically: check the state before you do.
    #[error("not confirmed: {0}")]
    Unknown(String),
    /// The proposal was certainly not applied.
    #[error("this member is shutting down")]
    Stopped,
}

/// A leader's response to a proposal, as it is sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Applied(Outcome),
    Unknown(String),
}

/// The result of one attempt.
#[derive(Debug, PartialEq)]
pub(crate) enum Attempt {
    Finished(Result<Outcome, ProposeError>),
    /// The proposal was certainly not applied. This carries the member to ask next, if it is known, and the reason.
    Retry(Option<NodeId>, String),
}

/// Checks that the proposal decodes to an equal value, since it is applied as it is in the log.
pub(crate) fn encode_proposal(command: Command) -> Result<Bytes, ProposeError> {
    encode_proposal_at(unix_ms(), command)
}

fn encode_proposal_at(at_ms: UnixMs, command: Command) -> Result<Bytes, ProposeError> {
    let proposal = Proposal { at_ms, command };
    let refused = |e: codec::CodecError| ProposeError::Refused(e.to_string());
    let bytes = codec::encode(&proposal).map_err(refused)?;
    let decoded: Proposal = codec::decode(&bytes).map_err(refused)?;
    if decoded != proposal {
        return Err(ProposeError::Refused("it contains a value that can't be stored exactly".into()));
    }
    Ok(Bytes::from(bytes))
}

/// The result of an attempt over a connection.
pub(crate) fn attempt_from(response: Result<Bytes, RequestError>) -> Attempt {
    match response {
        Ok(bytes) => match codec::decode::<Reply>(&bytes) {
            Ok(Reply::Applied(outcome)) => Attempt::Finished(Ok(outcome)),
            Ok(Reply::Unknown(reason)) => Attempt::Finished(Err(ProposeError::Unknown(reason))),
            Err(e) => Attempt::Finished(Err(ProposeError::Unknown(e.to_string()))),
        },
        Err(RequestError::NotLeader(leader)) => Attempt::Retry(leader, "it is no longer the leader".into()),
        Err(RequestError::NotSent(reason)) => Attempt::Retry(None, reason),
        Err(RequestError::Lost(reason)) => Attempt::Finished(Err(ProposeError::Unknown(reason))),
        Err(e @ (RequestError::Failed(_) | RequestError::Refused(_) | RequestError::Expelled)) => {
            Attempt::Finished(Err(ProposeError::Refused(e.to_string())))
        }
    }
}

fn refused_to_witness() -> Outcome {
    Outcome::Refused(MemberRefusal::WitnessOnlyVotes.into())
}

impl Node {
    /// Proposes a command, from any member. It is sent again only if it was certainly not applied. If that is
    /// uncertain, the result is [`ProposeError::Unknown`].
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        self.propose_at(unix_ms(), command, deadline).await
    }

    async fn propose_at(
        &self,
        at_ms: UnixMs,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let bytes = encode_proposal_at(at_ms, command)?;

        let mut leadership = self.leadership();
        let mut hint = None;
        let mut guesses = self.guesses();
        let mut last_error = String::from("no leader is known");
        while Instant::now() < deadline {
            if self.is_stopped() {
                return Err(ProposeError::Stopped);
            }

            let known = leadership.borrow_and_update().leader;
            let attempt = match hint.take().or(known).or_else(|| guesses.next()) {
                None => Attempt::Retry(None, last_error.clone()),
                Some(leader) if leader == self.id() => self.propose_here(&bytes, deadline).await,
                Some(leader) => attempt_from(
                    self.pool().call(leader, Lane::App, "home/propose", bytes.clone(), deadline).await,
                ),
            };

            match attempt {
                Attempt::Finished(result) => return result,
                Attempt::Retry(leader, reason) => {
                    last_error = reason;
                    if leader.is_some() && leader != known {
                        hint = leader;
                    }
                    let retry_at = deadline.min(Instant::now() + LEADER_RETRY_DELAY);
                    // The next attempt follows when the leader changes or the delay ends.
                    drop(timeout_at(retry_at, leadership.changed()).await);
                }
            }
        }
        Err(ProposeError::NoLeader(last_error))
    }

    /// Like [`Self::propose`], for a person's command: if a response is lost, the command is sent again, and still
    /// applied only once. The result is [`ProposeError::Unknown`] only if no response arrives before the deadline.
    pub async fn propose_once(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        self.propose_once_at(unix_ms(), command, deadline).await
    }

    /// Like [`Self::propose_once`], with another time than that of this machine's clock.
    pub async fn propose_once_at(
        &self,
        at_ms: UnixMs,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        // The leader checks that too, but this witness may be the leader.
        if self.identity().own.role == Role::Witness && !may_propose(self.id(), &command) {
            return Ok(refused_to_witness());
        }

        let command = Command::Once { number: rand::random(), command: Box::new(command) };
        let mut unknown = None;
        loop {
            match (self.propose_at(at_ms, command.clone(), deadline).await, unknown) {
                (Ok(outcome), _) => return Ok(outcome),
                (Err(e @ ProposeError::Unknown(_)), _) if Instant::now() < deadline => {
                    unknown = Some(e);
                    sleep_until(deadline.min(Instant::now() + LEADER_RETRY_DELAY)).await;
                }
                // Even if the last attempt was certainly not applied, an earlier one may have been.
                (Err(last_error), earlier_error) => return Err(earlier_error.unwrap_or(last_error)),
            }
        }
    }

    /// Proposes a command only if this member leads, and never through another leader: for decisions from knowledge
    /// that only this leader has, for example that a lease has ended.
    pub async fn propose_as_leader(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        match self.propose_here(&encode_proposal(command)?, deadline).await {
            Attempt::Finished(result) => result,
            Attempt::Retry(_, reason) => Err(ProposeError::NoLeader(reason)),
        }
    }

    /// Returns the other members in an endless cycle, for a member that does not know the leader yet. Each of them may
    /// know it.
    pub(crate) fn guesses(&self) -> impl Iterator<Item = NodeId> + Send + use<> {
        let others =
            self.pool().addresses.all().into_keys().filter(|id| *id != self.id()).collect::<Vec<_>>();
        others.into_iter().cycle()
    }

    /// Proposes on this member, which must lead.
    pub(crate) async fn propose_here(&self, encoded: &[u8], deadline: Instant) -> Attempt {
        if !self.has_begun() {
            return Attempt::Retry(None, ON_TRIAL.into());
        }

        let proposal = match Logged::of(encoded, self.version()) {
            Ok(proposal) => proposal,
            Err(e) => return Attempt::Finished(Err(ProposeError::Refused(e.to_string()))),
        };

        let unknown = |reason: String| Attempt::Finished(Err(ProposeError::Unknown(reason)));
        let Ok(_proposal_guard) = timeout_at(deadline, self.proposal_lock().read()).await else {
            return Attempt::Retry(None, "leadership is being transferred".into());
        };

        // The future is pinned where it is made, because it has several KiB, which each move would copy.
        let writing = pin!(self.raft().client_write(proposal));
        match timeout_at(deadline, writing).await {
            Ok(Ok(response)) => Attempt::Finished(Ok(response.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                Attempt::Retry(to.leader_id, "it is no longer the leader".into())
            }
            Ok(Err(e)) => unknown(e.to_string()),
            Err(_) => unknown("a majority did not answer in time".into()),
        }
    }

    /// Handles a proposal that another member sent.
    pub(crate) async fn handle_proposal(
        &self,
        from: NodeId,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        let proposal: Proposal = decode(&bytes)?;
        let is_allowed = !is_witness(&self.state().borrow(), from) || may_propose(from, &proposal.command);
        let attempt = if is_allowed {
            let proposing = pin!(self.propose_here(&bytes, deadline));
            proposing.await
        } else {
            Attempt::Finished(Ok(refused_to_witness()))
        };

        let reply = match attempt {
            Attempt::Finished(Ok(outcome)) => Reply::Applied(outcome),
            Attempt::Finished(Err(e)) => Reply::Unknown(e.to_string()),
            Attempt::Retry(leader, _) => return Err(RequestError::NotLeader(leader)),
        };
        encode(&reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::RadiatorName;

    #[test]
    fn commands_that_cannot_be_encoded_are_refused_before_the_log() {
        let radiator = RadiatorName::new("salon").unwrap();
        let target = |celsius| Command::Target { radiator: radiator.clone(), celsius: Some(celsius) };
        assert!(encode_proposal(target(19.3)).is_ok());
        assert!(matches!(encode_proposal(target(f64::NAN)), Err(ProposeError::Refused(_))));
        assert!(matches!(encode_proposal(target(f64::INFINITY)), Err(ProposeError::Refused(_))));
    }

    #[test]
    fn only_commands_that_surely_were_not_applied_are_retried() {
        let again = [RequestError::NotSent("cut".into()), RequestError::NotLeader(Some(2))];
        for error in again {
            assert!(matches!(attempt_from(Err(error)), Attempt::Retry(..)));
        }

        let lost = attempt_from(Err(RequestError::Lost("cut".into())));
        assert_eq!(lost, Attempt::Finished(Err(ProposeError::Unknown("cut".into()))));
        let garbage = attempt_from(Ok(Bytes::from_static(b"?")));
        assert!(matches!(garbage, Attempt::Finished(Err(ProposeError::Unknown(_)))));
    }
}
