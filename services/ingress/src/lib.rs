//! The ingress process. Every radiator listens on the services' published ports and forwards connections to the active
//! radiator. While there is none, connections are parked, and while its lease is paused they are held. An app's
//! replies wait until its writes are on the replicas.
//!
//! [`run`] is the whole process. It follows the table of [`Routes`] that the daemon saves, and writes an
//! [`IngressStatus`] and a heartbeat ([`LastBeat`]) into the run folder. With [`ReplyLock`] the daemon finds out
//! whether replies still wait for a volume.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_ingress::IngressOptions;
//! use tokio_util::sync::CancellationToken;
//!
//! # async fn example(link: thermidor_fence::peer_tls::PeerTls, tunnel: std::net::SocketAddr) {
//! let run_dir = Path::new("/run/thermidor");
//! let options = IngressOptions::new(run_dir, &run_dir.join("leases"), link, tunnel);
//! thermidor_ingress::run(options, CancellationToken::new()).await;
//! # }
//! ```
//!
//! Unsafe code is allowed here in two places: for `IP_PKTINFO`, and to mark a socket that TLS has borrowed.

#![deny(unsafe_code)]

mod address_drain;
mod checkpoint;
mod client_mute;
mod client_sharing;
mod client_sources;
mod connection;
mod connection_limits;
mod copy;
mod dial;
mod gateway;
mod heartbeat;
mod kernel_events;
mod lease_watch;
mod listeners;
mod open_clients;
mod outsiders;
mod proxy_protocol;
mod rare_event;
mod reply_hold;
mod reply_locks;
mod retry_gate;
mod routes;
mod session_registry;
mod session_threads;
mod shared;
mod splice_pipes;
mod tcp;
mod tickle;
mod tunnel;
mod udp;
mod write_back;
mod write_barrier;

pub use address_drain::DrainStatus;
pub use gateway::GatewayStatus;
pub use heartbeat::{LastBeat, SILENT_INGRESS};
pub use reply_locks::ReplyLock;
pub use routes::{
    HeldVolume, LeavingAddress, PartRoute, PortRoute, ROUTES_FILE, ROUTES_VERSION, Route, Routes, RoutesError,
};
pub use write_back::WriteBackError;
pub use write_barrier::WriteBack;

use address_drain::AddressDrain;
use client_sharing::ClientSharing;
use client_sources::{ClientSources, source_towards};
use gateway::GatewayLines;
use heartbeat::Heartbeat;
use kernel_events::KernelEvents;
use listeners::{ListenPort, Listeners};
use open_clients::OpenClients;
use routes::RoutesFile;
use serde::{Deserialize, Serialize};
use session_registry::{Leases, SessionRegistry};
use session_threads::SessionThreads;
use shared::Shared;
use splice_pipes::{PIPES_MAX, SplicePipes};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::descriptors::raise_file_limit;
use thermidor_host::durable_file::write_volatile;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use thermidor_model::gateway::OUTGOING_PORT;
use thermidor_network::DNS_PORT;
use thermidor_network::floating_address::RemovedAddresses;
use thermidor_tls::UnfinishedHandshakes;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use udp::UdpRelay;
use write_barrier::WriteBarriers;

/// The file in the run folder with the ingress's status: where it listens and where it cannot.
pub const STATUS_FILE: &str = "ingress.json";

/// How often everything is checked during a drain, and without inotify while sessions are open.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often the routing table is checked without inotify.
const UNWATCHED_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How often everything is checked when nothing happens.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How many tunnels may be opened at once. A handshake costs some milliseconds of a slow CPU at either end; if too
/// many start together, all of them time out.
const DIALS_MAX: usize = 8;

#[derive(Clone)]
pub struct IngressOptions {
    /// The folder that has `routes.json`, and into which `ingress.json` is written. It is on a memory file system.
    pub run_dir: PathBuf,
    pub lease_page: PathBuf,
    /// The TLS identity for connections to other radiators.
    pub link: PeerTls,
    /// The address that accepts tunnels of other radiators.
    pub tunnel: SocketAddr,
    /// The addresses on which to listen for the published ports.
    pub listen: Vec<IpAddr>,
    /// The limit of connected clients, and of tunnels. More wait in the kernel's backlog. Each port and each source
    /// address has a share of the clients.
    pub connections_max: usize,
    /// What a held reply waits for.
    pub write_back: WriteBack,
}

