//! The vault's status: one line of JSON on its socket, and the client that the daemon uses to read it.

use crate::vault::NewKeys;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::mail::holding::HoldRequest;
use thermidor_model::name::HomeName;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::time::timeout;

/// The longest response that is read, in bytes.
const RESPONSE_MAX: u64 = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Format of this record.
    pub version: u8,
    pub friends: BTreeMap<HomeName, FriendStatus>,
    /// Bytes of each home that is no longer a friend; `None` until they are counted.
    pub left: Option<BTreeMap<HomeName, u64>>,
}

/// The status of a friend's space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FriendStatus {
    pub used: u64,
    pub quota: u64,
    pub waiting: u64,
    /// When the friend's newest snapshot arrived, in milliseconds since the Unix epoch.
    pub newest: Option<u64>,
    pub announced: Vec<AnnouncedStatus>,
    /// When the friend was last connected, in milliseconds since the Unix epoch, or `None` if not since the vault's
    /// start.
    pub last_seen: Option<u64>,
    /// Open connections.
    pub connections: u32,
    /// The highest generation that the friend has shown with its key since the vault's start, or 0 if it has shown
    /// none.
    #[serde(rename = "generation_heard")]
    pub highest_generation: u64,
    /// The keys of a new kit that the friend has announced, signed with the confirmed kit.
    #[serde(rename = "kit_said")]
    pub announced_kit: Option<NewKeys>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_request: Option<HoldRequest>,
}

/// A deletion list that a friend has announced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedStatus {
    pub number: u64,
    pub folder: String,
    /// When the vault accepted the list, in milliseconds since the Unix epoch.
    pub announced: u64,
    pub blobs: usize,
    pub bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    #[error("no vault answers at {0}")]
    Io(PathBuf, #[source] io::Error),
    #[error("the vault has not reported its status in {} s", .0.as_secs())]
    Silent(Duration),
    #[error("can't read the vault's answer")]
    Unreadable(#[source] serde_json::Error),
}

impl Status {
    pub const VERSION: u8 = 1;

    /// Requests the status of the vault that uses this run folder, and waits at most `time_limit`.
    pub async fn fetch(run: &Path, time_limit: Duration) -> Result<Self, StatusError> {
        let path = run.join(super::STATUS_SOCKET);
        let request = async {
            let stream = UnixStream::connect(&path).await?;
            let mut text = Vec::new();
            stream.take(RESPONSE_MAX).read_to_end(&mut text).await?;
            Ok(text)
        };

        let text = timeout(time_limit, request).await.map_err(|_| StatusError::Silent(time_limit))?;
        let text = text.map_err(|e| StatusError::Io(path, e))?;
        serde_json::from_slice(&text).map_err(StatusError::Unreadable)
    }
}
