//! Serves one client's connection: reaches the service, and then copies data both ways. While the service can't be
//! reached the client is *parked*: its connection stays open, and nothing is read from it or sent to it.

use super::checkpoint::Checkpoint;
use super::copy::{SessionEnd, copy_both_ways, read_chunk, splice_both_ways};
use super::dial::{ConnectError, DIAL_TIMEOUT, dial};
use super::open_clients::{ClientStage, OpenClient};
use super::rare_event::rare_event;
use super::reply_hold::ReplyHold;
use super::routes::{Destination, PortRoute, Route, Routes};
use super::session_registry::{AddressLease, SessionGuard, SessionLease};
use super::shared::Shared;
use super::tunnel::{self, TunnelRequest};
use super::{proxy_protocol, tcp};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::lease_page::ADDRESS;
use thermidor_host::slowness;
use thermidor_model::{Backoff, ServiceName};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The delay between the attempts of the one parked connection that tries for its port.
const BACKOFF: Backoff = Backoff::from_millis(10, 40);
/// A service that has held a connection for this long counts as ready, even if it has sent nothing.
const READY_TIME: Duration = Duration::from_millis(50);
/// How long a waiting client outlasts the address that it reached: a radiator that loses the address's lease for a
/// moment gets it back.
const ADDRESS_AWAY_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest greeting in the first chunk, in bytes.
const GREETING_MAX: usize = 4 << 10;

/// A client of which nothing has been read yet.
pub(super) trait WaitingClient: Sync {
    /// Returns once the client has sent something, or has ended. This is awaited only while the service holds a
    /// connection for the client.
    fn until_spoken(&self) -> impl Future<Output = ()> + Send;
}

impl WaitingClient for TcpStream {
    async fn until_spoken(&self) {
        let _the_next_read_has_the_error = self.peek(&mut [0]).await;
    }
}

/// The connection towards a service: a container on this radiator, or a tunnel.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Sets whether unsent data is dropped when the stream is closed, also by the end of the process.
    fn drop_unsent_on_close(&self, _drop: bool) {}

    /// The socket, if bytes pass through it unchanged.
    fn plain(&mut self) -> Option<&mut TcpStream> {
        None
    }
}

/// To a container on this machine nothing stays unsent for long.
impl ByteStream for TcpStream {
    fn plain(&mut self) -> Option<&mut TcpStream> {
        Some(self)
    }
}

impl ByteStream for tokio_rustls::client::TlsStream<TcpStream> {
    fn drop_unsent_on_close(&self, drop: bool) {
        let set = socket2::SockRef::from(self.get_ref().0).set_linger(drop.then_some(Duration::ZERO));
        set.unwrap_or_else(|e| tracing::debug!(error = %e, "can't set how a tunnel is closed"));
    }
}

/// Connects to a container: from the client's address if it is to see that, and with a PROXY header if it expects one.
pub(super) async fn connect_to_container(
    shared: &Shared,
    route: &Route,
    port: PortRoute,
    backend: SocketAddr,
    client: SocketAddr,
    server: SocketAddr,
) -> Result<TcpStream, ConnectError> {
    let unreached = |source| ConnectError::Unreached { address: backend, source };
    if let Some(part) = route.transparent_address(port) {
        let is_web_server = shared.routes().web_server == Some(part.plain.ip());
        // The future is boxed, so that the task of a service's client does not grow.
        let connecting = Box::pin(shared.sources.connect(
            part,
            client.ip(),
            is_web_server,
            slowness::stretched(DIAL_TIMEOUT),
        ));
        return connecting.await.map_err(unreached);
    }

    let mut stream = dial(backend).await?;
    if port.proxy_protocol {
        stream.write_all(&proxy_protocol::header(client, server)).await.map_err(unreached)?;
    }
    Ok(stream)
}

/// Serves one client on a published port until it is done, or until this machine loses the address that it reached:
/// its data would then reach another radiator, and it would wait forever for an answer from here.
pub async fn serve(
    shared: &Shared,
    mut client: TcpStream,
    from: SocketAddr,
    server: SocketAddr,
    entry: OpenClient,
) {
    if tcp::set_options_unless_inherited(&client).is_err() {
        return; // The client has already gone.
    }

    let parked = tokio::select! {
        biased;
        () = wait_for_lost_address(shared, server.ip()) => ParkEnd::AddressLeft,
        end = park(shared, &client, from, server, &entry) => end,
    };
    let Connected { mut upstream, greeting, session } = match parked {
        ParkEnd::Connected(connected) => connected,
        ParkEnd::TimedOut => return,
        ParkEnd::AddressLeft => {
            tracing::info!(%from, %server, "reset a waiting connection: its address has left this radiator");
            return reset(&client);
        }
    };

    // The lease was checked just now. Another check could only reset a client that might have stayed parked.
    if client.write_all(&greeting).await.is_err() {
        return;
    }
    drop(greeting);
    entry.set_stage(ClientStage::Served(Instant::now().into_std()));

    // A command that hangs in a cut network must not arrive after its client has begun again elsewhere.
    upstream.drop_unsent_on_close(true);
    let passing = async {
        if let Some(container) = upstream.plain() {
            return splice_both_ways(&mut client, container, &session, shared).await;
        }
        copy_both_ways(&mut client, &mut *upstream, &session, shared).await
    };

    // Under the address's lease a session outlasts the removal, and is cut when that lease ends.
    let is_unleased = session.lease().address.is_none();
    let end = tokio::select! {
        biased;
        () = rare_event(shared.removed_addresses.clone().wait_for_removal(server.ip())), if is_unleased => SessionEnd::Cut,
        end = passing => end,
    };

    match end {
        SessionEnd::Cut => reset(&client),
        SessionEnd::Closed => upstream.drop_unsent_on_close(false),
    }
}