impl IngressOptions {
    /// Listens on all addresses, with up to 4096 connections.
    pub fn new(run_dir: &Path, lease_page: &Path, link: PeerTls, tunnel: SocketAddr) -> Self {
        Self {
            run_dir: run_dir.to_path_buf(),
            lease_page: lease_page.to_path_buf(),
            link,
            tunnel,
            listen: vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
            connections_max: 4096,
            write_back: Arc::new(write_back::write_back),
        }
    }
}

/// The status of the ingress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressStatus {
    pub listening: Vec<SocketAddr>,
    /// The addresses on which the ingress cannot listen, and why. It keeps trying.
    pub failed: BTreeMap<SocketAddr, String>,
    /// Why the current routing table is unusable; the last valid one stays in use.
    pub table_fault: Option<String>,
    /// The state of the drain, while the routing table names an address that is leaving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainStatus>,
    /// The open UDP addresses. `listening` and `failed` are about TCP.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listening_udp: Vec<SocketAddr>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_udp: BTreeMap<SocketAddr, String>,
    /// Apps that see the radiator's address in place of a client's, because they did not answer a connection from the
    /// client's own address.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub clients_unseen: BTreeSet<ServiceName>,
    /// How many clients of the floating address's holder this ingress would reset if it got the address.
    #[serde(default)]
    pub clients_elsewhere: usize,
    /// The state of the gateway, while the daemon names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayStatus>,
}

impl IngressStatus {
    /// Reads what the ingress has written last. Returns `None` if there is nothing yet, or another version wrote
    /// something else.
    pub fn read(run_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(run_dir.join(STATUS_FILE)).ok()?).ok()
    }

    /// The TCP ports that the ingress can't open, and why. IPv4 and IPv6 share one entry.
    pub fn failed_ports(self) -> BTreeMap<u16, String> {
        self.failed.into_iter().map(|(at, reason)| (at.port(), reason)).collect()
    }
}

/// Runs the ingress until `ending` is cancelled. It needs no daemon: it follows the last valid table. The runtime
/// needs only one thread, for the ingress starts others for its sessions.
pub async fn run(options: IngressOptions, ending: CancellationToken) {
    raise_file_limit();
    let (publish, table) = watch::channel(Arc::new(Routes::default()));
    let (removed_addresses, following) = RemovedAddresses::follow();

    // The tasks are in a set, so that they end with this future, in whichever way it ends.
    let mut followers = JoinSet::new();
    followers.spawn(following);

    let mut gateway = GatewayLines::new(&options.run_dir);
    let shared = start_shared(&options, table, removed_addresses, &gateway, &ending);
    followers.spawn(lease_watch::run(shared.registry.clone(), shared.leases.clone(), shared.table.clone()));
    followers.spawn(shared.sharing.clone().run(shared.table.clone(), shared.removed_addresses.clone()));
    let _end_sessions = shared.ending.clone().drop_guard();

    let mut file = RoutesFile::new(&options.run_dir);
    let mut listeners = Listeners::new(options.connections_max);
    let mut written = None;
    let mut table_fault = None;
    let mut drain = None;

    // The watch starts before the first read, so that no change is missed between the two.
    let watch = KernelEvents::of_folder(&options.run_dir)
        .inspect_err(
            |e| tracing::warn!(error = %e, "can't watch the run folder: polling for a new routing table"),
        )
        .ok();

    let mut wanted = wanted_ports(&options, &shared);
    listeners.follow(&shared, &wanted);
    let mut heartbeat = Heartbeat::new(&options.run_dir);

    loop {
        heartbeat.beat(&shared.threads);

        if let Some(read) = file.read_if_changed() {
            match read {
                Ok(routes) => {
                    publish.send_replace(Arc::new(routes));
                    wanted = wanted_ports(&options, &shared);
                    listeners.follow(&shared, &wanted);
                    table_fault = None;
                }
                Err(e) => {
                    let fault = e.to_string();
                    tracing::warn!(error = %fault, "the new routing table is invalid: keeping the last valid one");
                    table_fault = Some(fault);
                }
            }
        }

        if gateway.follow(&shared, listeners.limits()) {
            wanted = wanted_ports(&options, &shared);
            listeners.follow(&shared, &wanted);
        }
        if listeners.retry_due() {
            listeners.follow(&shared, &wanted);
        }

        shared.registry.sweep(&shared.routes(), &shared.leases);
        shared.barriers.follow(&shared.routes());
        drain = drain_address(&shared, &mut listeners, drain);

        let status = current_status(&shared, &listeners, &gateway, table_fault.clone(), drain.as_ref());
        write_status(&options.run_dir, status, &mut written);

        let busy = drain.is_some() || (watch.is_none() && shared.registry.sessions() > 0);
        let interval = match &watch {
            _ if busy => slowness::stretched(BUSY_POLL_INTERVAL),
            None => UNWATCHED_POLL_INTERVAL,
            Some(_) => listeners.retry_in().map_or(IDLE_POLL_INTERVAL, |retry| retry.min(IDLE_POLL_INTERVAL)),
        };
        tokio::select! {
            () = ending.cancelled() => return,
            () = tokio::time::sleep(interval) => {}
            () = wait_for_change(watch.as_ref()) => {}
        }
    }
}

