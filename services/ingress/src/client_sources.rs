//! Reaches a container from its client's own address. Where that can't work or gets no answer, the container is reached
//! plainly: from the radiator's address on its network.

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

/// Limit for the answer of a container's kernel.
const ANSWER_MAX: Duration = Duration::from_millis(250);
/// How long an answer counts for UDP, which has no handshake that would show a loss.
const ANSWER_COUNTS: Duration = Duration::from_secs(2);
/// How long clients go the plain way before one of them waits for an answer again.
const SILENCE_COUNTS: Duration = Duration::from_secs(30);
/// How long silence is reported if nobody tries again.
const SILENCE_TOLD: Duration = Duration::from_secs(600);
/// How long a UDP port counts as closed to IPv6. The kernel says so only a few times a second.
const REFUSAL_COUNTS: Duration = Duration::from_secs(10);
/// A client's lower port is not taken over: a program of the radiator may want it later.
const KEPT_PORT_MIN: u16 = 1024;

/// Clients that a container answers all, or not at all. One with a VPN may have a route to the LAN only.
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

#[derive(Default)]
pub struct ClientSources {
    /// Whether the last try was answered, and when that was.
    tries: Mutex<BTreeMap<ClientClass, (bool, Instant)>>,
    /// Held during a probe for UDP: a flood of new clients opens one socket for that, not one each.
    probing: tokio::sync::Mutex<()>,
    refusing_ipv6: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Whether an address of this machine is the one on a bridge of its containers.
    gateways: Mutex<BTreeMap<IpAddr, bool>>,
}

impl ClientSources {
    /// `plain_max` limits the plain way. On that way the web server is still told who is outside.
    pub async fn connect(
        &self,
        part: PartAddress,
        client: IpAddr,
        is_web_server: bool,
        plain_max: Duration,
    ) -> io::Result<TcpStream> {
        let plainly = async {
            if is_web_server && is_outsider(client) {
                connect_outsider(source_towards(part.plain.ip())?, part.plain, plain_max).await
            } else {
                tcp::connect(part.plain, plain_max).await
            }
        };
        let class = ClientClass::of(part, client, false);
        let Some(backend) = self.backend_for(part, client).filter(|_| self.answers(class) != Some(false))
        else {
            return plainly.await;
        };
        let mut tried = connect_as(client, backend).await;
        if tried.is_err() {
            let plain = plainly.await?;
            // It may have begun to listen only now, or its backlog was full.
            tried = connect_as(client, backend).await;
            if let Err(e) = &tried {
                // An app that listens on IPv4 only is no fault.
                self.note(class, class.is_ipv6 && e.kind() == ErrorKind::ConnectionRefused);
                tracing::debug!(%client, %backend, error = %e, "no answer to the client's own address");
                return Ok(plain);
            }
        }
        self.note(class, true);
        tried
    }

    /// Where a client's datagrams go from its own address; `None`: they go the plain way.
    pub async fn udp_backend(&self, part: PartAddress, client: IpAddr) -> Option<SocketAddr> {
        let backend = self.backend_for(part, client)?;
        let refused = self.refusing_ipv6.lock().get(&part.plain).copied();
        if backend.is_ipv6() && refused.is_some_and(|at| at.elapsed() < REFUSAL_COUNTS) {
            return None;
        }
        let class = ClientClass::of(part, client, true);
        if let Some(answers) = self.answers(class) {
            return answers.then_some(backend);
        }
        let _alone = self.probing.lock().await;
        if let Some(answers) = self.answers(class) {
            return answers.then_some(backend);
        }
        // Silence over UDP proves nothing, and a datagram must not arrive twice. TCP is answered in any case.
        let mut probed = backend;
        probed.set_port(PROBE_PORT);
        let error = connect_as(client, probed).await.err();
        let answers = error.is_none_or(|e| e.kind() == ErrorKind::ConnectionRefused);
        self.note(class, answers);
        answers.then_some(backend)
    }

    /// Notes whether a UDP port is closed to IPv6 alone.
    pub fn note_ipv6_refusal(&self, part: PartAddress, is_refused: bool) {
        let mut refusing = self.refusing_ipv6.lock();
        refusing.remove(&part.plain);
        refusing.extend(is_refused.then(|| (part.plain, Instant::now())));
    }

    /// The containers that have not answered a client's address. Forgets those that no longer run.
    pub fn silent(&self, runs: impl Fn(IpAddr) -> bool) -> BTreeSet<IpAddr> {
        self.refusing_ipv6.lock().retain(|_, at| at.elapsed() < REFUSAL_COUNTS);
        let mut tries = self.tries.lock();
        tries.retain(|class, (_, at)| runs(class.backend) && at.elapsed() < SILENCE_TOLD);
        tries.iter().filter(|(_, (answered, _))| !answered).map(|(class, _)| class.backend).collect()
    }

    fn answers(&self, class: ClientClass) -> Option<bool> {
        let (answered, at) = *self.tries.lock().get(&class)?;
        (at.elapsed() < if answered { ANSWER_COUNTS } else { SILENCE_COUNTS }).then_some(answered)
    }

    fn note(&self, class: ClientClass, answered: bool) {
        self.tries.lock().insert(class, (answered, Instant::now()));
    }

    fn backend_for(&self, part: PartAddress, client: IpAddr) -> Option<SocketAddr> {
        let backend = if client.is_ipv6() { part.ipv6? } else { part.plain };
        let is_possible = backend.is_ipv6() == client.is_ipv6() && !backend.ip().is_loopback();
        (is_possible && !self.is_on_this_machine(client)).then_some(backend)
    }

    /// A container's answer to such an address would not pass the ingress.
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
fn transparent(backend: SocketAddr, kind: Type) -> io::Result<Socket> {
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
    let socket = transparent(backend, Type::STREAM)?;
    socket.bind(&SocketAddr::new(client, 0).into())?;
    tcp::connect_socket(socket, backend, slowness::stretched(ANSWER_MAX)).await
}

/// A socket to a container, from `client` if there is one. It has the client's port too unless that is taken: apps tell
/// it to their peers.
pub fn open_udp(client: Option<SocketAddr>, backend: SocketAddr) -> io::Result<UdpSocket> {
    let socket = match client {
        Some(client) => {
            let socket = transparent(backend, Type::DGRAM)?;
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
