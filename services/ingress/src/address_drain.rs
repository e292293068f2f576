//! Empties the floating address before it moves to another radiator. A connection can't move with it, so the waiting
//! clients are served first. New ones get no answer to their SYN meanwhile: they repeat it, and reach the next holder.
//! The clients of a moving service are held back for the whole drain: let in here, they would be cut once more.

use super::open_clients::{ClientStage, KnownClient};
use super::routes::{LeavingAddress, Routes};
use serde::{Deserialize, Serialize};
use socket2::SockFilter;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Once a client has waited for this long, new clients are accepted too. The service is not ready, and they wait
/// better here than in the growing delays between their SYNs.
const SLOW_WAIT: Duration = Duration::from_millis(500);
/// How long no client must have waited. This gives time to handshakes that are under way, and to short sessions.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// How long slow clients keep the address open. They may be slow because this radiator does not reach their service.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the address waits for the clients of the service that it moves with. For the clients of other moving
/// services it waits [`OPEN_TIMEOUT`]. The leader ends a drain after 40 s.
const MOVE_TIMEOUT: Duration = Duration::from_secs(35);

/// How long a service that has just started may take to greet. Its client may as well be one that never speaks.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client that has waited for a moving service gets to finish, as for one message or page.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long new clients are held back at a stretch before the address leaves anyway.
const CLOSED_TIMEOUT: Duration = Duration::from_secs(2);
/// If the address is still here after this time, the daemon is gone, and clients are accepted again.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the ingress reports about an address that is leaving.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStatus {
    pub address: LeavingAddress,
    /// Whether the address may be removed now.
    pub is_done: bool,
}

/// The progress of one drain. It decides at which ports new clients are held back, and when the address may leave.
pub struct AddressDrain {
    pub address: LeavingAddress,
    began: Instant,
    /// The ports of the services that have been stopping during this drain, and how long it waits for their clients.
    moving: BTreeMap<u16, Duration>,
    /// Since when new clients are held back at all ports.
    closed_since: Option<Instant>,
    quiet_since: Instant,
    done_at: Option<Instant>,
}

impl AddressDrain {
    pub fn begin(address: LeavingAddress, now: Instant) -> Self {
        Self {
            address,
            began: now,
            moving: BTreeMap::new(),
            closed_since: None,
            quiet_since: now,
            done_at: None,
        }
    }

    /// Updates the drain from the clients at the address. `has_backlog` is whether connections are yet to be accepted.
    pub fn advance(&mut self, now: Instant, routes: &Routes, clients: &[KnownClient], has_backlog: bool) {
        if self.done_at.is_some() {
            return;
        }

        let stopping = self.record_moves(routes);
        let is_awaited = clients.iter().any(|client| self.awaits(client, &stopping, now));
        let longest_wait = clients
            .iter()
            .filter(|client| !client.is_served() && !self.moving.contains_key(&client.ends.server.port()))
            .map(|client| now - client.accepted)
            .max();

        // Clients of a service that is down must not keep out those of one that has moved.
        let is_slow = if self.moving.is_empty() {
            longest_wait.is_some_and(|wait| wait >= SLOW_WAIT) && now - self.began < OPEN_TIMEOUT
        } else {
            is_awaited && now - self.began >= SLOW_WAIT
        };
        if is_slow {
            self.closed_since = None;
            return;
        }

        if self.closed_since.is_none() || longest_wait.is_some() || has_backlog {
            self.quiet_since = now;
        }
        let closed_since = *self.closed_since.get_or_insert(now);
        if !is_awaited && (now - self.quiet_since >= QUIET_PERIOD || now - closed_since >= CLOSED_TIMEOUT) {
            self.done_at = Some(now);
        }
    }

    /// Records the ports of moving services. Returns the ports of the services that are stopping now.
    fn record_moves(&mut self, routes: &Routes) -> BTreeSet<u16> {
        let mut stopping = BTreeSet::new();
        for route in routes.services.iter().filter(|route| routes.stopping.contains(&route.name)) {
            let limit = if routes.moves_with_address.as_ref() == Some(&route.name) {
                MOVE_TIMEOUT
            } else {
                OPEN_TIMEOUT
            };

            for port in &route.ports {
                self.moving.insert(port.published, limit);
                stopping.insert(port.published);
            }
        }
        stopping
    }

