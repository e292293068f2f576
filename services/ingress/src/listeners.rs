//! The listeners of the ingress. They follow the routing table; a port that another program occupies is tried again.

use super::address_drain::syn_filter;
use super::connection_limits::{ClientLimits, ClientOrigin};
use super::open_clients::ConnectionEnds;
use super::outsiders::is_refused;
use super::rare_event::rare_event;
use super::shared::Shared;
use super::{connection, gateway, tcp, tunnel, udp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockRef, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::owned_descriptor::watch_readable;
use thermidor_network::PortHolder;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The delay before listening on an occupied port is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How many connections the kernel queues before they are accepted.
const BACKLOG: i32 = 1024;
/// The delay after a failed accept, as when no file descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// For how many occupied ports at a time the occupying program is looked up. A lookup reads every process, and a
/// published range may have hundreds of ports.
const HOLDERS_MAX: usize = 16;

/// A port to listen on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenPort {
    /// A service's published port.
    Published(SocketAddr),
    Tunnel(SocketAddr),
    /// A port for the home's web server.
    Inner(SocketAddr),
    /// Where mail's connections to other servers arrive, for the gateway.
    Outgoing(SocketAddr),
    Udp(SocketAddr),
}

impl ListenPort {
    pub fn address(self) -> SocketAddr {
        match self {
            Self::Published(address)
            | Self::Tunnel(address)
            | Self::Inner(address)
            | Self::Outgoing(address)
            | Self::Udp(address) => address,
        }
    }

    fn is_udp(self) -> bool {
        matches!(self, Self::Udp(_))
    }
}

/// Unlike tokio's listener, this one leaves its connections free to go to another runtime.
type TcpListener = AsyncFd<Socket>;

#[derive(Clone)]
enum PortSocket {
    Tcp(Arc<TcpListener>),
    Udp(Arc<UdpSocket>),
}

/// A listening socket, and the task that accepts its connections.
struct OpenPort {
    socket: PortSocket,
    task: JoinHandle<()>,
}

/// All listening sockets of the ingress, and the ports that could not be opened.
pub struct Listeners {
    open: BTreeMap<ListenPort, OpenPort>,
    failed: BTreeMap<ListenPort, String>,
    retry_at: Instant,
    /// The limits of open clients. `tunnels` limits the open tunnels.
    clients: ClientLimits,
    tunnels: Arc<Semaphore>,
    /// For each listener that has a filter, the address at which new connections get no answer.
    held_back: BTreeMap<SocketAddr, IpAddr>,
}

impl Listeners {
    /// Starts without listeners, and allows at most `connections_max` clients and as many tunnels.
    pub fn new(connections_max: usize) -> Self {
        Self {
            open: BTreeMap::new(),
            failed: BTreeMap::new(),
            retry_at: Instant::now(),
            clients: ClientLimits::new(connections_max),
            tunnels: Arc::new(Semaphore::new(connections_max)),
            held_back: BTreeMap::new(),
        }
    }

    /// Opens the wanted listeners and closes the others.
    pub fn follow(&mut self, shared: &Shared, wanted: &BTreeSet<ListenPort>) {
        self.open.retain(|port, OpenPort { task, .. }| {
            let keep = wanted.contains(port) && !task.is_finished();
            if !keep {
                task.abort();
            }
            keep
        });
        self.failed.retain(|port, _| wanted.contains(port));

        let is_retry_due = Instant::now() >= self.retry_at;
        let mut refusals = 0;
        for port in wanted {
            let known = self.open.contains_key(port) || (self.failed.contains_key(port) && !is_retry_due);
            if known {
                continue;
            }

            match open_socket(*port) {
                Ok(socket) => {
                    if self.failed.remove(port).is_some() {
                        tracing::info!(address = %port.address(), "listening now");
                    }
                    let task = self.spawn(shared.clone(), *port, socket.clone());
                    self.open.insert(*port, OpenPort { socket, task });
                }
                Err(e) => {
                    self.failed.entry(*port).or_insert_with(|| {
                        refusals += 1;
                        if refusals > HOLDERS_MAX {
                            return e.to_string();
                        }
                        let reason = describe_failure(*port, &e);
                        tracing::warn!(address = %port.address(), reason, "can't listen on this address; trying again");
                        reason
                    });
                }
            }
        }

        if is_retry_due {
            self.retry_at = Instant::now() + RETRY_DELAY;
        }
    }

