//! The routing table, which the daemon writes and the ingress follows, and the one decision based on it: where a
//! connection goes.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use thermidor_host::durable_file::write_volatile;
use thermidor_model::{NodeId, ServiceName, VolumeName};
use thermidor_network::{DNS_PORT, Ipv6Backend};

/// The name of the table's file in the run folder.
pub const ROUTES_FILE: &str = "routes.json";

/// The version of the table. Other versions are rejected.
pub const ROUTES_VERSION: u32 = 1;

/// Larger files are rejected.
const ROUTES_MAX_BYTES: u64 = 4 << 20;

/// Where the home's services run, as far as the daemon knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// [`ROUTES_VERSION`].
    pub version: u32,
    /// How long a connection is parked at most.
    pub park_max_ms: u64,
    /// The address of every member's tunnel listener, including this radiator's.
    pub members: BTreeMap<NodeId, SocketAddr>,
    pub services: Vec<Route>,
    /// The floating address, from when it is to leave this radiator until it has left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving_address: Option<LeavingAddress>,
    /// The container of the home's web server, if it runs on this radiator. Only it may use inner ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web_server: Option<IpAddr>,
    /// If there are any, port 53 is opened at these addresses only.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub dns_addresses: BTreeSet<IpAddr>,
    /// The home's address, whose clients the ingresses share with one another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating_address: Option<IpAddr>,
    /// Clients that have reached that address in an earlier epoch are cut.
    #[serde(default)]
    pub oldest_address_epoch: u64,
    /// For each service on this radiator whose replies are held, the volumes for which they wait.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held_volumes: BTreeMap<ServiceName, Vec<HeldVolume>>,
    /// The services that are being stopped for a move. Their new clients wait for the next container.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopping: BTreeSet<ServiceName>,
    /// The service that is moving and takes the floating address along.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_with_address: Option<ServiceName>,
    /// The services whose ports answer IPv6 clients from outside the house.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub open_to_internet: BTreeSet<ServiceName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeavingAddress {
    pub ip: IpAddr,
    /// The epoch in which it is held here.
    pub epoch: u64,
}

/// A volume that is written back before a reply leaves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldVolume {
    pub name: VolumeName,
    pub mountpoint: PathBuf,
    /// Whether the service itself uses the volume. Otherwise it belongs to a neighbour, which may be stopped.
    pub is_required: bool,
}

/// Where one service runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub name: ServiceName,
    pub epoch: u64,
    /// The active radiator. While there is none, connections are parked.
    pub active: Option<NodeId>,
    /// The container's address, if it runs on this radiator.
    pub backend: Option<IpAddr>,
    /// The TCP ports that every radiator publishes.
    pub ports: Vec<PortRoute>,
    /// How long a connection is parked, if that is longer than for the other services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub park_max_ms: Option<u64>,
    /// The containers that have ports of their own. For those ports, a part's backend replaces `backend`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<PartRoute>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRoute {
    /// The port on which every radiator listens.
    pub published: u16,
    pub target: u16,
    /// Whether the container receives the client's address in a PROXY header, version 2.
    pub proxy_protocol: bool,
}

/// The ports that lead to one container, beyond a service's TCP ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartRoute {
    /// The container's address, if it runs on this radiator.
    pub backend: Option<IpAddr>,
    pub backend_v6: Option<Ipv6Backend>,
    /// The route's published TCP ports at which the container is to see the clients' addresses.
    pub tcp: BTreeSet<u16>,
    /// The port in the container for each published UDP port.
    pub udp: BTreeMap<u16, u16>,
    /// The port in the container for each TCP port that only the home's web server may use.
    pub inner: BTreeMap<u16, u16>,
    /// The port in the container for each TCP port that is open on 127.0.0.1 only.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub loopback: BTreeMap<u16, u16>,
}

/// Where a port of a running container is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartAddress {
    pub plain: SocketAddr,
    /// The address for clients that use IPv6.
    pub ipv6: Option<SocketAddr>,
}

impl PartRoute {
    /// The port in the container for an inner or a loopback port.
    fn private_target(&self, port: u16) -> Option<u16> {
        self.inner.get(&port).or(self.loopback.get(&port)).copied()
    }

    fn address(&self, target: u16) -> Option<PartAddress> {
        let ipv6 = self.backend_v6.map(|at| SocketAddr::V6(SocketAddrV6::new(at.ip, target, 0, at.scope)));
        Some(PartAddress { plain: SocketAddr::new(self.backend?, target), ipv6 })
    }
}

