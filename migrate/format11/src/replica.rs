//! What the home's records and reports say of a volume's replicas. The protocol between them is the crate
//! `thermidor-replication`.

use serde::{Deserialize, Serialize};

/// A position in a volume's history: an epoch, and a number in its stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    pub epoch: u64,
    /// Everything up to this number.
    pub seq: u64,
}

/// A replica without which a volume was served again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PassedOver {
    /// The position of the image that was served instead.
    pub at: Position,
    pub epoch: u64,
    /// The replica was reachable since then, and does hold later writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_later: bool,
}
