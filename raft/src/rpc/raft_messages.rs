//! The two messages of consensus that openraft has changed, in a form that members of every release understand.

use crate::type_config::C;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

/// A follower's answer to log entries or a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    Conflict,
    HigherVote(VoteOf<C>),
}

impl AppendAnswer {
    pub(crate) fn of(result: AppendResult<C>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// The ids are those before and at the end of the request's entries. `None`: the answer does not fit that request.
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

/// During a transfer of leadership, voters ignore the old leader's lease. The releases up to 9c9b6654 mark such a request
/// with a flag, and openraft 0.10 with the vote of the leader that asked for the transfer. This message has both.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    #[serde(flatten)]
    request: VoteRequest<C>,
    #[serde(default)]
    pub(crate) leadership_transfer: bool,
}

impl VoteMessage {
    pub(crate) fn of(request: VoteRequest<C>) -> Self {
        Self { leadership_transfer: request.leadership_transfer_from.is_some(), request }
    }

    /// A transfer that names no leader counts as one of the leader that this voter follows, whose vote is `own_vote`.
    pub(crate) fn into_request(mut self, own_vote: VoteOf<C>) -> VoteRequest<C> {
        if self.leadership_transfer {
            self.request.leadership_transfer_from.get_or_insert(own_vote);
        }
        self.request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::Vote;
    use serde_json::{Value, json};

    fn released(is_transfer: bool) -> Value {
        json!({
            "vote": { "leader_id": { "term": 4, "node_id": 2 }, "committed": false },
            "last_log_id": { "leader_id": { "term": 3, "node_id": 1 }, "index": 17 },
            "leadership_transfer": is_transfer,
        })
    }

    fn received(message: Value, own_vote: VoteOf<C>) -> VoteRequest<C> {
        serde_json::from_value::<VoteMessage>(message).unwrap().into_request(own_vote)
    }

    #[test]
    fn answers_to_an_append_have_the_released_form() {
        let (previous, vote) = (openraft::testing::log_id::<C>(3, 1, 17), Vote::new(4, 2));
        let cases = [
            (json!("Success"), Ok(Some(previous))),
            (json!("Conflict"), Err(AppendError::Conflict { log_id: previous, hint: None })),
            (json!({ "HigherVote": released(false)["vote"] }), Err(AppendError::HigherVote(vote))),
        ];
        for (released, result) in cases {
            assert_eq!(serde_json::to_value(AppendAnswer::of(result.clone())).unwrap(), released);
            let answer: AppendAnswer = serde_json::from_value(released).unwrap();
            assert_eq!(answer.into_result(Some(previous), Some(previous)), Some(result));
        }
    }

    #[test]
    fn a_transfer_is_understood_in_both_directions_between_releases() {
        let leader = Vote::new_committed(3, 1);
        assert_eq!(received(released(false), leader).leadership_transfer_from, None);
        let transfer = received(released(true), leader);
        assert_eq!(transfer.leadership_transfer_from, Some(leader));

        let mut sent = serde_json::to_value(VoteMessage::of(transfer)).unwrap();
        let later_leader = Vote::new_committed(4, 3);
        assert_eq!(received(sent.clone(), later_leader).leadership_transfer_from, Some(leader));
        sent.as_object_mut().unwrap().remove("leadership_transfer_from");
        assert_eq!(sent, released(true));
    }
}