/// Where a connection goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// To the container on this radiator.
    Here(SocketAddr),
    /// To another radiator's ingress.
    Through(NodeId, SocketAddr),
    /// Nowhere for now, and why.
    Nowhere(&'static str),
}

/// From this attempt on, members other than the active one are also asked: this radiator's daemon may be dead and its
/// table outdated.
const TRY_OTHERS_FROM: u32 = 6;

impl Default for Routes {
    fn default() -> Self {
        Self {
            version: ROUTES_VERSION,
            park_max_ms: 10_000,
            members: BTreeMap::new(),
            services: Vec::new(),
            leaving_address: None,
            web_server: None,
            dns_addresses: BTreeSet::new(),
            floating_address: None,
            oldest_address_epoch: 0,
            held_volumes: BTreeMap::new(),
            stopping: BTreeSet::new(),
            moves_with_address: None,
            open_to_internet: BTreeSet::new(),
        }
    }
}

impl Routes {
    /// Writes the table atomically. The daemon calls this.
    pub fn save(&self, run_dir: &Path) -> io::Result<()> {
        write_volatile(&run_dir.join(ROUTES_FILE), &serde_json::to_vec(self)?)
    }

    /// Reads the table in a run folder. Returns `None` if there is none yet.
    pub fn read(run_dir: &Path) -> Option<Result<Self, RoutesError>> {
        RoutesFile::new(run_dir).read_if_changed()
    }

    /// A service by name.
    pub fn service(&self, name: &ServiceName) -> Option<&Route> {
        self.services.iter().find(|route| route.name == *name)
    }

    /// The service that a published port belongs to. If two claim it, the first gets it.
    pub fn by_port(&self, published: u16) -> Option<(&Route, PortRoute)> {
        self.services.iter().find_map(|route| route.port(published).map(|port| (route, port)))
    }

    /// The app that a published UDP port belongs to, and where it leads if the app runs here.
    pub(super) fn by_udp_port(&self, published: u16) -> Option<(&Route, Option<PartAddress>)> {
        self.parts().find_map(|(route, part)| Some((route, part.address(*part.udp.get(&published)?))))
    }

    /// Whether anything is published.
    pub fn has_ports(&self) -> bool {
        self.services.iter().any(|route| !route.ports.is_empty() || !route.parts.is_empty())
    }

    /// Whether an app publishes port 53.
    pub fn has_name_server(&self) -> bool {
        self.parts().any(|(_, part)| part.tcp.contains(&DNS_PORT) || part.udp.contains_key(&DNS_PORT))
    }

    pub fn parts(&self) -> impl Iterator<Item = (&Route, &PartRoute)> {
        self.services.iter().flat_map(|route| route.parts.iter().map(move |part| (route, part)))
    }

    /// How long a connection to a published port is parked at most.
    pub fn park_max(&self, published: u16) -> Duration {
        let own = self.by_port(published).and_then(|(route, _)| route.park_max_ms);
        Duration::from_millis(own.unwrap_or_default().max(self.park_max_ms))
    }

    /// Where a connection to a published port goes at attempt number `attempt`, starting at 0. `holds` returns whether
    /// this radiator holds the service's lease in an epoch.
    pub fn destination(
        &self,
        me: NodeId,
        published: u16,
        attempt: u32,
        holds: impl Fn(&ServiceName, u64) -> bool,
    ) -> Destination {
        let Some((route, port)) = self.by_port(published) else {
            return Destination::Nowhere("no service publishes this port");
        };

        let direct = match (route.active, route.backend_at(published)) {
            (None, _) => Destination::Nowhere("no radiator is active"),
            (Some(active), _) if active != me => match self.members.get(&active) {
                Some(address) => Destination::Through(active, *address),
                None => Destination::Nowhere("the active radiator is no longer a member"),
            },
            (Some(_), _) if !holds(&route.name, route.epoch) => {
                Destination::Nowhere("this radiator does not hold the lease")
            }
            (Some(_), _) if self.stopping.contains(&route.name) => {
                Destination::Nowhere("the service is stopping")
            }
            (Some(_), None) => Destination::Nowhere("the container has no address yet"),
            (Some(_), Some(ip)) => return Destination::Here(SocketAddr::new(ip, port.target)),
        };

        // Every second attempt goes to the other members in turn.
        let others = || self.members.iter().filter(|(node, _)| **node != me && Some(**node) != route.active);
        let count = others().count() as u32;
        if attempt < TRY_OTHERS_FROM || attempt.is_multiple_of(2) || count == 0 {
            return direct;
        }
        match others().nth((attempt / 2 % count) as usize) {
            Some((node, address)) => Destination::Through(*node, *address),
            None => direct,
        }
    }
}

