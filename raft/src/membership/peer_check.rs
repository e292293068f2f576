//! What members can only find out together: whose clock is off, and whose firewall is in the way.

use crate::node::{Node, decode, encode};
use crate::rpc::connection::{Lane, RequestError};
use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::NodeId;
use thermidor_model::name::UnixMs;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// The request between members.
pub(crate) const VERB: &str = "home/check";
/// The most ports that are tried for one request.
const PORTS_MAX: usize = 64;

/// How long a port may stay silent: long enough for a lost packet to be sent again.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a member may take to answer, beside the time for its attempts to connect.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct CheckRequest {
    /// The caller's ports that are to be tried.
    ports: Vec<u16>,
}

#[derive(Serialize, Deserialize)]
struct CheckResponse {
    now_ms: UnixMs,
    blocked: Vec<u16>,
}

/// What this member and another one have found out about each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCheck {
    pub node: NodeId,
    /// How far the other member's clock is ahead of this member's.
    pub ahead_ms: i64,
    /// The ports of this machine that the other member does not reach.
    pub blocked_here: Vec<u16>,
}

/// Returns the ports at which something keeps connections from the machine. A port that refuses the connection is
/// merely not in use, unless it is `listening`.
async fn blocked(ip: IpAddr, ports: &[u16], listening: u16) -> Vec<u16> {
    let attempt = |port: u16| async move {
        let is_reachable = match timeout(CONNECT_TIMEOUT, TcpStream::connect((ip, port))).await {
            Ok(Ok(_)) => true,
            Ok(Err(e)) => e.kind() == ErrorKind::ConnectionRefused && port != listening,
            Err(_) => false,
        };
        (!is_reachable).then_some(port)
    };
    join_all(ports.iter().copied().take(PORTS_MAX).map(attempt)).await.into_iter().flatten().collect()
}

/// Returns the median. Of two middle times it takes the later, because a machine without a battery starts in the past.
fn median(mut times: Vec<UnixMs>) -> Option<UnixMs> {
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

impl Node {
    /// Compares clocks with the other members, and has each try these ports of this machine. Members that do not
    /// answer are left out.
    pub async fn check_peers(&self, ports: &[u16]) -> Vec<PeerCheck> {
        let time_limit =
            if ports.is_empty() { RESPONSE_TIMEOUT } else { 3 * RESPONSE_TIMEOUT + CONNECT_TIMEOUT };
        let check = |node: NodeId| async move {
            let body = encode(&CheckRequest { ports: ports.to_vec() }).ok()?;
            let response =
                self.pool().call(node, Lane::App, VERB, body, Instant::now() + time_limit).await.ok()?;
            let CheckResponse { now_ms, blocked } = decode(&response).ok()?;
            let ahead_ms = i64::try_from(i128::from(now_ms) - i128::from(unix_ms())).ok()?;
            Some(PeerCheck { node, ahead_ms, blocked_here: blocked })
        };

        let others = self.pool().addresses.all().into_keys().filter(|node| *node != self.id());
        join_all(others.map(check)).await.into_iter().flatten().collect()
    }

    /// Returns the time that most members' clocks show, in milliseconds since 1970.
    pub async fn home_time_ms(&self) -> UnixMs {
        let peers = self.check_peers(&[]).await;
        let own = unix_ms();
        let times = peers.iter().map(|peer| own.saturating_add_signed(peer.ahead_ms));
        median(times.chain([own]).collect()).unwrap_or(own)
    }
}

/// Tries the caller's ports, only at the address that the home knows for it.
pub(crate) async fn handle_request(node: &Node, from: NodeId, body: &[u8]) -> Result<Bytes, RequestError> {
    let CheckRequest { ports } = decode(body)?;
    let address = node.pool().addresses.all().get(&from).copied();
    let address =
        address.ok_or_else(|| RequestError::Failed("the caller's address is not known yet".into()))?;
    let blocked = blocked(address.ip(), &ports, address.port()).await;
    encode(&CheckResponse { now_ms: unix_ms(), blocked })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_clock_that_is_off_does_not_change_the_homes_time() {
        assert_eq!(median(vec![1_000, 5, 1_001]), Some(1_000));
        assert_eq!(median(vec![1_000, 999_999, 1_001]), Some(1_001));
        assert_eq!(median(vec![1_000, 5]), Some(1_000));
    }

    #[tokio::test]
    async fn a_port_that_refuses_is_blocked_only_if_something_should_listen_there() {
        let open = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        // Bound, so that nobody else gets the port, but not listening.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let open = open.local_addr().unwrap();
        let closed = closed.local_addr().unwrap();

        let ports = [open.port(), closed.port()];
        assert_eq!(blocked(open.ip(), &ports, open.port()).await, [0; 0]);
        assert_eq!(blocked(open.ip(), &ports, closed.port()).await, [closed.port()]);
    }
}