/// Creates the state that all listeners and connections share, and starts the sessions' threads.
fn start_shared(
    options: &IngressOptions,
    table: watch::Receiver<Arc<Routes>>,
    removed_addresses: RemovedAddresses,
    gateway: &GatewayLines,
    ending: &CancellationToken,
) -> Shared {
    let leases = Leases::new(&options.lease_page);
    let registry = SessionRegistry::new(&options.run_dir);
    let sources = Arc::<ClientSources>::default();
    // A child token can end the sessions also when the future of `run` is dropped.
    let sessions = ending.child_token();
    let link = options.link.clone();
    let udp = UdpRelay::new(
        link.clone(),
        leases.clone(),
        registry.clone(),
        table.clone(),
        sources.clone(),
        sessions.clone(),
    );
    let clients = Arc::<OpenClients>::default();

    Shared {
        run_dir: options.run_dir.as_path().into(),
        barriers: Arc::new(WriteBarriers::new(options.write_back.clone())),
        gateway: gateway.watch(),
        sharing: ClientSharing::new(link.clone(), clients.clone()),
        link,
        leases,
        registry,
        table,
        sources,
        udp,
        threads: Arc::new(SessionThreads::for_each_core(&sessions)),
        gates: Arc::default(),
        pipes: Arc::new(SplicePipes::new(PIPES_MAX)),
        clients,
        dials: Arc::new(Semaphore::new(DIALS_MAX)),
        handshakes: UnfinishedHandshakes::default(),
        removed_addresses,
        ending: sessions,
    }
}

fn current_status(
    shared: &Shared,
    listeners: &Listeners,
    gateway: &GatewayLines,
    table_fault: Option<String>,
    drain: Option<&AddressDrain>,
) -> IngressStatus {
    IngressStatus {
        listening: listeners.listening(false),
        failed: listeners.failed(false),
        table_fault,
        drain: drain.map(AddressDrain::status),
        listening_udp: listeners.listening(true),
        failed_udp: listeners.failed(true),
        clients_unseen: clients_unseen(shared),
        clients_elsewhere: shared.sharing.count(),
        gateway: gateway.status(),
    }
}

