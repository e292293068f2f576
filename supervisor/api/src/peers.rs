//! What the other members have found out about this machine.

use serde::{Deserialize, Serialize};
use thermidor_model::State;
use thermidor_raft::PeerCheck;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PeerReport {
    /// The daemon's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The members that have answered.
    pub peers: Vec<PeerLine>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerLine {
    pub name: String,
    /// How far the peer's clock is ahead of this machine's.
    pub ahead_ms: i64,
    /// The ports of this machine that the peer does not reach.
    pub blocked: Vec<u16>,
}

impl PeerReport {
    pub fn of(state: &State, checks: Vec<PeerCheck>) -> Self {
        let line = |check: PeerCheck| PeerLine {
            name: state.name_of(check.node),
            ahead_ms: check.ahead_ms,
            blocked: check.blocked_here,
        };
        Self { now_ms: thermidor_host::clock::unix_ms(), peers: checks.into_iter().map(line).collect() }
    }
}