    pub fn limits(&self) -> &ClientLimits {
        &self.clients
    }

    fn published(&self) -> impl Iterator<Item = (SocketAddr, &TcpListener)> {
        self.open.iter().filter_map(|(port, open)| match (port, &open.socket) {
            (ListenPort::Published(at), PortSocket::Tcp(listener)) => Some((*at, &**listener)),
            _ => None,
        })
    }

    /// Has the kernel ignore new connections to the address that `address_for` returns for each published port.
    /// Connections to all other addresses are let in.
    pub fn hold_back(&mut self, address_for: impl Fn(u16) -> Option<IpAddr>) {
        let mut held_back = BTreeMap::new();
        for (at, listener) in self.published() {
            let wanted = address_for(at.port()).filter(|ip| ip.is_ipv4() == at.is_ipv4());
            if let Some(ip) = wanted {
                held_back.insert(at, ip);
            }
            if self.held_back.get(&at) == wanted.as_ref() {
                continue;
            }

            let socket = SockRef::from(listener);
            let _it_may_have_none = socket.detach_filter();
            if let Some(ip) = wanted
                && let Err(e) = socket.attach_filter(&syn_filter(ip))
            {
                tracing::warn!(address = %at, error = %e, "can't hold new clients back: some may be reset when the floating address moves");
            }
        }
        self.held_back = held_back;
    }

    /// Whether clients have connected that were not accepted yet.
    pub fn has_backlog(&self) -> bool {
        let mut sockets: Vec<PollFd<'_>> =
            self.published().map(|(_, listener)| PollFd::new(listener, PollFlags::IN)).collect();
        poll(&mut sockets, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) != Ok(0)
    }

    /// Whether it is time to retry a port that could not be opened.
    pub fn retry_due(&self) -> bool {
        !self.failed.is_empty() && Instant::now() >= self.retry_at
    }

    /// Returns the time until the next retry, or `None` if all ports are open.
    pub fn retry_in(&self) -> Option<Duration> {
        (!self.failed.is_empty()).then(|| self.retry_at.saturating_duration_since(Instant::now()))
    }

    pub fn listening(&self, udp: bool) -> Vec<SocketAddr> {
        self.open.keys().filter(|port| port.is_udp() == udp).map(|port| port.address()).collect()
    }

    /// The addresses that cannot be opened, and why.
    pub fn failed(&self, udp: bool) -> BTreeMap<SocketAddr, String> {
        let failed = self.failed.iter().filter(|(port, _)| port.is_udp() == udp);
        failed.map(|(port, reason)| (port.address(), reason.clone())).collect()
    }

    fn spawn(&self, shared: Shared, port: ListenPort, socket: PortSocket) -> JoinHandle<()> {
        match (socket, port) {
            (PortSocket::Udp(socket), _) => tokio::spawn(shared.udp.serve_port(socket, port.address())),
            (PortSocket::Tcp(listener), ListenPort::Tunnel(at)) => {
                tokio::spawn(accept_tunnels(shared, listener, at, self.tunnels.clone()))
            }
            (PortSocket::Tcp(listener), _) => {
                tokio::spawn(accept_clients(shared, listener, port, self.clients.clone()))
            }
        }
    }
}

/// While the port has no room, further connections wait in the kernel's backlog.
async fn accept_clients(shared: Shared, listener: Arc<TcpListener>, port: ListenPort, limits: ClientLimits) {
    let shared = Arc::new(shared);
    let at = port.address();
    let is_inner = matches!(port, ListenPort::Inner(_));
    if let Err(e) = tcp::set_options(&*listener) {
        tracing::debug!(address = %at, error = %e, "can't set the clients' options on their listener");
    }

    loop {
        limits.wait_for_room(at.port()).await;
        let (stream, from) = accept(&listener, at).await;
        if matches!(port, ListenPort::Outgoing(_)) {
            gateway::connect_outgoing(&shared, &limits, stream, from);
            continue;
        }

        let routes = shared.routes();
        if is_inner && routes.web_server != Some(from.ip()) {
            tracing::debug!(%from, address = %at, "closed a connection to a port that is the web server's alone");
            continue;
        }
        let route = routes.by_port(at.port());
        if route.is_none_or(|(route, _)| is_refused(&routes, &route.name, at.port(), from.ip())) {
            tracing::debug!(%from, address = %at, "closed a connection to a port that is not open to its client");
            continue;
        }

        spawn_client(&shared, &limits, stream, from);
    }
}

