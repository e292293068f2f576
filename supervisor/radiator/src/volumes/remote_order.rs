//! Sends an order about a volume to the radiator that has it, and brings its answer back.

use crate::member_call::{MemberCall, MemberError, call};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::NodeId;
use thermidor_raft::Node;
use thermidor_volume::control::{ControlError, Refused};

/// The answer to a member's call about a volume. A refusal travels as a value, so that it keeps its hint.
pub type OrderAnswer<T> = Result<T, Refused>;

pub(super) fn order_answer<T>(done: Result<T, ControlError>) -> Result<OrderAnswer<T>, ControlError> {
    match done {
        Ok(value) => Ok(Ok(value)),
        Err(ControlError::Refused { why, .. }) => Ok(Err(why)),
        Err(other) => Err(other),
    }
}

/// Why a radiator has not carried out an order about a volume.
#[derive(Debug, thiserror::Error)]
pub enum RemoteOrderError {
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl RemoteOrderError {
    pub(super) fn on(self, radiator: &str) -> CommandError {
        match self {
            Self::Refused(Refused::Advised { text, hint }) => {
                CommandError::advised(format!("{radiator}: {text}"), ": ", hint)
            }
            other => CommandError::new(format!("{radiator}: {other}")),
        }
    }
}

pub(super) async fn send_order<T>(
    node: &Node,
    to: NodeId,
    order: &impl MemberCall<Answer = OrderAnswer<T>>,
    limit: Duration,
) -> Result<T, RemoteOrderError> {
    Ok(call(node, to, order, limit).await??)
}
