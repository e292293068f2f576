//! All connections of this process to other members, and the members' addresses.

use crate::identity::{Identity, IdentityError};
use crate::rpc::addresses::Addresses;
use crate::rpc::connection::{Connection, Lane, RequestError};
use crate::rpc::dial::Dial;
use crate::rpc::hedge::{Punctuality, hedged};
use crate::rpc::versioned_verb::VerbVersion;
use bytes::Bytes;
use parking_lot::Mutex;
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thermidor_model::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

/// The number of parallel connections for idempotent requests.
const HEDGED_CONNECTIONS: usize = 3;

/// A request with more bytes than this is large. It has a connection of its own, so that no other waits behind it, and
/// is never repeated over a second one: on a slow line that would only take longer.
pub(crate) const LARGE_REQUEST_BYTES: usize = 32 << 10;

/// A guard's request for its leases. The leader answers it after its next heartbeat.
pub(crate) const LEASE: &str = "lead/lease";

/// How long the refusal of this member's certificate counts. Until a connection holds, it is tried again at least five
/// times a second.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(10);

/// The connections of one lane to one member, each opened at its first use.
#[derive(Default)]
struct LaneConnections {
    /// The connection for requests that must be sent only once. It is never closed because another one is faster.
    once: OnceLock<Connection>,
    /// The connection for large requests.
    large: OnceLock<Connection>,
    /// The connections for idempotent requests.
    hedged_connections: [OnceLock<Connection>; HEDGED_CONNECTIONS],
    /// Index of the connection that last answered.
    fastest: AtomicUsize,
    leases: Punctuality,
}

impl LaneConnections {
    fn is_up(&self, index: usize) -> bool {
        self.hedged_connections[index].get().is_some_and(Connection::is_up)
    }

    /// Whether any of the connections is up.
    fn is_any_up(&self) -> bool {
        let others = self.once.get().into_iter().chain(self.large.get());
        others.chain(self.hedged_connections.iter().filter_map(OnceLock::get)).any(Connection::is_up)
    }

    /// Whether a request for leases may wait for a heartbeat before it is sent again. Otherwise it is repeated as soon
    /// as any other request, which also opens the spare connections before they are needed.
    fn can_wait(&self) -> bool {
        self.leases.is_punctual(Instant::now()) && (0..HEDGED_CONNECTIONS).all(|index| self.is_up(index))
    }

    /// Returns the order in which to try the hedged connections: those that are up come first, and among these the one
    /// that last responded.
    fn order(&self) -> Vec<usize> {
        let fastest = self.fastest.load(Relaxed);
        let mut order: Vec<usize> =
            (0..HEDGED_CONNECTIONS).map(|n| (fastest + n) % HEDGED_CONNECTIONS).collect();
        order.sort_by_key(|index| !self.is_up(*index));
        // The timer for trying a second connection to an absent member would wake a leader all summer.
        if self.hedged_connections[order[0]].get().is_some_and(Connection::is_absent) {
            order.truncate(1);
        }
        order
    }
}

/// All connections of this process.
pub(crate) struct ConnectionPool {
    tls: Arc<ClientConfig>,
    /// The member on this machine.
    here: NodeId,
    generation: u64,
    pub(crate) version: VerbVersion,
    heartbeat: Duration,
    pub(crate) addresses: Addresses,
    lanes: Mutex<BTreeMap<(NodeId, Lane), Arc<LaneConnections>>>,
    seen_generation: Arc<watch::Sender<u64>>,
    expelled: watch::Sender<bool>,
    /// The address from which this machine last reached another member.
    reached_from: Arc<Mutex<Option<IpAddr>>>,
    /// When another member last refused this one's certificate.
    refused_at: Arc<Mutex<Option<Instant>>>,
}

impl ConnectionPool {
    pub(crate) fn new(identity: &Identity) -> Result<Arc<Self>, IdentityError> {
        let (seen_generation, _) = watch::channel(identity.generation);
        Ok(Arc::new(Self {
            tls: identity.client_config()?,
            here: identity.node(),
            generation: identity.generation,
            version: VerbVersion::of(identity.version),
            heartbeat: Duration::from_millis(identity.own.timing.heartbeat_ms),
            addresses: identity.addresses().clone(),
            lanes: Mutex::default(),
            seen_generation: Arc::new(seen_generation),
            expelled: watch::Sender::new(false),
            reached_from: Arc::default(),
            refused_at: Arc::default(),
        }))
    }

    /// The highest generation that any member has shown.
    pub(crate) fn generation(&self) -> watch::Receiver<u64> {
        self.seen_generation.subscribe()
    }

    /// Records a generation that another member has shown.
    pub(crate) fn record_generation(&self, generation: u64) {
        raise_to(&self.seen_generation, generation);
    }

    fn connections(&self, target: NodeId, lane: Lane) -> Arc<LaneConnections> {
        let mut lanes = self.lanes.lock();
        lanes.entry((target, lane)).or_default().clone()
    }

