//! How the ingress shares its connections out, so that neither one port nor one client can use up those of the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use thermidor_model::gateway::source_of;
use tokio::sync::watch;

/// Where a client connects, and from where.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientOrigin {
    port: u16,
    source: IpAddr,
}

impl ClientOrigin {
    pub fn new(port: u16, from: IpAddr) -> Self {
        Self { port, source: source_of(from) }
    }
}

/// Counts connections by key. A key without connections is forgotten.
struct Tally<K>(BTreeMap<K, usize>);

impl<K: Ord + Copy> Tally<K> {
    fn count_of(&self, key: K) -> usize {
        self.0.get(&key).copied().unwrap_or(0)
    }

    fn add(&mut self, key: K) {
        *self.0.entry(key).or_default() += 1;
    }

    fn remove(&mut self, key: K) {
        match self.count_of(key) {
            0 | 1 => self.0.remove(&key),
            count => self.0.insert(key, count - 1),
        };
    }
}

struct CountedClients {
    max: usize,
    all: usize,
    ports: Tally<u16>,
    sources: Tally<IpAddr>,
    origins: Tally<ClientOrigin>,
}

impl CountedClients {
    /// A port leaves as many connections free as it uses, so a second and a third busy port still leave some.
    fn has_room(&self, port: u16) -> bool {
        self.ports.count_of(port) < self.max.saturating_sub(self.all)
    }

    /// A source may have a quarter of all connections at one port, and half at all ports together. The share of one
    /// port is smaller because some routers give all clients the router's own address.
    fn admits(&self, origin: ClientOrigin) -> bool {
        self.origins.count_of(origin) < self.max.div_ceil(4)
            && self.sources.count_of(origin.source) < self.max.div_ceil(2)
    }
}

/// The open connections of clients. Clones share their counts.
#[derive(Clone)]
pub struct ClientLimits(watch::Sender<CountedClients>);

/// Counts a connection until it is dropped.
pub struct ClientPermit(ClientLimits, ClientOrigin);

impl ClientLimits {
    pub fn new(max: usize) -> Self {
        Self(watch::Sender::new(CountedClients {
            max,
            all: 0,
            ports: Tally(BTreeMap::new()),
            sources: Tally(BTreeMap::new()),
            origins: Tally(BTreeMap::new()),
        }))
    }

    pub fn has_room(&self, port: u16) -> bool {
        self.0.borrow().has_room(port)
    }

    /// Returns when a port may accept another connection. Nothing is reserved: each listener may exceed the limit by
    /// one.
    pub async fn wait_for_room(&self, port: u16) {
        if self.has_room(port) {
            return;
        }
        // It can't fail while `self` is the sender.
        drop(self.0.subscribe().wait_for(|open| open.has_room(port)).await);
    }

    /// Counts an accepted connection. Returns `None` if its source has its share already.
    pub fn admit(&self, origin: ClientOrigin) -> Option<ClientPermit> {
        let mut is_admitted = false;
        self.0.send_if_modified(|open| {
            is_admitted = open.admits(origin);
            if is_admitted {
                open.all += 1;
                open.ports.add(origin.port);
                open.sources.add(origin.source);
                open.origins.add(origin);
            }

            // Nobody waits for less room.
            false
        });
        is_admitted.then(|| ClientPermit(self.clone(), origin))
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let ClientPermit(limits, origin) = &*self;
        limits.0.send_if_modified(|open| {
            open.all -= 1;
            open.ports.remove(origin.port);
            open.sources.remove(origin.source);
            open.origins.remove(*origin);

            // This is checked under the lock, so a listener that subscribes later sees the new counts.
            limits.0.receiver_count() > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Opens as many connections to a port as it accepts from these addresses.
    fn fill(limits: &ClientLimits, port: u16, from: impl Fn(u16) -> String) -> Vec<ClientPermit> {
        let with_room = (0..100).take_while(|_| limits.0.borrow().has_room(port));
        with_room.filter_map(|n| limits.admit(ClientOrigin::new(port, from(n).parse().unwrap()))).collect()
    }

    #[test]
    fn busy_ports_leave_room_for_the_others() {
        let limits = ClientLimits::new(64);
        let held = [25, 465, 587].map(|port| fill(&limits, port, |n| format!("192.0.2.{n}")));
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8]);
        assert!(limits.0.borrow().has_room(993));
        drop(held);
        assert!(limits.0.borrow().all == 0 && limits.0.borrow().origins.0.is_empty());
    }

    #[tokio::test]
    async fn a_full_port_gets_room_when_a_client_leaves() {
        let limits = ClientLimits::new(64);
        let mut held = fill(&limits, 25, |n| format!("192.0.2.{n}"));
        let mut room = std::pin::pin!(limits.wait_for_room(25));
        assert!(room.as_mut().now_or_never().is_none());
        drop(held.pop());
        assert!(room.now_or_never().is_some());
    }

    #[test]
    fn a_source_has_a_share_of_each_port_and_of_all() {
        let limits = ClientLimits::new(64);
        let held = [25, 465, 587].map(|port| fill(&limits, port, |n| format!("2001:db8::{n}:0:0:1")));
        assert_eq!(held.each_ref().map(Vec::len), [16, 16, 0]);
        assert_eq!(fill(&limits, 25, |_| "2001:db8:0:1::1".into()).len(), 8, "another network");
        let origin = |from: &str| ClientOrigin::new(25, from.parse().unwrap());
        assert_eq!(origin("::ffff:192.0.2.1"), origin("192.0.2.1"));
    }
}
