//! What a home and its gateway say on a line after the vault's greeting, each as a length and JSON.
//!
//! The gateway begins with `Offer`. The home answers `Idle` to keep the line for a client, or `Send`. After `Ready`
//! and `Go`, or after `Connected`, the line carries only the connection's own bytes.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::gateway::Passage;
use thermidor_transport::{framed, read_text};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// How often a home repeats `Idle`. That also keeps the line in the tables of the NATs on its way.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(15);
/// How long a response, or the rest of a frame, may take. After that the line counts as dead.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a mail server may take to accept the gateway's connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// What a radiator can do for a client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub radiator: NodeId,
    /// The gateway's ports whose clients it accepts.
    pub accepts: BTreeSet<u16>,
    /// The accepted ports whose service runs on this radiator.
    pub serves: BTreeSet<u16>,
}

/// A client, as the gateway describes it. Whatever its address, a home must not take the client for one from the
/// home's own network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub port: u16,
    /// `None` for a caller of the vault, whose address the gateway's own ingress does not pass on.
    pub client: Option<SocketAddr>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FromHome {
    Idle(Standing),
    /// The service has taken the connection, and has not spoken yet.
    Reached,
    Ready,
    /// Asks the gateway to connect to port 25 at this address.
    Send(IpAddr),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FromGateway {
    Offer(Passage),
    Pong,
    Client(Arrival),
    /// The gateway sends this once for each client: as soon as the client has sent something, or else after `Ready`.
    Go,
    Connected,
    /// The gateway will not connect.
    Refused(String),
    /// The gateway has tried to connect, and failed.
    Unreached(String),
}

/// Waits until a frame begins, or the line ends. Unlike [`read`] it may be cancelled.
pub(super) async fn readable(line: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
    line.fill_buf().await.map(drop)
}

pub(super) async fn read<T: DeserializeOwned>(line: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    Ok(serde_json::from_slice(&timeout(RESPONSE_TIMEOUT, read_text(line)).await??)?)
}

pub(super) async fn write(line: &mut (impl AsyncWrite + Unpin), frame: &impl Serialize) -> io::Result<()> {
    write_before(line, frame, &[]).await
}

/// Sends a frame and the first bytes of a connection in one packet.
pub(super) async fn write_before(
    line: &mut (impl AsyncWrite + Unpin),
    frame: &impl Serialize,
    first: &[u8],
) -> io::Result<()> {
    let bytes = [&framed(frame)?, first].concat();
    let written = async {
        line.write_all(&bytes).await?;
        line.flush().await
    };
    timeout(RESPONSE_TIMEOUT, written).await?
}

pub(super) fn out_of_turn() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other end has sent a message out of turn")
}
