//! The result of `thermidor notify test`.

use serde::{Deserialize, Serialize};

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[serde(rename_all = "kebab-case")]
pub enum Channel {
    #[display("mail")]
    Mail,
    #[display("ntfy")]
    Ntfy,
    #[display("webhook")]
    Webhook,
    #[display("heartbeat")]
    Heartbeat,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChannelTest {
    pub channel: Channel,
    /// Why the test has failed; `None` if the channel's server has accepted the message.
    pub error: Option<String>,
}
