//! Connects to a container or to another member's ingress, and says why that fails.

use super::tcp;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::slowness;
use thermidor_model::NodeId;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How long connecting to a container or peer may take before the next attempt.
pub const DIAL_TIMEOUT: Duration = Duration::from_millis(400);
/// How long to wait for a peer's response. A silent peer is dead or busy, so the connection is parked and tries again.
pub const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

/// Why an attempt to reach the service failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{0}")]
    Nowhere(&'static str),
    #[error("can't reach {address}: {source}")]
    Unreached { address: SocketAddr, source: io::Error },
    #[error("the tunnel to member {node} failed: {reason}")]
    Tunnel { node: NodeId, reason: String },
    #[error("member {node} does not serve it at the moment")]
    Peer { node: NodeId },
    #[error("a lease is paused")]
    Paused,
    #[error("member {node} did not answer in time")]
    Silent { node: NodeId },
    #[error("{} answered at the address of member {wanted}", .found.as_ref().map_or("a stranger".to_owned(), |it| format!("member {it}")))]
    Stranger {
        wanted: NodeId,
        /// The member that the certificate belongs to, or `None` if it belongs to no member of this home.
        found: Option<NodeId>,
    },
    #[error("the service closed the connection before its greeting")]
    NoGreeting,
    #[error("can't watch the service's volumes: {0}")]
    Unwatched(io::Error),
}

impl ConnectError {
    pub(super) fn tunnel(node: NodeId, error: &dyn std::fmt::Display) -> Self {
        ConnectError::Tunnel { node, reason: error.to_string() }
    }
}

pub async fn dial(address: SocketAddr) -> Result<TcpStream, ConnectError> {
    let dialled = tcp::connect(address, slowness::stretched(DIAL_TIMEOUT)).await;
    dialled.map_err(|source| ConnectError::Unreached { address, source })
}

/// Connects to a member's tunnel port, and checks that this member answers there.
pub async fn dial_member(
    link: &PeerTls,
    node: NodeId,
    address: SocketAddr,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let stream = dial(address).await?;
    let tls = TlsConnector::from(link.client.clone())
        .connect(link.server_name.clone(), stream)
        .await
        .map_err(|e| ConnectError::tunnel(node, &e))?;

    let peer = tls.get_ref().1.peer_certificates().and_then(|c| c.first()).and_then(|c| (link.peer_of)(c));
    if peer != Some(node) {
        return Err(ConnectError::Stranger { wanted: node, found: peer });
    }
    Ok(tls)
}