/// Returns once an address has been away for a while, and is not only paused.
async fn wait_for_lost_address(shared: &Shared, ip: IpAddr) {
    loop {
        shared.removed_addresses.clone().wait_for_absence(ip, ADDRESS_AWAY_TIMEOUT).await;
        if shared.leases.of_address(&shared.routes(), ip).is_none() {
            return;
        }
    }
}

/// Makes closing the socket reset it. Queued data must not reach the client under a lease that has ended.
pub(super) fn reset(client: &TcpStream) {
    let reset = client.set_zero_linger();
    reset.unwrap_or_else(|e| tracing::debug!(error = %e, "a cut session was closed without reset"));
}

/// How a client's wait for its service ended.
pub(super) enum ParkEnd {
    Connected(Connected),
    TimedOut,
    AddressLeft,
}

/// Parks a client until the service is reached. Nothing is read from or sent to the client.
pub(super) async fn park(
    shared: &Shared,
    client: &impl WaitingClient,
    from: SocketAddr,
    server: SocketAddr,
    entry: &OpenClient,
) -> ParkEnd {
    let published = server.port();
    let mut table = shared.table.clone();
    let gate = shared.gates.at(published);
    let mut opened = gate.opened.subscribe();
    // This is the gate's permit, while this connection is the one that retries for its port.
    let mut turn = None;

    let parked = Instant::now();
    let mut park_max = Duration::ZERO;
    let backoff = BACKOFF.up_to(slowness::stretched(BACKOFF.max));
    let mut delay = backoff.first;

    // Each round makes one attempt, and then waits for a reason to make another.
    for attempt in 0.. {
        let routes = table.borrow_and_update().clone();
        let mut way_changed = table.clone();
        let refused = tokio::select! {
            biased;
            tried = async {
                let reached = reach(shared, &routes, from, server, published, attempt).await?;
                if attempt > 0 {
                    entry.set_stage(ClientStage::Reached(Instant::now().into_std()));
                }

                let mut connecting = std::pin::pin!(connect(shared, reached, client));
                if turn.is_none() {
                    // No other client waits for this connection, so it needs no timer.
                    return connecting.await;
                }

                let connected = match tokio::time::timeout(READY_TIME, &mut connecting).await {
                    Ok(connected) => connected?,
                    // The service holds the connection and may wait for the client to send first.
                    Err(_) => {
                        gate.open(turn.take());
                        return connecting.await;
                    }
                };
                gate.open(turn.take());
                Ok(connected)
            } => match tried {
                Ok(connected) => return ParkEnd::Connected(connected),
                Err(refused) => Some(refused),
            },
            // This drops an attempt to reach a radiator that has just lost power.
            () = route_changed(&mut way_changed, &routes, published) => None,
        };
        entry.set_stage(ClientStage::Waiting);

        // Between its stop and its start a service has no radiator for a moment.
        park_max = park_max.max(routes.park_max(published));
        if matches!(refused, Some(ConnectError::Paused)) {
            *gate.last_pause.lock() = Some(Instant::now());
        }

        // The time limit begins anew whenever an attempt at this port finds a lease paused.
        let counted_from = gate.last_pause.lock().map_or(parked, |paused| paused.max(parked));
        let remaining = park_max.saturating_sub(counted_from.elapsed());

        let Some(refused) = refused else { continue };
        if remaining.is_zero() {
            tracing::info!(%from, published, reason = %refused, "closed a parked connection: the service did not come back in time");
            return ParkEnd::TimedOut;
        }
        tracing::debug!(%from, published, reason = %refused, attempt, "parked");

        // Only one of the connections parked at this port keeps trying; the others follow once it gets through.
        match &turn {
            Some(_) => tokio::select! {
                () = tokio::time::sleep(delay.min(remaining)) => delay = backoff.after(delay),
                () = route_changed(&mut table, &routes, published) => delay = backoff.first,
            },
            None => tokio::select! {
                biased;
                _ = opened.changed() => {}
                first = gate.front.acquire() => turn = first.ok(),
                () = tokio::time::sleep(remaining) => {}
            },
        }
    }
    ParkEnd::TimedOut
}