impl Route {
    /// A loopback port refuses other clients, also those of a radiator whose outdated table still publishes it.
    pub(super) fn admits(&self, port: u16, client: IpAddr) -> bool {
        client.is_loopback() || !self.parts.iter().any(|part| part.loopback.contains_key(&port))
    }

    /// A published, inner or loopback TCP port.
    pub fn port(&self, published: u16) -> Option<PortRoute> {
        if let Some(port) = self.ports.iter().find(|port| port.published == published) {
            return Some(*port);
        }

        let target = self.parts.iter().find_map(|part| part.private_target(published))?;
        let proxy_protocol = self.ports.iter().any(|port| port.target == target && port.proxy_protocol);
        Some(PortRoute { published, target, proxy_protocol })
    }

    fn backend_at(&self, published: u16) -> Option<IpAddr> {
        let has_port =
            |part: &&PartRoute| part.tcp.contains(&published) || part.private_target(published).is_some();
        self.parts.iter().find(has_port).map_or(self.backend, |part| part.backend)
    }

    /// Where a TCP port leads if its container is to see the client's address.
    pub(super) fn transparent_address(&self, port: PortRoute) -> Option<PartAddress> {
        self.parts.iter().find(|part| part.tcp.contains(&port.published))?.address(port.target)
    }
}

/// Why a table was rejected; the last valid one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum RoutesError {
    #[error("can't read the routing table {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is not a routing table")]
    Parse { path: PathBuf, source: serde_json::Error },
    #[error("{path} is not a usable routing table: {reason}")]
    Foreign { path: PathBuf, reason: String },
}

/// The metadata by which a change of the file is noticed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    modified: SystemTime,
    inode: u64,
    len: u64,
}

/// Checks for a new table. The file is on a memory file system, so a check costs one `stat`.
pub struct RoutesFile {
    path: PathBuf,
    seen: Option<FileStamp>,
}

impl RoutesFile {
    /// The table in a run folder.
    pub fn new(run_dir: &Path) -> Self {
        Self { path: run_dir.join(ROUTES_FILE), seen: None }
    }

    /// Returns the table if it has changed since the last call. An error is returned once per change.
    pub fn read_if_changed(&mut self) -> Option<Result<Routes, RoutesError>> {
        use std::os::unix::fs::MetadataExt;
        let meta = std::fs::metadata(&self.path).ok()?;
        let stamp = FileStamp { modified: meta.modified().ok()?, inode: meta.ino(), len: meta.len() };
        if self.seen == Some(stamp) {
            return None;
        }

        self.seen = Some(stamp);
        Some(self.read(meta.len()))
    }

    fn read(&self, len: u64) -> Result<Routes, RoutesError> {
        let path = self.path.clone();
        if len > ROUTES_MAX_BYTES {
            return Err(RoutesError::Foreign { path, reason: format!("it has {len} bytes") });
        }

        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(source) => return Err(RoutesError::Read { path, source }),
        };

