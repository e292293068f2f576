//! What a plan asks of the leader.

use std::collections::BTreeSet;
use thermidor_model::{Command, NodeId};

/// Something for the leader to do.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a plan has few, and lives for one tick")]
pub enum Action {
    Propose(Command),
    SetVoters(BTreeSet<NodeId>),
    /// Hand leadership over to this voter.
    TransferLeader(NodeId),
}
