//! Why the vault refuses a home's signed statement, and the HTTP status for it.

use super::pending_deletions::LIST_MAX;
use super::signed_statement::SignatureError;
use hyper::StatusCode;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StatementError {
    #[error("this vault has no key for this home: pair the homes again")]
    NoKey,
    /// The signature or the form is wrong.
    #[error(transparent)]
    NotBelieved(#[from] SignatureError),
    /// The statement names another home or another vault.
    #[error("this statement is from `{home}` to `{vault}`")]
    Elsewhere { home: String, vault: String },
    /// The statement is from another generation of the home than the confirmed one.
    #[error("another copy of the home is confirmed here: the friend must confirm this one's recovery")]
    Generation {
        given: u64,
        /// The confirmed generation.
        believed: u64,
    },
    /// The statement repeats an earlier one, or a later one was accepted already.
    #[error("statement {given} is not after the last one, {last}")]
    Stale {
        given: u64,
        /// Number of the last accepted statement.
        last: u64,
    },
    /// The statement was sent to the wrong URL, such as a head to that of the deletions.
    #[error("this kind of statement is not accepted at this URL")]
    Misplaced,
    /// The folder does not exist, or nothing that the list names does.
    #[error("nothing that the list names exists here")]
    Nothing,
    #[error("the list is too long: at most {LIST_MAX} blobs")]
    TooMany,
    #[error("a deletion list can't name locks: delete them directly")]
    Locks,
    /// A backup has begun since the list was computed, and may need what it names.
    #[error("the repository has changed since the list was computed")]
    Changed,
    #[error("too many deletion lists wait already")]
    ListsWaiting,
    #[error("the head names far more files than are stored here")]
    HeadTooLong,
    #[error("the list names every snapshot: one must remain")]
    EverySnapshot,
    /// Without a key nothing opens the repository.
    #[error("the list names every key of the repository: one must remain")]
    EveryKey,
    /// More than the agreed share of all bytes would wait for deletion.
    #[error("{wanted} of {all} bytes would wait for deletion: at most {share} percent may wait at once")]
    Share {
        wanted: u64,
        /// All bytes that the friend keeps here.
        all: u64,
        share: u8,
    },
    #[error("{wanted} bytes would wait for deletion: the reserve holds {reserve}")]
    Reserve { wanted: u64, reserve: u64 },
}

impl StatementError {
    /// Reads the number of the last accepted statement from the text of a `Stale` refusal. Homes of all versions parse
    /// this text, so it must not change.
    pub(crate) fn last_number_in(text: &str) -> Option<u64> {
        text.split_once(" is not after the last one, ")?.1.trim().parse().ok()
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::NoKey | Self::NotBelieved(_) | Self::Elsewhere { .. } | Self::Generation { .. } => {
                StatusCode::FORBIDDEN
            }
            Self::Stale { .. } => StatusCode::CONFLICT,
            Self::Changed => StatusCode::PRECONDITION_FAILED,
            Self::ListsWaiting => StatusCode::TOO_MANY_REQUESTS,
            Self::Misplaced | Self::TooMany | Self::Locks | Self::HeadTooLong => StatusCode::BAD_REQUEST,
            Self::Nothing => StatusCode::NOT_FOUND,
            Self::EverySnapshot | Self::EveryKey | Self::Share { .. } | Self::Reserve { .. } => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_old_statement_has_the_last_accepted_number() {
        let stale = StatementError::Stale { given: 7, last: 1_821_536_000_000 };
        assert_eq!(StatementError::last_number_in(&format!("{stale}\n")), Some(1_821_536_000_000));
        assert_eq!(StatementError::last_number_in(&StatementError::Nothing.to_string()), None);
    }
}
