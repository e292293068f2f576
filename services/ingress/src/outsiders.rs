//! Keeps the names of the LAN closed when the web server sees its gateway in place of a client. A client from outside
//! then comes from a port that no other connection has, and `web/lan_only.json` refuses those ports. An app's
//! name server is closed to the same clients.

use super::routes::Routes;
use super::tcp;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use thermidor_network::{DNS_PORT, lan_prefixes};
use tokio::net::TcpStream;

/// The kernel never chooses these ports, and a UDP client's own is not kept if it is so low.
const PORT_FIRST: u16 = 600;
const PORTS: u16 = 400;

static TRIED: AtomicU16 = AtomicU16::new(0);

/// Whether the web server would refuse the names of the LAN to this address.
pub fn is_outsider(client: IpAddr) -> bool {
    match client.to_canonical() {
        IpAddr::V4(ip) => {
            let is_shared = matches!(ip.octets(), [100, 64..=127, _, _]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        IpAddr::V6(ip) if ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local() => false,
        IpAddr::V6(ip) => {
            !lan_prefixes().is_ok_and(|own| own.iter().any(|prefix| ip.segments().starts_with(prefix)))
        }
    }
}

/// Whether a client from outside asks at an app's port 53. An open resolver is used to flood others, and over IPv6 no
/// forward in the router is needed to reach it.
pub fn is_outsider_at_dns(routes: &Routes, published: u16, client: IpAddr) -> bool {
    published == DNS_PORT && routes.has_name_server() && is_outsider(client)
}

/// Connects from one of the outsiders' ports. Fails if all are in use.
pub async fn connect_outsider(
    gateway: IpAddr,
    backend: SocketAddr,
    within: Duration,
) -> io::Result<TcpStream> {
    for _ in 0..PORTS {
        let port = PORT_FIRST + TRIED.fetch_add(1, Ordering::Relaxed) % PORTS;
        let socket = Socket::new(Domain::for_address(backend), Type::STREAM.nonblocking(), None)?;
        // Neither a closed connection nor this one may keep the port from being used.
        socket.set_reuse_address(true)?;
        let connected = match socket.bind(&SocketAddr::new(gateway, port).into()) {
            Ok(()) => tcp::connect_socket(socket, backend, within).await,
            Err(e) => Err(e),
        };
        match connected {
            Err(e) if matches!(e.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => {}
            connected => return connected,
        }
    }
    Err(io::Error::new(ErrorKind::AddrInUse, "all ports for clients from outside are in use"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_addresses_are_outside() {
        for inside in ["10.1.2.3", "100.127.0.1", "127.0.0.1", "::ffff:192.168.1.2", "fd00::1", "fe80::1"] {
            assert!(!is_outsider(inside.parse().unwrap()), "{inside}");
        }
        for outside in ["192.0.2.1", "100.128.0.1", "::ffff:192.0.2.1", "2001:db8:dead:beef::1"] {
            assert!(is_outsider(outside.parse().unwrap()), "{outside}");
        }
    }

    #[tokio::test]
    async fn an_outsider_comes_from_its_ports_or_not_at_all() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = listener.local_addr().unwrap();
        match connect_outsider(backend.ip(), backend, Duration::from_secs(20)).await {
            Ok(_open) => assert!((600..=999).contains(&listener.accept().await.unwrap().1.port())),
            Err(e) => assert_eq!(e.kind(), ErrorKind::PermissionDenied, "such ports take root"),
        }
    }
}