    pub(crate) fn connection(&self, target: NodeId, lane: Lane) -> Connection {
        self.connections(target, lane).once.get_or_init(|| self.open(target, lane, false)).clone()
    }

    fn open(&self, target: NodeId, lane: Lane, is_for_large: bool) -> Connection {
        let addresses = self.addresses.clone();
        let highest = self.seen_generation.clone();
        let reached_from = self.reached_from.clone();
        let is_local = target == self.here;

        Connection::open(Dial {
            target,
            lane,
            is_for_large,
            is_local,
            tls: self.tls.clone(),
            generation: self.generation,
            address: Box::new(move |attempt| {
                if is_local {
                    addresses.local_address_for_attempt(target, attempt)
                } else {
                    addresses.address_for_attempt(target, attempt)
                }
            }),
            reached_from: Box::new(move |own| *reached_from.lock() = Some(own)),
            seen_generation: Box::new(move |generation| raise_to(&highest, generation)),
            refused_at: self.refused_at.clone(),
        })
    }

    /// The address from which this machine last reached another member.
    pub(crate) fn last_local_ip(&self) -> Option<IpAddr> {
        *self.reached_from.lock()
    }

    /// Whether another member has just refused this one's certificate.
    pub(crate) fn was_refused_lately(&self) -> bool {
        self.refused_at.lock().is_some_and(|at| at.elapsed() < REFUSAL_AGE_MAX)
    }

    /// Whether a connection to this member is up.
    pub(crate) fn is_connected_to(&self, member: NodeId) -> bool {
        self.lanes.lock().iter().any(|((node, _), connections)| *node == member && connections.is_any_up())
    }

    /// Closes the connections to all members that are not `wanted`.
    pub(crate) fn keep_only(&self, wanted: impl Fn(NodeId) -> bool) {
        self.lanes.lock().retain(|(node, _), _| wanted(*node));
    }

    /// Closes every connection; requests in flight fail.
    pub(crate) fn close(&self) {
        self.lanes.lock().clear();
    }

    pub(crate) async fn call(
        &self,
        target: NodeId,
        lane: Lane,
        verb: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        let connection = if body.len() > LARGE_REQUEST_BYTES {
            self.connections(target, lane).large.get_or_init(|| self.open(target, lane, true)).clone()
        } else {
            self.connection(target, lane)
        };
        let response = connection.call(&self.version.versioned(verb), body, Duration::ZERO, deadline).await;
        self.record_if_expelled(&response);
        response
    }

    /// Waits for the connection that [`Self::call_hedged`] would use, if the member is absent.
    pub(crate) async fn wait_if_absent(&self, target: NodeId, lane: Lane) -> Result<(), RequestError> {
        let connections = self.connections(target, lane);
        let Some(first) = connections.hedged_connections[connections.order()[0]].get() else { return Ok(()) };
        first.wait_if_absent().await
    }

    /// Sends an idempotent request. If the response is late, the request is sent again over another connection, unless
    /// it is large. On this machine it can't have been lost, and its response would only become later.
    pub(crate) async fn call_hedged(
        &self,
        target: NodeId,
        lane: Lane,
        verb: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        if target == self.here || body.len() > LARGE_REQUEST_BYTES {
            return self.call(target, lane, verb, body, deadline).await;
        }

        let connections = self.connections(target, lane);
        // While no connection reaches the member, only one of them keeps trying.
        let is_reached = |_| (0..HEDGED_CONNECTIONS).any(|index| connections.is_up(index));
        let grace = if verb == LEASE && connections.can_wait() { self.heartbeat } else { Duration::ZERO };
        let grace_ends = Instant::now() + grace;
        let sent_verb = self.version.versioned(verb);
        let send = |index: usize| {
            let remaining_grace = grace_ends.saturating_duration_since(Instant::now());
            let connection =
                connections.hedged_connections[index].get_or_init(|| self.open(target, lane, false));
            connection.call(&sent_verb, body.clone(), remaining_grace, deadline)
        };

        let sending = hedged(connections.order(), grace, lane.hedge_after(), is_reached, send);
        let (index, response) = if verb == LEASE {
            connections.leases.watch(self.heartbeat + lane.hedge_after(), sending).await
        } else {
            sending.await
        };

        if let Some(fastest) = index {
            connections.fastest.store(fastest, Relaxed);
            let others = (0..HEDGED_CONNECTIONS)
                .filter(|index| *index != fastest)
                .filter_map(|index| connections.hedged_connections[index].get());
            others.for_each(Connection::reopen_if_stuck);
        }
        self.record_if_expelled(&response);
        response
    }

    fn record_if_expelled(&self, response: &Result<Bytes, RequestError>) {
        if *response == Err(RequestError::Expelled) {
            self.expelled.send_replace(true);
        }
    }

    /// Whether another member has answered that this one has left the home.
    pub(crate) fn expelled(&self) -> watch::Receiver<bool> {
        self.expelled.subscribe()
    }
}

fn raise_to(highest: &watch::Sender<u64>, generation: u64) {
    highest.send_if_modified(|known| {
        let higher = generation > *known;
        *known = generation.max(*known);
        higher
    });
}