/// Counts a client at once, and serves it in a task of its own.
fn spawn_client(shared: &Arc<Shared>, limits: &ClientLimits, stream: TcpStream, from: SocketAddr) {
    let Ok(server) = stream.local_addr() else { return };
    // A client over its share can't wait, because the clients behind it in the backlog would wait too.
    let Some(permit) = limits.admit(ClientOrigin::new(server.port(), from.ip())) else {
        return tracing::debug!(%from, address = %server, "closed a connection: its source has too many");
    };

    let entry = shared.clients.enter(ConnectionEnds { client: from, server });
    let threads = &shared.threads;
    let shared = shared.clone();
    threads.spawn(stream, move |stream| async move {
        tokio::select! {
            biased;
            () = rare_event(shared.ending.cancelled()) => {}
            () = connection::serve(&shared, stream, from, server, entry) => {}
        }
        drop(permit);
    });
}

/// Without a free permit, further connections wait in the kernel's backlog.
async fn accept_tunnels(shared: Shared, listener: Arc<TcpListener>, at: SocketAddr, permits: Arc<Semaphore>) {
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let (stream, from) = accept(&listener, at).await;
        let threads = &shared.threads;
        let shared = shared.clone();
        threads.spawn(stream, move |stream| async move {
            shared.ending.run_until_cancelled(tunnel::accept(&shared, stream, from)).await;
            drop(permit);
        });
    }
}

async fn accept(listener: &TcpListener, address: SocketAddr) -> (TcpStream, SocketAddr) {
    let next = |listener: &Socket| {
        let (socket, from) = listener.accept4(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)?;
        Ok((socket.into(), from.as_socket().ok_or(io::ErrorKind::InvalidData)?))
    };
    loop {
        match listener.async_io(Interest::READABLE, next).await {
            Ok(accepted) => return accepted,
            Err(e) => {
                tracing::warn!(%address, error = %e, "can't accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        for port in self.open.values() {
            port.task.abort();
        }
    }
}

fn open_socket(port: ListenPort) -> io::Result<PortSocket> {
    if port.is_udp() {
        return Ok(PortSocket::Udp(Arc::new(udp::listen(port.address())?)));
    }
    Ok(PortSocket::Tcp(Arc::new(listen(port)?)))
}

/// Why a listener could not be opened, for people.
fn describe_failure(port: ListenPort, error: &io::Error) -> String {
    let holder = match error.kind() {
        io::ErrorKind::AddrInUse => PortHolder::in_the_way_of(port.address(), port.is_udp()),
        _ => None,
    };
    holder.map_or_else(|| error.to_string(), |holder| holder.to_string())
}

fn listen(port: ListenPort) -> io::Result<TcpListener> {
    let address = port.address();
    let socket = Socket::new(socket2::Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        // A published port has a listener of its own for IPv4.
        socket.set_only_v6(matches!(port, ListenPort::Published(_)))?;
    }

    // This lets the kernel send a reset from an address that has already left this machine. Otherwise clients would
    // never notice that their connection is dead.
    let set = if address.is_ipv6() {
        socket.set_ip_transparent_v6(true)
    } else {
        socket.set_ip_transparent_v4(true)
    };
    set.unwrap_or_else(
        |e| tracing::debug!(%address, error = %e, "clients may keep waiting on dead connections when this address moves away"),
    );

    // After a kill, the ports still have connections in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    watch_readable(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr};

    #[tokio::test]
    async fn other_radiators_reach_the_tunnel_over_ipv4_and_ipv6() {
        let all = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        let port =
            |listener: &TcpListener| listener.get_ref().local_addr().unwrap().as_socket().unwrap().port();
        let tunnel = listen(ListenPort::Tunnel(all)).unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port(&tunnel))).unwrap();
        TcpStream::connect((Ipv6Addr::LOCALHOST, port(&tunnel))).unwrap();

        let published = listen(ListenPort::Published(all)).unwrap();
        listen(ListenPort::Published((Ipv4Addr::UNSPECIFIED, port(&published)).into())).unwrap();
    }
}