        match serde_json::from_slice::<Routes>(&text) {
            Ok(routes) if routes.version == ROUTES_VERSION => Ok(routes),
            Ok(routes) => {
                Err(RoutesError::Foreign { path, reason: format!("its version is {}", routes.version) })
            }
            Err(source) => Err(RoutesError::Parse { path, source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routing_table_of_a_later_version_is_read() {
        let table = routes(Some(2), false);
        let mut newer = serde_json::to_value(&table).unwrap();
        newer["weather"] = "cold".into();
        newer["services"][0]["weight"] = 1.into();
        newer["services"][0]["ports"][0]["tls"] = true.into();
        assert_eq!(serde_json::from_value::<Routes>(newer).unwrap(), table);
    }

    fn routes(active: Option<NodeId>, backend: bool) -> Routes {
        let at = |node: u64| format!("127.0.0.{node}:7402").parse().unwrap();
        Routes {
            members: (1..=3).map(|node| (node, at(node))).collect(),
            services: vec![Route {
                name: "mail".parse().unwrap(),
                epoch: 4,
                active,
                backend: backend.then(|| "172.17.0.2".parse().unwrap()),
                ports: vec![PortRoute { published: 25, target: 2525, proxy_protocol: true }],
                park_max_ms: None,
                parts: vec![],
            }],
            ..Routes::default()
        }
    }

    #[test]
    fn connections_go_to_the_active_and_reach_the_container_only_with_the_lease() {
        let here = Destination::Here("172.17.0.2:2525".parse().unwrap());
        let there = Destination::Through(2, "127.0.0.2:7402".parse().unwrap());
        let holds = |_: &ServiceName, epoch| epoch == 4;
        let never = |_: &ServiceName, _| false;

        assert_eq!(routes(Some(1), true).destination(1, 25, 0, holds), here);
        assert_eq!(routes(Some(2), true).destination(1, 25, 0, never), there);

        for (routes, port, reason) in [
            (routes(Some(1), true), 26, "no service publishes this port"),
            (routes(None, true), 25, "no radiator is active"),
            (routes(Some(9), true), 25, "the active radiator is no longer a member"),
            (routes(Some(1), true), 25, "this radiator does not hold the lease"),
        ] {
            assert_eq!(routes.destination(1, port, 0, never), Destination::Nowhere(reason));
        }

        assert_eq!(
            routes(Some(1), false).destination(1, 25, 0, holds),
            Destination::Nowhere("the container has no address yet")
        );
        let stopping = Routes { stopping: ["mail".parse().unwrap()].into(), ..routes(Some(1), true) };
        assert_eq!(stopping.destination(1, 25, 0, holds), Destination::Nowhere("the service is stopping"));
    }

    #[test]
    fn each_port_of_an_app_leads_to_its_own_part_and_udp_is_not_tcp() {
        let mut table = routes(Some(1), true);
        let part = |ip: &str| PartRoute { backend: ip.parse().ok(), ..PartRoute::default() };
        table.services[0].parts = vec![
            PartRoute { tcp: [25].into(), udp: [(53, 5353)].into(), ..part("10.0.0.2") },
            PartRoute { inner: [(7700, 80)].into(), ..part("10.0.0.3") },
            PartRoute { inner: [(7701, 80)].into(), ..PartRoute::default() },
        ];

        let to = |published| table.destination(1, published, 0, |_, _| true);
        assert_eq!(to(25), Destination::Here("10.0.0.2:2525".parse().unwrap()));
        assert_eq!(to(7700), Destination::Here("10.0.0.3:80".parse().unwrap()));
        assert_eq!(to(7701), Destination::Nowhere("the container has no address yet"));
        assert_eq!(to(53), Destination::Nowhere("no service publishes this port"));
        assert_eq!(table.by_udp_port(53).unwrap().1.unwrap().plain, "10.0.0.2:5353".parse().unwrap());
        assert!(table.by_udp_port(25).is_none());
    }

    #[test]
    fn after_some_attempts_the_other_members_are_tried_in_turn() {
        let ways: Vec<Destination> =
            (0..12).map(|n| routes(Some(2), false).destination(1, 25, n, |_, _| false)).collect();
        let to = |node: u64| Destination::Through(node, format!("127.0.0.{node}:7402").parse().unwrap());
        assert!(ways[..7].iter().all(|way| *way == to(2)));
        assert_eq!(ways[7..12], [to(3), to(2), to(3), to(2), to(3)]);

        let nobody: Vec<Destination> =
            (6..12).map(|n| routes(None, false).destination(1, 25, n, |_, _| false)).collect();
        assert!(nobody.contains(&to(2)) && nobody.contains(&to(3)));
    }

    #[test]
    fn a_routing_table_is_read_once_per_change_and_an_invalid_one_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = RoutesFile::new(dir.path());
        assert!(file.read_if_changed().is_none(), "no table yet");

        let table = routes(Some(1), true);
        table.save(dir.path()).unwrap();
        assert_eq!(file.read_if_changed().unwrap().unwrap(), table);
        assert!(file.read_if_changed().is_none());

        std::fs::write(dir.path().join(ROUTES_FILE), "{").unwrap();
        assert!(matches!(file.read_if_changed(), Some(Err(RoutesError::Parse { .. }))));
        assert!(file.read_if_changed().is_none());

        Routes { version: 9, ..table.clone() }.save(dir.path()).unwrap();
        assert!(matches!(file.read_if_changed(), Some(Err(RoutesError::Foreign { .. }))));
        std::fs::write(dir.path().join(ROUTES_FILE), vec![b' '; ROUTES_MAX_BYTES as usize + 1]).unwrap();
        assert!(matches!(file.read_if_changed(), Some(Err(RoutesError::Foreign { .. }))));

        table.save(dir.path()).unwrap();
        assert_eq!(file.read_if_changed().unwrap().unwrap(), table);
    }
}
