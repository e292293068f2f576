//! Reaches a container from its client's own address. Where that can't work or gets no answer, the container is
//! reached plainly: from the radiator's address on its network.

use super::outsiders::{connect_outsider, is_outsider};
use super::routes::PartAddress;
use super::tcp;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use thermidor_host::{ip_routes, slowness};
use thermidor_network::{CLIENT_MARK, PROBE_PORT, bridge_towards};
use tokio::net::{TcpStream, UdpSocket};

/// How long to wait for the response of a container's kernel.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a response stays valid for UDP, which has no handshake that would show a loss.
const RESPONSE_TTL: Duration = Duration::from_secs(2);
/// How long clients go the plain way before one of them waits for a response again.
const SILENCE_TTL: Duration = Duration::from_secs(30);
/// How long silence is reported if nobody tries again.
const SILENCE_REPORT_TTL: Duration = Duration::from_secs(600);
/// How long a UDP port counts as closed to IPv6. The kernel reports that only a few times a second.
const REFUSAL_TTL: Duration = Duration::from_secs(10);

/// A client's port below this is not taken over, because a program of the radiator may want it later.
const KEPT_PORT_MIN: u16 = 1024;

/// A group of clients of which a container answers all or none. A container with a VPN may have a route to the LAN
/// only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ClientClass {
    backend: IpAddr,
    is_udp: bool,
    is_ipv6: bool,
    is_private: bool,
}

impl ClientClass {
    fn of(part: PartAddress, client: IpAddr, is_udp: bool) -> Self {
        let is_private = match client {
            IpAddr::V4(ip) => ip.is_private(),
            IpAddr::V6(ip) => ip.is_unique_local(),
        };
        Self { backend: part.plain.ip(), is_udp, is_ipv6: client.is_ipv6(), is_private }
    }
}

/// Connects to containers from their clients' addresses, and remembers where that gets no response.
#[derive(Default)]
pub struct ClientSources {
    /// Whether the last try was answered, and when that was.
    attempts: Mutex<BTreeMap<ClientClass, (bool, Instant)>>,
    /// This lock is held during a probe for UDP, so that a flood of new clients opens one socket and not one each.
    probing: tokio::sync::Mutex<()>,
    refusing_ipv6: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Whether an address of this machine is the one on a bridge of its containers.
    gateways: Mutex<BTreeMap<IpAddr, bool>>,
}

impl ClientSources {
    /// Connects to a part from the client's address, or else plainly within `plain_timeout`. Even on the plain way the
    /// web server can tell which clients are outside the house.
    pub async fn connect(
        &self,
        part: PartAddress,
        client: IpAddr,
        is_web_server: bool,
        plain_timeout: Duration,
    ) -> io::Result<TcpStream> {
        let plainly = async {
            if is_web_server && is_outsider(client) {
                connect_outsider(source_towards(part.plain.ip())?, part.plain, plain_timeout).await
            } else {
                tcp::connect(part.plain, plain_timeout).await
            }
        };

        let class = ClientClass::of(part, client, false);
        let backend = match self.backend_for(part, client) {
            Some(backend) if self.answers(class) != Some(false) => backend,
            _ => return plainly.await,
        };

        let mut tried = connect_as(client, backend).await;
        if tried.is_err() {
            let plain = plainly.await?;
            // The container may have begun to listen only now, or its backlog was full.
            tried = connect_as(client, backend).await;
            if let Err(e) = &tried {
                // An app that listens on IPv4 only is no fault.
                self.record_attempt(class, class.is_ipv6 && e.kind() == ErrorKind::ConnectionRefused);
                tracing::debug!(%client, %backend, error = %e, "no answer to the client's own address");
                return Ok(plain);
            }
        }

        self.record_attempt(class, true);
        tried
    }

    /// Returns where a client's datagrams go from its own address, or `None` if they go the plain way.
    pub async fn udp_backend(&self, part: PartAddress, client: IpAddr) -> Option<SocketAddr> {
        let backend = self.backend_for(part, client)?;
        let refused = self.refusing_ipv6.lock().get(&part.plain).copied();
        if backend.is_ipv6() && refused.is_some_and(|at| at.elapsed() < REFUSAL_TTL) {
            return None;
        }

        let class = ClientClass::of(part, client, true);
        if let Some(answers) = self.answers(class) {
            return answers.then_some(backend);
        }

        let _probing = self.probing.lock().await;
        if let Some(answers) = self.answers(class) {
            return answers.then_some(backend);
        }

        // Silence over UDP proves nothing, and a datagram must not arrive twice. TCP is answered in any case.
        let mut probed = backend;
        probed.set_port(PROBE_PORT);
        let error = connect_as(client, probed).await.err();
        let answers = error.is_none_or(|e| e.kind() == ErrorKind::ConnectionRefused);
        self.record_attempt(class, answers);
        answers.then_some(backend)
    }

