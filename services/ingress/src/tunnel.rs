//! A tunnel between the ingresses of two radiators: one mutually authenticated TLS connection per client. The caller
//! sends an opening frame, the receiver accepts or refuses it.

use super::client_sharing::SHARING_OPENING;
use super::connection::{connect_to_container, refusal};
use super::copy;
use super::dial::{ConnectError, PEER_TIMEOUT, dial_member};
use super::routes::Destination;
use super::shared::Shared;
use super::tcp;
use super::udp::LINK_OPENING;
use crate::session_registry::{AddressLease, SessionGuard, SessionLease};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::slowness;
use thermidor_model::{NodeId, ServiceName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, client, server};

/// The first bytes of the opening frame; they identify the version of both frames.
const MAGIC: [u8; 4] = *b"TMI1";
/// The longest opening frame without its magic and length, in bytes.
const FRAME_MAX: usize = 256;

/// The length of the response, which is a verdict and an epoch.
const RESPONSE_BYTES: usize = 9;
const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;
const PAUSED: u8 = 2;

/// How long a peer may take to open its tunnel.
const OPENING_TIMEOUT: Duration = Duration::from_secs(2);

/// The opening frame: what the tunnel is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelRequest {
    pub service: ServiceName,
    pub published: u16,
    /// The epoch that the caller knows; a receiver that only knows an older one refuses.
    pub epoch: u64,
    pub client: SocketAddr,
    /// The address to which the client connected.
    pub server: SocketAddr,
    /// If that is the floating address, the epoch in which the caller has it.
    pub address_epoch: Option<u64>,
}

impl TunnelRequest {
    fn encode(&self) -> io::Result<Vec<u8>> {
        let body = postcard::to_vec(self).map_err(io::Error::other)?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend((body.len() as u16).to_le_bytes());
        bytes.extend(body);
        Ok(bytes)
    }
}

/// What a peer opens at the tunnel port.
#[derive(Debug, PartialEq, Eq)]
enum Opening {
    Tunnel(TunnelRequest),
    Datagrams,
    ClientSharing,
}

impl Opening {
    async fn read(from: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Self> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason.to_string());
        let mut head = [0; 6];
        from.read_exact(&mut head).await?;
        match head {
            LINK_OPENING => return Ok(Self::Datagrams),
            SHARING_OPENING => return Ok(Self::ClientSharing),
            _ => {}
        }

        let len = usize::from(u16::from_le_bytes([head[4], head[5]]));
        if head[..4] != MAGIC || len > FRAME_MAX {
            return Err(invalid("not the opening frame of a tunnel"));
        }

        let mut body = vec![0; len];
        from.read_exact(&mut body).await?;
        postcard::from_bytes(&body).map(Self::Tunnel).map_err(|e| invalid(&e.to_string()))
    }
}

/// Opens a tunnel to a member. Returns it with the epoch in which that member serves.
pub async fn open(
    link: &PeerTls,
    node: NodeId,
    address: SocketAddr,
    opening: &TunnelRequest,
) -> Result<(client::TlsStream<TcpStream>, u64), ConnectError> {
    let opened = async {
        let mut tls = dial_member(link, node, address).await?;
        let frame = opening.encode().map_err(|e| ConnectError::tunnel(node, &e))?;
        tls.write_all(&frame).await.map_err(|e| ConnectError::tunnel(node, &e))?;
        tls.flush().await.map_err(|e| ConnectError::tunnel(node, &e))?;

        let mut response = [0; RESPONSE_BYTES];
        tls.read_exact(&mut response).await.map_err(|e| ConnectError::tunnel(node, &e))?;
        let epoch = u64::from_le_bytes(response[1..].try_into().unwrap_or_default());
        match response[0] {
            ACCEPTED => Ok((tls, epoch)),
            PAUSED => Err(ConnectError::Paused),
            _ => Err(ConnectError::Peer { node }),
        }
    };

    tokio::time::timeout(slowness::stretched(PEER_TIMEOUT), opened)
        .await
        .unwrap_or(Err(ConnectError::Silent { node }))
}

/// Serves one connection on the tunnel port. Refuses peers that are not members, that send nothing, or that ask for a
/// service that this radiator does not serve.
pub async fn accept(shared: &Shared, stream: TcpStream, from: SocketAddr) {
    let opened = tokio::time::timeout(
        slowness::stretched(OPENING_TIMEOUT),
        shared.handshakes.run(receive_opening(shared, stream)),
    )
    .await;

    let (tls, opening) = match opened {
        Ok(Some(Ok((tls, _, Opening::Tunnel(opening))))) => (tls, opening),
        // Links stay open, so they do not count as tunnels.
        Ok(Some(Ok((tls, peer, Opening::ClientSharing)))) => {
            let serving = shared.sharing.clone().serve_holder(tls, peer);
            tokio::spawn(shared.ending.clone().run_until_cancelled_owned(serving));
            return;
        }
        Ok(Some(Ok((tls, peer, Opening::Datagrams)))) => {
            let serving = shared.udp.clone().serve_member(tls, peer);
            tokio::spawn(shared.ending.clone().run_until_cancelled_owned(serving));
            return;
        }
        Ok(None) => return tracing::debug!(%from, "closed a connection to the tunnel port for a newer one"),
        Ok(Some(Err(e))) if has_hung_up(&e) => {
            return tracing::debug!(%from, "a peer closed its connection to the tunnel port without opening a tunnel");
        }
        Ok(Some(Err(e))) => {
            return tracing::warn!(%from, error = %e, "refused a connection to the tunnel port");
        }
        Err(_) => {
            return tracing::warn!(%from, "closed a connection to the tunnel port: the peer did not open a tunnel in time");
        }
    };

    serve_tunnel(shared, tls, &opening).await;
}

