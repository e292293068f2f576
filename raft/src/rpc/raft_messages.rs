//! The response to an append, which openraft can't serialise itself.

use crate::type_config::C;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

/// A follower's response to log entries or a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    Conflict,
    HigherVote(VoteOf<C>),
}

impl AppendResponse {
    pub(crate) fn of(result: AppendResult<C>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Converts the response to openraft's result. `previous` and `last` are the ids before and at the end of the
    /// request's entries. Returns `None` if the response does not fit that request.
    pub(crate) fn into_result(
        self,
        previous: Option<LogIdOf<C>>,
        last: Option<LogIdOf<C>>,
    ) -> Option<AppendResult<C>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
