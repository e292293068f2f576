//! Keeps clients from outside the house away from what is not meant for them.
//!
//! Published ports refuse them over IPv6, and an app's name server also over IPv4. When the web server sees its
//! gateway in place of such a client, the client comes from a port that no other connection has, and
//! `web/lan_only.json` refuses those ports.

use super::routes::Routes;
use super::tcp;
use socket2::{Domain, Socket, Type};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::lan::is_in_lan;
use thermidor_network::{DNS_PORT, LanPrefix, lan_prefixes};
use tokio::net::TcpStream;

/// The first of the outsiders' ports. The kernel never chooses them, and a UDP client's own port is not kept if it is
/// so low.
const PORT_FIRST: u16 = 600;
const PORT_COUNT: u16 = 400;

static PORTS_TRIED: AtomicU16 = AtomicU16::new(0);

/// How long the LAN's prefixes are cached. Providers change them, but reading them for each datagram would be slow.
const PREFIXES_MAX_AGE: Duration = Duration::from_millis(200);

thread_local! {
    static PREFIXES: RefCell<Option<(Instant, BTreeSet<LanPrefix>)>> = const { RefCell::new(None) };
}

pub fn is_outsider(client: IpAddr) -> bool {
    PREFIXES.with_borrow_mut(|known| {
        known.take_if(|(read_at, _)| read_at.elapsed() > PREFIXES_MAX_AGE);
        let (_, prefixes) = known.get_or_insert_with(|| {
            let read = lan_prefixes().inspect_err(|e| {
                tracing::warn!(error = %e, "can't read the LAN's IPv6 prefixes, so their clients count as outside");
            });
            (Instant::now(), read.unwrap_or_default())
        });
        !is_in_lan(client, prefixes.iter())
    })
}

/// Whether a client that has reached this radiator at a port of `service` is turned away. Over IPv4 it has come
/// through a forward that somebody has made, whereas IPv6 needs none.
pub fn is_refused(routes: &Routes, service: &ServiceName, published: u16, client: IpAddr) -> bool {
    let is_closed = client.to_canonical().is_ipv6() && !routes.open_to_internet.contains(service);
    (is_closed && is_outsider(client)) || is_outsider_at_dns(routes, published, client)
}

/// Whether a client from outside asks at an app's port 53. An open resolver is used to flood others.
pub fn is_outsider_at_dns(routes: &Routes, published: u16, client: IpAddr) -> bool {
    published == DNS_PORT && routes.has_name_server() && is_outsider(client)
}

/// Connects from one of the outsiders' ports. Fails if all are in use.
pub async fn connect_outsider(
    gateway: IpAddr,
    backend: SocketAddr,
    timeout: Duration,
) -> io::Result<TcpStream> {
    for _ in 0..PORT_COUNT {
        let port = PORT_FIRST + PORTS_TRIED.fetch_add(1, Ordering::Relaxed) % PORT_COUNT;
        let socket = Socket::new(Domain::for_address(backend), Type::STREAM.nonblocking(), None)?;
        // Neither a closed connection nor this one may keep the port from being used.
        socket.set_reuse_address(true)?;

        let connected = match socket.bind(&SocketAddr::new(gateway, port).into()) {
            Ok(()) => tcp::connect_socket(socket, backend, timeout).await,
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
