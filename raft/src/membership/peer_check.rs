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
const CONNECT_MAX: Duration = Duration::from_millis(2_500);
/// How long a member may take to answer, beside the time for its attempts to connect.
const ANSWER_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct CheckRequest {
    /// The caller's ports that are to be tried.
    ports: Vec<u16>,
}

#[derive(Serialize, Deserialize)]
struct CheckAnswer {
    now_ms: UnixMs,
    blocked: Vec<u16>,
}

/// What this member and another one have found out about each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCheck {
    pub node: NodeId,
    /// How far the other one's clock is ahead of this one's, ms.
    pub ahead_ms: i64,
    /// Ports of this machine that the other one does not reach.
    pub blocked_here: Vec<u16>,
}

/// The ports at which something keeps connections from the machine. One that is refused is only not in use, unless it
/// is `listening`.
async fn blocked(ip: IpAddr, ports: &[u16], listening: u16) -> Vec<u16> {
    let attempt = |port: u16| async move {
        let passes = match timeout(CONNECT_MAX, TcpStream::connect((ip, port))).await {
            Ok(Ok(_)) => true,
            Ok(Err(e)) => e.kind() == ErrorKind::ConnectionRefused && port != listening,
            Err(_) => false,
        };
        (!passes).then_some(port)
    };
    join_all(ports.iter().copied().take(PORTS_MAX).map(attempt)).await.into_iter().flatten().collect()
}

/// The time in the middle; of two the later one, because a machine without a battery starts in the past.
fn median(mut times: Vec<UnixMs>) -> Option<UnixMs> {
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

impl Node {
    /// Compares clocks with the other members, and has each try these ports of this machine. Members that do not
    /// answer are left out.
    pub async fn check_peers(&self, ports: &[u16]) -> Vec<PeerCheck> {
        let limit = if ports.is_empty() { ANSWER_MAX } else { 3 * ANSWER_MAX + CONNECT_MAX };
        let check = |node: NodeId| async move {
            let body = encode(&CheckRequest { ports: ports.to_vec() }).ok()?;
            let answer = self.pool().call(node, Lane::App, VERB, body, Instant::now() + limit).await.ok()?;
            let CheckAnswer { now_ms, blocked } = decode(&answer).ok()?;
            let ahead_ms = i64::try_from(i128::from(now_ms) - i128::from(unix_ms())).ok()?;
            Some(PeerCheck { node, ahead_ms, blocked_here: blocked })
        };
        let others = self.pool().addresses.all().into_keys().filter(|node| *node != self.id());
        join_all(others.map(check)).await.into_iter().flatten().collect()
    }

    /// The time that most members' clocks show, ms since 1970.
    pub async fn home_time_ms(&self) -> UnixMs {
        let peers = self.check_peers(&[]).await;
        let own = unix_ms();
        let times = peers.iter().map(|peer| own.saturating_add_signed(peer.ahead_ms));
        median(times.chain([own]).collect()).unwrap_or(own)
    }
}

/// Tries the caller's ports, only at the address that the home knows for it.
pub(crate) async fn answer(node: &Node, from: NodeId, body: &[u8]) -> Result<Bytes, RequestError> {
    let CheckRequest { ports } = decode(body)?;
    let address = node.pool().addresses.all().get(&from).copied();
    let address =
        address.ok_or_else(|| RequestError::Failed("the caller's address is not known yet".into()))?;
    let blocked = blocked(address.ip(), &ports, address.port()).await;
    encode(&CheckAnswer { now_ms: unix_ms(), blocked })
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
