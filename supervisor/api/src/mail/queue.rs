//! Requests of `thermidor mail queue` and `thermidor mail test`, and their answers.

use crate::response::requests;
use serde::{Deserialize, Serialize};

requests! {
    pub enum QueueRequest {
        List -> MailQueue,
        /// Retries these messages, or all if no id is given. Answered with what the queue's tool has printed.
        Retry { ids: Vec<String> } -> String,
        Remove { ids: Vec<String> } -> String,
        SendTest { to: String, from: Option<String> } -> SentTest,
        /// Answered with each attempt so far.
        FollowTest { token: String } -> Vec<DeliveryAttempt>,
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailQueue {
    pub messages: Vec<QueuedMessage>,
    pub held: Vec<HeldMail>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedMessage {
    pub id: String,
    pub arrived_ms: u64,
    pub bytes: u64,
    pub sender: String,
    pub recipients: Vec<QueuedRecipient>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedRecipient {
    pub address: String,
    /// Why the last try failed.
    #[serde(default)]
    pub delay_reason: Option<String>,
}

/// Sealed messages that wait for a friend's home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldMail {
    pub home: String,
    pub messages: u64,
    pub bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SentTest {
    pub token: String,
    pub from: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryAttempt {
    /// The receiving server; `None` if none was reached.
    pub server: Option<String>,
    pub end: AttemptEnd,
    pub answer: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptEnd {
    Sent,
    /// This home's address was refused, and a relay is next.
    Rerouted,
    Deferred,
    Returned,
}