/// Returns when the table has other data about a port than `routes`.
async fn route_changed(
    table: &mut tokio::sync::watch::Receiver<Arc<Routes>>,
    routes: &Routes,
    published: u16,
) {
    fn way_to(routes: &Routes, published: u16) -> Option<(&Route, Option<&SocketAddr>)> {
        let (route, _) = routes.by_port(published)?;
        Some((route, route.active.and_then(|active| routes.members.get(&active))))
    }

    if table.wait_for(|now| way_to(now, published) != way_to(routes, published)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// A service that has been reached; no data has passed yet.
struct Reached {
    upstream: Box<dyn ByteStream>,
    lease: SessionLease,
}

/// A service that has sent its greeting, or waits for the client to send first.
pub(super) struct Connected {
    pub upstream: Box<dyn ByteStream>,
    pub greeting: Vec<u8>,
    pub session: SessionGuard,
}

/// Makes one attempt to reach the service.
async fn reach(
    shared: &Shared,
    routes: &Routes,
    from: SocketAddr,
    server: SocketAddr,
    published: u16,
    attempt: u32,
) -> Result<Reached, ConnectError> {
    let (route, port) = routes
        .by_port(published)
        .filter(|(route, _)| route.admits(published, from.ip()))
        .ok_or(ConnectError::Nowhere("no service publishes this port"))?;

    let address = shared.leases.of_address(routes, server.ip());
    let address_epoch = address.map(AddressLease::epoch);
    if address_epoch.is_some_and(|epoch| shared.leases.is_paused(ADDRESS, epoch)) {
        return Err(ConnectError::Paused);
    }

    let holds = |name: &ServiceName, epoch| shared.leases.holds(name, epoch);
    let mut lease =
        SessionLease { service: route.name.clone(), epoch: route.epoch, needs_lease: true, address };
    let upstream: Box<dyn ByteStream> = match routes.destination(shared.link.node, published, attempt, holds)
    {
        Destination::Here(backend) => {
            Box::new(connect_to_container(shared, route, port, backend, from, server).await?)
        }
        Destination::Through(node, address) => {
            let service = route.name.clone();
            let opening =
                TunnelRequest { service, published, epoch: route.epoch, client: from, server, address_epoch };
            let _permit =
                shared.dials.acquire().await.map_err(|_| ConnectError::Nowhere("the ingress is ending"))?;
            // The future is boxed, or every client's task would have room for a handshake.
            let (tls, epoch) = Box::pin(tunnel::open(&shared.link, node, address, &opening)).await?;
            lease.epoch = epoch;
            lease.needs_lease = false;
            Box::new(tls)
        }
        Destination::Nowhere(reason) => return Err(refusal(shared, route, reason)),
    };
    Ok(Reached { upstream, lease })
}

/// The error for a route that leads nowhere at the moment.
pub(super) fn refusal(shared: &Shared, route: &Route, reason: &'static str) -> ConnectError {
    if shared.leases.is_paused(route.name.as_str(), route.epoch) {
        ConnectError::Paused
    } else {
        ConnectError::Nowhere(reason)
    }
}

/// Waits for the greeting. Until then nothing is read from or sent to the client.
async fn connect(
    shared: &Shared,
    reached: Reached,
    client: &impl WaitingClient,
) -> Result<Connected, ConnectError> {
    let Reached { mut upstream, lease } = reached;
    let session = shared.registry.enter(lease).map_err(ConnectError::Unwatched)?;
    let greeting = wait_for_greeting(client, &mut upstream, &session).await?;

    if !greeting.is_empty() {
        // The future is boxed, because most clients speak first.
        Box::pin(hold_greeting(shared, &session, &greeting)).await?;
    }

    if !session.is_open(&shared.leases) {
        return Err(ConnectError::Nowhere("the lease ended before the greeting"));
    }
    Ok(Connected { upstream, greeting, session })
}

/// Holds a greeting back like any reply, until the service's earlier writes are on the replicas. It may tell of what
/// other clients have written.
async fn hold_greeting(shared: &Shared, session: &SessionGuard, greeting: &[u8]) -> Result<(), ConnectError> {
    let hold = ReplyHold::of(shared, session.lease());
    let [_, replies] = Checkpoint::both_ways(session, &shared.leases, hold.as_ref());
    tokio::select! {
        biased;
        () = session.wait_for_cut() => Err(ConnectError::Nowhere("the lease ended before the greeting")),
        admitted = replies.admit(greeting, None) => {
            admitted.map_err(|_| ConnectError::Nowhere("the service's volumes could not be written back"))
        }
    }
}

/// Waits for the service's greeting, or until the client sends first (empty result). If the service closes or the
/// lease ends before, another attempt is still possible.
async fn wait_for_greeting(
    client: &impl WaitingClient,
    upstream: &mut Box<dyn ByteStream>,
    session: &SessionGuard,
) -> Result<Vec<u8>, ConnectError> {
    tokio::select! {
        biased;
        () = session.wait_for_cut() => Err(ConnectError::Nowhere("the lease ended before the greeting")),
        read = read_chunk::<GREETING_MAX, _>(upstream) => match read {
            Ok(greeting) if !greeting.is_empty() => Ok(greeting),
            Ok(_) | Err(_) => Err(ConnectError::NoGreeting),
        },
        () = client.until_spoken() => Ok(Vec::new()),
    }
}
