//! The error of a command while the home has no majority: what `status` says, instead of the address that was tried last.

use thermidor_api::status::MissingVoters;
use thermidor_api::{CommandError, Request};
use thermidor_raft::Node;

/// The voters that this member can't reach, if the others are no majority.
pub fn missing_voters(node: &Node) -> Option<MissingVoters> {
    let (state, voters) = (node.state().borrow(), node.leadership().borrow().voters.len());
    MissingVoters::of(&state, voters, &node.unreachable_voters())
}

/// The error of a command that no leader has accepted.
pub fn error(node: &Node) -> CommandError {
    match missing_voters(node) {
        Some(missing) => missing.error(),
        None => CommandError::no_quorum("the home has no leader, although enough voters are reachable")
            .with_hint("one is being elected: try again in a few seconds"),
    }
}

/// Whether a request needs other members in a way of its own, so that its error does not show that a majority is
/// missing.
pub fn needs_others(request: &Request) -> bool {
    matches!(
        request,
        Request::Invite { .. }
            | Request::Leave { .. }
            | Request::LeaveStolen { .. }
            | Request::Promote { .. }
            | Request::Trim { .. }
            | Request::RunBackup { .. }
    )
}