/// Begins, goes on with or ends the drain of the floating address, as the routing table says.
fn drain_address(
    shared: &Shared,
    listeners: &mut Listeners,
    begun: Option<AddressDrain>,
) -> Option<AddressDrain> {
    let routes = shared.routes();
    let Some(address) = routes.leaving_address else {
        listeners.hold_back(|_| None);
        return None;
    };

    let now = Instant::now();
    let mut drain =
        begun.filter(|drain| drain.address == address).unwrap_or_else(|| AddressDrain::begin(address, now));

    // The backlog is checked before the clients, in the order in which a client passes them, so that none is missed.
    let has_backlog = listeners.has_backlog();
    drain.advance(now, &routes, &shared.clients.at(address.ip), has_backlog);
    listeners.hold_back(|port| drain.holds_back(now, port).then_some(address.ip));
    Some(drain)
}

fn clients_unseen(shared: &Shared) -> BTreeSet<ServiceName> {
    let routes = shared.routes();
    let silent = shared.sources.silent(|ip| routes.parts().any(|(_, part)| part.backend == Some(ip)));
    let unseen = routes.parts().filter(|(_, part)| part.backend.is_some_and(|ip| silent.contains(&ip)));
    unseen.map(|(route, _)| route.name.clone()).collect()
}

/// Returns when something was written into the run folder. Without a watch it never returns.
async fn wait_for_change(watch: Option<&KernelEvents>) {
    let result = match watch {
        Some(watch) => watch.wait().await,
        None => std::future::pending().await,
    };
    if let Err(e) = result {
        tracing::warn!(error = %e, "the watch of the run folder failed: a new routing table may be noticed a second late");
        std::future::pending::<()>().await;
    }
}

/// Returns all addresses on which the ingress should listen now.
fn wanted_ports(options: &IngressOptions, shared: &Shared) -> BTreeSet<ListenPort> {
    let routes = shared.routes();
    let has_family = |ip: &&IpAddr| options.listen.iter().any(|own| own.is_ipv6() == ip.is_ipv6());
    let for_dns: Vec<IpAddr> = routes.dns_addresses.iter().filter(has_family).copied().collect();
    let addresses_of = |port: u16| {
        let ips = if port == DNS_PORT && !for_dns.is_empty() { &for_dns } else { &options.listen };
        ips.iter().map(move |ip| SocketAddr::new(*ip, port))
    };

    let tcp = routes.services.iter().flat_map(|route| &route.ports).map(|port| port.published);
    let udp = routes.parts().flat_map(|(_, part)| part.udp.keys().copied());
    let mut wanted = BTreeSet::from([ListenPort::Tunnel(options.tunnel)]);
    wanted.extend(tcp.flat_map(addresses_of).map(ListenPort::Published));
    wanted.extend(udp.flat_map(addresses_of).map(ListenPort::Udp));
    let loopback = routes.parts().flat_map(|(_, part)| part.loopback.keys());
    wanted.extend(loopback.map(|port| ListenPort::Published(SocketAddr::from((Ipv4Addr::LOCALHOST, *port)))));

    match routes.web_server.map(source_towards) {
        Some(Ok(gateway)) => {
            let inner = routes.parts().flat_map(|(_, part)| part.inner.keys());
            wanted.extend(inner.map(|port| ListenPort::Inner(SocketAddr::new(gateway, *port))));
        }
        Some(Err(e)) => tracing::warn!(error = %e, "no route leads to the web server: it reaches no site"),
        None => {}
    }

    for bridge in gateway::senders(shared).into_iter().map(source_towards) {
        match bridge {
            Ok(ip) => drop(wanted.insert(ListenPort::Outgoing(SocketAddr::new(ip, OUTGOING_PORT)))),
            Err(e) => tracing::warn!(error = %e, "no route leads to mail: it can't send through the gateway"),
        }
    }
    wanted
}

/// Writes [`STATUS_FILE`] if something has changed.
fn write_status(run_dir: &Path, status: IngressStatus, written: &mut Option<IngressStatus>) {
    let path = run_dir.join(STATUS_FILE);
    if written.as_ref() == Some(&status) && path.exists() {
        return;
    }

    let text = serde_json::to_vec(&status).map_err(io::Error::from);
    match text.and_then(|text| write_volatile(&path, &text)) {
        Ok(()) => *written = Some(status),
        Err(e) => tracing::debug!(error = %e, "can't write the status of the ingress"),
    }
}
