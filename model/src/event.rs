//! What happened in the home, for people.

use crate::name::UnixMs;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub number: u64,
    pub at_ms: UnixMs,
    pub weight: Weight,
    /// `TOPIC/…`. Of several events with one key within an hour only one is mailed.
    pub key: String,
    pub text: String,
    /// Only for events about a volume's copies, a backup or a friend's shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<Turn>,
}

/// The state machine records both ends of a problem under one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Turn {
    Failure,
    Recovery,
}

/// Whether an event is only noted, or also mailed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Weight {
    Note,
    Mail,
}