    /// Whether the address stays for this client of a moving service. A service that stops ends its sessions itself.
    fn awaits(&self, client: &KnownClient, stopping: &BTreeSet<u16>, now: Instant) -> bool {
        let port = client.ends.server.port();
        let is_within_limit = self.moving.get(&port).is_some_and(|limit| now - self.began < *limit);
        if !is_within_limit {
            return false;
        }

        match client.stage {
            ClientStage::Waiting => true,
            ClientStage::Reached(at) => now - at < GREETING_TIMEOUT,
            ClientStage::Served(at) => {
                stopping.contains(&port) || (at > self.began && now - at < SESSION_TIMEOUT)
            }
        }
    }

    /// Whether new clients of this port get no answer.
    pub fn holds_back(&self, now: Instant, port: u16) -> bool {
        match self.done_at {
            Some(done_at) => now - done_at < RELEASE_TIMEOUT,
            None => self.closed_since.is_some() || self.moving.contains_key(&port),
        }
    }

    pub fn status(&self) -> DrainStatus {
        DrainStatus { address: self.address, is_done: self.done_at.is_some() }
    }
}

/// A classic BPF program for a TCP listener of the same address family: it drops every SYN to `ip`.
pub fn syn_filter(ip: IpAddr) -> Vec<SockFilter> {
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_WORD: u16 = 0x20;
    const IF_EQUAL: u16 = 0x15;
    const IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    // Offsets count from the TCP header; from SKF_NET_OFF on they count from the IP header.
    const TCP_FLAGS: u32 = 13;
    const IP_HEADER: u32 = 0xfff0_0000;
    const SYN: u32 = 0x02;

    let (destination, octets): (u32, Vec<u8>) = match ip {
        IpAddr::V4(ip) => (IP_HEADER + 16, ip.octets().to_vec()),
        IpAddr::V6(ip) => (IP_HEADER + 24, ip.octets().to_vec()),
    };

    let mut checks = vec![(LOAD_BYTE, TCP_FLAGS, IF_SET, SYN)];
    for (word, offset) in octets.chunks(4).zip((destination..).step_by(4)) {
        checks.push((LOAD_WORD, offset, IF_EQUAL, u32::from_be_bytes([word[0], word[1], word[2], word[3]])));
    }

    let mut program = Vec::new();
    for (index, &(load, offset, test, value)) in checks.iter().enumerate() {
        // A check that fails jumps to the last instruction.
        let to_last = (2 * (checks.len() - index) - 1) as u8;
        program.extend([SockFilter::new(load, 0, 0, offset), SockFilter::new(test, 0, to_last, value)]);
    }
    program.extend([SockFilter::new(KEEP_BYTES, 0, 0, 0), SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX)]);
    program
}

#[cfg(test)]
mod tests {
    use super::super::open_clients::ConnectionEnds;
    use super::super::routes::{PortRoute, Route};
    use super::*;
    use ClientStage::{Reached, Served, Waiting};
    use std::net::SocketAddr;

    const MAIL: u16 = 25;
    const WEB: u16 = 443;

    /// A drain whose times are in ms since its beginning.
    struct Draining(AddressDrain);

    impl Draining {
        fn begin() -> Self {
            let address = LeavingAddress { ip: "192.0.2.50".parse().unwrap(), epoch: 7 };
            Self(AddressDrain::begin(address, Instant::now()))
        }

        fn at(&self, ms: u64) -> Instant {
            self.0.began + Duration::from_millis(ms)
        }

        fn client(&self, port: u16, accepted_ms: u64, stage: ClientStage) -> KnownClient {
            let server = SocketAddr::new(self.0.address.ip, port);
            let ends = ConnectionEnds { client: "192.0.2.9:40000".parse().unwrap(), server };
            KnownClient { ends, accepted: self.at(accepted_ms), stage }
        }

