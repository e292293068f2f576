//! The result of `thermidor notify test`.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Channel {
    Mail,
    Ntfy,
    Webhook,
    Heartbeat,
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mail => "mail",
            Self::Ntfy => "ntfy",
            Self::Webhook => "webhook",
            Self::Heartbeat => "heartbeat",
        })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChannelTest {
    pub channel: Channel,
    /// `None`: its server has accepted the message.
    pub error: Option<String>,
}
