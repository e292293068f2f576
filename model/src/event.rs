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
}

/// Whether an event is only noted, or also mailed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Weight {
    Note,
    Mail,
}