        /// Returns the ports that are held back, and whether the drain is done. The address moves with mail.
        fn advance(
            &mut self,
            ms: u64,
            stopping: &[&str],
            clients: &[KnownClient],
            has_backlog: bool,
        ) -> (Vec<u16>, bool) {
            let route = |(name, published): (&str, u16)| Route {
                name: name.parse().unwrap(),
                epoch: 1,
                active: Some(1),
                backend: None,
                ports: vec![PortRoute { published, target: published, proxy_protocol: false }],
                park_max_ms: None,
                parts: vec![],
            };
            let routes = Routes {
                services: [("mail", MAIL), ("web", WEB)].map(route).into(),
                stopping: stopping.iter().map(|name| name.parse().unwrap()).collect(),
                moves_with_address: "mail".parse().ok(),
                ..Routes::default()
            };
            let now = self.at(ms);
            self.0.advance(now, &routes, clients, has_backlog);
            let held_back = [MAIL, WEB].into_iter().filter(|port| self.0.holds_back(now, *port));
            (held_back.collect(), self.0.status().is_done)
        }
    }

    #[test]
    fn an_address_is_drained_once_new_clients_are_held_back_and_nobody_has_waited_for_a_moment() {
        let mut drain = Draining::begin();
        // The columns are the time, since when a client waits, whether there is a backlog, and the expected result:
        // whether clients are held back, and whether the drain is done.
        for (at, since, has_backlog, wanted) in [
            (0, Some(0), false, (true, false)),
            (600, Some(0), false, (false, false)),
            (5_000, None, false, (true, false)),
            (5_300, Some(5_200), false, (true, false)),
            (5_600, None, true, (true, false)),
            (5_800, None, false, (true, false)),
            (5_900, None, false, (true, true)),
            (10_900, None, false, (false, true)),
        ] {
            let clients = Vec::from_iter(since.map(|since| drain.client(MAIL, since, Waiting)));
            let (held_back, is_done) = drain.advance(at, &[], &clients, has_backlog);
            assert_eq!((!held_back.is_empty(), is_done), wanted, "after {at} ms");
        }
    }

    #[test]
    fn a_moving_service_gets_no_new_clients_and_the_address_stays_for_those_that_it_has() {
        let mut drain = Draining::begin();
        let all = vec![MAIL, WEB];
        let only_mail = (vec![MAIL], false);

        let session = [drain.client(MAIL, 0, Served(drain.at(0)))];
        assert_eq!(drain.advance(0, &["mail"], &session, false), (all.clone(), false));
        assert_eq!(drain.advance(400, &["mail"], &session, false), (all.clone(), false));
        assert_eq!(drain.advance(4_000, &["mail"], &session, false), only_mail, "mail ends it");

        for (at, stage) in
            [(20_000, Waiting), (28_000, Reached(drain.at(21_000))), (30_000, Served(drain.at(29_000)))]
        {
            assert_eq!(
                drain.advance(at, &[], &[drain.client(MAIL, 0, stage)], false),
                only_mail,
                "{stage:?}"
            );
        }

        let lasting = [drain.client(MAIL, 0, Served(drain.at(29_000)))];
        assert_eq!(drain.advance(32_000, &[], &lasting, false), (all.clone(), false));
        assert_eq!(drain.advance(32_300, &[], &lasting, false), (all, true));
    }

    #[test]
    fn a_client_that_is_never_greeted_does_not_keep_the_address_for_ever() {
        for (stopping, port, has_reached, wanted_ms) in [
            (vec![], MAIL, false, 12_000),
            (vec!["mail"], MAIL, false, 35_300),
            (vec!["mail"], MAIL, true, 10_300),
            (vec!["mail"], WEB, false, 2_000),
            (vec!["mail", "web"], WEB, false, 10_300),
        ] {
            let mut drain = Draining::begin();
            let clients = [drain.client(port, 0, if has_reached { Reached(drain.at(0)) } else { Waiting })];
            let done_ms =
                (0..60_000).step_by(100).find(|at| drain.advance(*at, &stopping, &clients, false).1);
            assert_eq!(done_ms, Some(wanted_ms), "{stopping:?} {clients:?}");
        }
    }
}