/// Accepts or refuses a peer's request, and passes the data of an accepted tunnel until it ends.
async fn serve_tunnel(shared: &Shared, mut tls: server::TlsStream<TcpStream>, opening: &TunnelRequest) {
    let (response, reached) = match connect_for_peer(shared, opening).await {
        Ok((upstream, session)) => {
            (encode_response(ACCEPTED, session.lease().epoch), Some((upstream, session)))
        }
        Err(reason) => {
            tracing::debug!(service = %opening.service, %reason, "refused a tunnel");
            let verdict = if matches!(reason, ConnectError::Paused) { PAUSED } else { REFUSED };
            (encode_response(verdict, 0), None)
        }
    };
    let responding = async {
        tls.write_all(&response).await?;
        tls.flush().await
    };

    if let (Ok(()), Some((mut upstream, session))) = (responding.await, reached) {
        let certificates = tls.get_ref().1.peer_certificates().map(|certificates| certificates.to_vec());
        let end = tokio::select! {
            end = copy::copy_both_ways(&mut tls, &mut upstream, &session, shared) => end,
            () = shared.link.wait_until_refused(certificates.as_deref()) => copy::SessionEnd::Cut,
        };
        if end == copy::SessionEnd::Cut {
            // Queued data must not reach the client.
            let reset = tls.get_ref().0.set_zero_linger();
            reset.unwrap_or_else(|e| tracing::debug!(error = %e, "a cut tunnel was closed without reset"));
        }
    }
}

/// Whether the peer has merely closed the connection. `thermidor doctor` only tries the port, and an ingress gives up
/// an attempt when its routing table changes.
fn has_hung_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

fn encode_response(verdict: u8, epoch: u64) -> [u8; RESPONSE_BYTES] {
    let mut bytes = [verdict; RESPONSE_BYTES];
    bytes[1..].copy_from_slice(&epoch.to_le_bytes());
    bytes
}

/// Completes the TLS handshake, checks that the peer is a member, and reads what it opens.
async fn receive_opening(
    shared: &Shared,
    stream: TcpStream,
) -> io::Result<(server::TlsStream<TcpStream>, NodeId, Opening)> {
    let link = &shared.link;
    tcp::set_options(&stream)?;
    let mut tls = TlsAcceptor::from(link.server.clone()).accept(stream).await?;

    let peer = tls.get_ref().1.peer_certificates().and_then(|c| c.first()).and_then(|c| (link.peer_of)(c));
    let Some(member) = peer.filter(|peer| shared.routes().members.contains_key(peer)) else {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer is not a member of this home"));
    };

    let opening = Opening::read(&mut tls).await?;
    Ok((tls, member, opening))
}

/// Connects to the container for a peer, if this radiator may serve it.
async fn connect_for_peer(
    shared: &Shared,
    opening: &TunnelRequest,
) -> Result<(TcpStream, SessionGuard), ConnectError> {
    let routes = shared.routes();
    let (route, port) = routes
        .by_port(opening.published)
        .filter(|(route, _)| {
            route.name == opening.service && route.admits(opening.published, opening.client.ip())
        })
        .ok_or(ConnectError::Nowhere("no service publishes this port"))?;
    if route.epoch < opening.epoch {
        return Err(ConnectError::Nowhere("this radiator only knows an older epoch"));
    }

    let holds = |name: &ServiceName, epoch| shared.leases.holds(name, epoch);
    match routes.destination(shared.link.node, opening.published, 0, holds) {
        Destination::Here(backend) => {
            let stream =
                connect_to_container(shared, route, port, backend, opening.client, opening.server).await?;
            let address = opening.address_epoch.map(|epoch| AddressLease::OfPeer { epoch });
            let lease =
                SessionLease { service: route.name.clone(), epoch: route.epoch, needs_lease: true, address };
            Ok((stream, shared.registry.enter(lease).map_err(ConnectError::Unwatched)?))
        }
        Destination::Through(..) => Err(ConnectError::Nowhere("another radiator is active")),
        Destination::Nowhere(reason) => Err(refusal(shared, route, reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_peer_that_says_nothing_is_told_from_one_that_says_something_wrong() {
        let hangs_up = async |mut sent: &[u8]| has_hung_up(&Opening::read(&mut sent).await.unwrap_err());
        assert!(hangs_up(&b""[..]).await);
        assert!(!hangs_up(&b"GET / HTTP/1.1"[..]).await);
    }

    #[tokio::test]
    async fn tunnel_requests_survive_encoding_and_invalid_ones_are_refused() {
        let opening = TunnelRequest {
            service: "a".repeat(40).parse().unwrap(),
            published: 65535,
            epoch: u64::MAX,
            client: "[2001:db8::1]:65535".parse().unwrap(),
            server: "[2001:db8::2]:25".parse().unwrap(),
            address_epoch: Some(u64::MAX),
        };

        let bytes = opening.encode().unwrap();
        assert!(bytes.len() <= FRAME_MAX + 6, "{}", bytes.len());
        assert_eq!(Opening::read(&mut &bytes[..]).await.unwrap(), Opening::Tunnel(opening));

        assert!(Opening::read(&mut &bytes[..20]).await.is_err(), "cut short");
        for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"TMI1\xff\xff", b"TMI1\x03\x00\xff\xff\xff"] {
            assert!(Opening::read(&mut &garbage[..]).await.is_err());
        }
    }
}
