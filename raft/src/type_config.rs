//! openraft's type configuration: the contents of log entries and the answers to them.

pub use crate::storage::log_entry::Logged;
use crate::storage::state_machine::StateMachine;
use openraft::alias::SerdeInstantOf;
use std::time::Duration;
use thermidor_model::Outcome;

openraft::declare_raft_types!(
    /// The home's Raft: entries are [`Logged`] proposals, answers are [`Outcome`]s.
    pub C: D = Logged, R = Outcome
);

/// The home's consensus engine.
pub type Raft = openraft::Raft<C, StateMachine>;

/// Time since one of openraft's instants.
pub(crate) fn elapsed(at: &SerdeInstantOf<C>) -> Duration {
    openraft::Instant::elapsed(&at.into_inner())
}
