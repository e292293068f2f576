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

/// Parallel connections for idempotent requests.
const WAYS: usize = 3;

/// A longer request is large, bytes. It has a connection of its own, so that no other waits behind it, and is never
/// repeated over a second one: on a slow line that would only take longer.
pub(crate) const LARGE: usize = 32 << 10;

/// A guard's request for its leases. The leader answers it after its next heartbeat.
pub(crate) const LEASE: &str = "lead/lease";

/// How long the refusal of this member's certificate counts. Until a connection holds, it is tried again at least five
/// times a second.
const REFUSED_MAX: Duration = Duration::from_secs(10);

/// The connections of one lane to one member, each opened at its first use.
#[derive(Default)]
struct Lines {
    /// For requests that must be sent only once: this connection is never closed because another one is faster.
    once: OnceLock<Connection>,
    /// For large requests.
    large: OnceLock<Connection>,
    /// For idempotent requests.
    ways: [OnceLock<Connection>; WAYS],
    /// Index of the connection that last answered.
    quick: AtomicUsize,
    leases: Punctuality,
}

impl Lines {
    fn is_up(&self, way: usize) -> bool {
        self.ways[way].get().is_some_and(Connection::is_up)
    }

    /// Whether any of them is connected.
    fn is_any_up(&self) -> bool {
        let others = self.once.get().into_iter().chain(self.large.get());
        others.chain(self.ways.iter().filter_map(OnceLock::get)).any(Connection::is_up)
    }

    /// Whether a request for leases may wait for a heartbeat before it is sent again. Otherwise it is repeated as soon as
    /// any other, which also opens the spare connections before they are needed.
    fn can_wait(&self) -> bool {
        self.leases.is_punctual(Instant::now()) && (0..WAYS).all(|way| self.is_up(way))
    }

    /// The order in which to try them: connected ones first, and among these the one that last answered.
    fn order(&self) -> Vec<usize> {
        let quick = self.quick.load(Relaxed);
        let mut order: Vec<usize> = (0..WAYS).map(|n| (quick + n) % WAYS).collect();
        order.sort_by_key(|way| !self.is_up(*way));
        // Waiting for the moment to try a second one would wake a leader all summer.
        if self.ways[order[0]].get().is_some_and(Connection::is_absent) {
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
    lines: Mutex<BTreeMap<(NodeId, Lane), Arc<Lines>>>,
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
            lines: Mutex::default(),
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
    pub(crate) fn note_generation(&self, generation: u64) {
        raise_to(&self.seen_generation, generation);
    }

    fn lines(&self, target: NodeId, lane: Lane) -> Arc<Lines> {
        let mut lines = self.lines.lock();
        lines.entry((target, lane)).or_default().clone()
    }

    pub(crate) fn connection(&self, target: NodeId, lane: Lane) -> Connection {
        self.lines(target, lane).once.get_or_init(|| self.open(target, lane, false)).clone()
    }

    fn open(&self, target: NodeId, lane: Lane, is_for_large: bool) -> Connection {
        let addresses = self.addresses.clone();
        let highest = self.seen_generation.clone();
        let reached_from = self.reached_from.clone();
        let is_here = target == self.here;
        Connection::open(Dial {
            target,
            lane,
            is_for_large,
            is_here,
            tls: self.tls.clone(),
            generation: self.generation,
            address: Box::new(move |attempt| {
                if is_here {
                    addresses.to_try_here(target, attempt)
                } else {
                    addresses.to_try(target, attempt)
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
        self.refused_at.lock().is_some_and(|at| at.elapsed() < REFUSED_MAX)
    }

    /// Whether a connection to this member is up.
    pub(crate) fn reaches(&self, member: NodeId) -> bool {
        self.lines.lock().iter().any(|((node, _), lines)| *node == member && lines.is_any_up())
    }

    /// Closes the connections to all other members.
    pub(crate) fn keep_only(&self, wanted: impl Fn(NodeId) -> bool) {
        self.lines.lock().retain(|(node, _), _| wanted(*node));
    }

    /// Closes every connection; requests in flight fail.
    pub(crate) fn close(&self) {
        self.lines.lock().clear();
    }

    pub(crate) async fn call(
        &self,
        target: NodeId,
        lane: Lane,
        verb: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        let line = if body.len() > LARGE {
            self.lines(target, lane).large.get_or_init(|| self.open(target, lane, true)).clone()
        } else {
            self.connection(target, lane)
        };
        let answer = line.call(&self.version.added_to(verb), body, Duration::ZERO, deadline).await;
        self.note_expelled(&answer);
        answer
    }

    /// Waits for the connection that [`Self::call_hedged`] would use, if the member is absent.
    pub(crate) async fn wait_if_absent(&self, target: NodeId, lane: Lane) -> Result<(), RequestError> {
        let lines = self.lines(target, lane);
        let Some(first) = lines.ways[lines.order()[0]].get() else { return Ok(()) };
        first.wait_if_absent().await
    }

    /// Sends an idempotent request. If the answer is late, it is sent again over another connection, unless it is large.
    /// On this machine it can't have been lost, and its answer would only become later.
    pub(crate) async fn call_hedged(
        &self,
        target: NodeId,
        lane: Lane,
        verb: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        if target == self.here || body.len() > LARGE {
            return self.call(target, lane, verb, body, deadline).await;
        }
        let lines = self.lines(target, lane);
        // While no connection reaches the member, only one of them keeps trying.
        let reached = |_| (0..WAYS).any(|way| lines.is_up(way));
        let grace = if verb == LEASE && lines.can_wait() { self.heartbeat } else { Duration::ZERO };
        let grace_ends = Instant::now() + grace;
        let sent_verb = self.version.added_to(verb);
        let ask = |way: usize| {
            let left = grace_ends.saturating_duration_since(Instant::now());
            lines.ways[way].get_or_init(|| self.open(target, lane, false)).call(
                &sent_verb,
                body.clone(),
                left,
                deadline,
            )
        };
        let asking = hedged(lines.order(), grace, lane.hedge_after(), reached, ask);
        let (way, answer) = if verb == LEASE {
            lines.leases.watch(self.heartbeat + lane.hedge_after(), asking).await
        } else {
            asking.await
        };
        if let Some(quick) = way {
            lines.quick.store(quick, Relaxed);
            let others = (0..WAYS).filter(|way| *way != quick).filter_map(|way| lines.ways[way].get());
            others.for_each(Connection::reopen_if_stuck);
        }
        self.note_expelled(&answer);
        answer
    }

    fn note_expelled(&self, answer: &Result<Bytes, RequestError>) {
        if *answer == Err(RequestError::Expelled) {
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