    /// Records whether a UDP port is closed to IPv6 alone.
    pub fn record_ipv6_refusal(&self, part: PartAddress, is_refused: bool) {
        let mut refusing = self.refusing_ipv6.lock();
        refusing.remove(&part.plain);
        if is_refused {
            refusing.insert(part.plain, Instant::now());
        }
    }

    /// Returns the containers that have not answered a client's address. Forgets the containers that no longer run.
    pub fn silent(&self, runs: impl Fn(IpAddr) -> bool) -> BTreeSet<IpAddr> {
        self.refusing_ipv6.lock().retain(|_, at| at.elapsed() < REFUSAL_TTL);

        let mut attempts = self.attempts.lock();
        attempts.retain(|class, (_, at)| runs(class.backend) && at.elapsed() < SILENCE_REPORT_TTL);
        attempts.iter().filter(|(_, (answered, _))| !answered).map(|(class, _)| class.backend).collect()
    }

    fn answers(&self, class: ClientClass) -> Option<bool> {
        let (answered, at) = *self.attempts.lock().get(&class)?;
        let lifetime = if answered { RESPONSE_TTL } else { SILENCE_TTL };
        (at.elapsed() < lifetime).then_some(answered)
    }

    fn record_attempt(&self, class: ClientClass, answered: bool) {
        self.attempts.lock().insert(class, (answered, Instant::now()));
    }

    fn backend_for(&self, part: PartAddress, client: IpAddr) -> Option<SocketAddr> {
        let backend = if client.is_ipv6() { part.ipv6? } else { part.plain };
        let is_possible = backend.is_ipv6() == client.is_ipv6() && !backend.ip().is_loopback();
        (is_possible && !self.is_on_this_machine(client)).then_some(backend)
    }

    /// Whether the client is on this machine. A container's response to such an address would not pass the ingress.
    fn is_on_this_machine(&self, client: IpAddr) -> bool {
        if client.is_loopback() || matches!(client, IpAddr::V6(ip) if ip.is_unicast_link_local()) {
            return true;
        }

        // A client of another radiator may have no route here.
        let Ok(source) = source_towards(client) else { return false };
        let IpAddr::V4(gateway) = source else { return source == client };
        let is_gateway = || bridge_towards(gateway).is_ok_and(|bridge| bridge.is_some());
        source == client || *self.gateways.lock().entry(source).or_insert_with(is_gateway)
    }
}

/// The address from which this machine reaches another. Nothing is sent.
pub fn source_towards(ip: IpAddr) -> io::Result<IpAddr> {
    ip_routes::source_towards(SocketAddr::new(ip, PROBE_PORT))
}

/// A socket that may have a client's address, and whose replies the firewall leads back.
fn transparent_socket(backend: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(backend), kind.nonblocking(), None)?;
    match backend {
        SocketAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
        SocketAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
    }
    socket.set_mark(CLIENT_MARK)?;
    Ok(socket)
}

/// The kernel chooses the port: the client's own may be in use towards another radiator, or from an earlier attempt.
async fn connect_as(client: IpAddr, backend: SocketAddr) -> io::Result<TcpStream> {
    let socket = transparent_socket(backend, Type::STREAM)?;
    socket.bind(&SocketAddr::new(client, 0).into())?;
    tcp::connect_socket(socket, backend, slowness::stretched(RESPONSE_TIMEOUT)).await
}

/// Opens a socket to a container, from the address of `client` if there is one. It has the client's port too unless
/// that is taken, because apps pass the port on to their peers.
pub fn open_udp(client: Option<SocketAddr>, backend: SocketAddr) -> io::Result<UdpSocket> {
    let socket = match client {
        Some(client) => {
            let socket = transparent_socket(backend, Type::DGRAM)?;
            if client.port() < KEPT_PORT_MIN || socket.bind(&client.into()).is_err() {
                socket.bind(&SocketAddr::new(client.ip(), 0).into())?;
            }
            socket
        }
        None => Socket::new(Domain::for_address(backend), Type::DGRAM.nonblocking(), None)?,
    };

    socket.connect(&backend.into())?;
    UdpSocket::from_std(socket.into())
}
