//! Messages, topics, and the state of the connection.

use bytes::Bytes;
use std::time::Instant;
use thermidor_model::heat::Diagnosis;

/// The longest message that is sent or kept, in bytes.
pub const MESSAGE_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub payload: Bytes,
    /// Whether the broker had stored the message before the subscription, so that it may be of any age.
    pub retained: bool,
    /// Whether the message was longer than [`MESSAGE_MAX`]. Then `payload` is empty.
    pub oversized: bool,
    /// When the message arrived.
    pub at: Instant,
}

/// What the broker publishes when the connection ends, for whatever reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    pub topic: String,
    pub payload: String,
    pub retain: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Link {
    /// The first attempt is under way.
    Connecting,
    /// The connection is up, and has this number, counted from 1.
    Up(u64),
    /// The connection is down. The reason's text stays the same for as long as that lasts.
    Down(Diagnosis),
}

impl Link {
    pub fn is_up(&self) -> bool {
        matches!(self, Self::Up(_))
    }

    pub fn error(&self) -> Option<&Diagnosis> {
        match self {
            Self::Down(reason) => Some(reason),
            _ => None,
        }
    }
}

/// Whether a filter is valid. A broker ends the connection of a client that subscribes to an invalid one.
pub(super) fn is_filter(filter: &str) -> bool {
    rumqttc::valid_filter(filter)
        && filter.len() <= usize::from(u16::MAX)
        && !filter.contains(char::is_control)
}

pub(super) fn is_match(topic: &str, filter: &str) -> bool {
    // rumqttc panics if a topic begins with a letter that is not ASCII.
    rumqttc::matches(&format!("/{topic}"), &format!("/{filter}"))
}
