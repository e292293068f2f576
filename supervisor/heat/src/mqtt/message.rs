//! Messages, topics, and the state of the connection.

use bytes::Bytes;
use std::time::Instant;
use thermidor_model::heat::Diagnosis;

/// The longest message that is sent or kept, bytes.
pub const MESSAGE_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub payload: Bytes,
    /// The broker had stored it before the subscription: it may be of any age.
    pub retained: bool,
    /// It was longer than [`MESSAGE_MAX`], and `payload` is empty.
    pub oversized: bool,
    /// When it arrived.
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
    /// The number of the connection, from 1.
    Up(u64),
    /// Why not, in words that stay the same while it lasts.
    Down(Diagnosis),
}

impl Link {
    pub fn is_up(&self) -> bool {
        matches!(self, Self::Up(_))
    }

    pub fn trouble(&self) -> Option<&Diagnosis> {
        match self {
            Self::Down(why) => Some(why),
            _ => None,
        }
    }
}

/// A broker ends the connection of whoever subscribes to anything else.
pub(super) fn is_filter(filter: &str) -> bool {
    rumqttc::valid_filter(filter)
        && filter.len() <= usize::from(u16::MAX)
        && !filter.contains(char::is_control)
}

pub(super) fn is_match(topic: &str, filter: &str) -> bool {
    // rumqttc panics if a topic begins with a letter that is not ASCII.
    rumqttc::matches(&format!("/{topic}"), &format!("/{filter}"))
}
