//! What the routing table says about a container beyond a service's TCP ports. An ingress of a version without apps
//! ignores it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use thermidor_network::Ipv6Backend;

/// The ports that lead to one container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartRoute {
    /// Its address, if it runs on this radiator.
    pub backend: Option<IpAddr>,
    pub backend_v6: Option<Ipv6Backend>,
    /// Those of the route's published TCP ports at which it is to see the clients' addresses.
    pub tcp: BTreeSet<u16>,
    /// The port in the container for each published UDP port.
    pub udp: BTreeMap<u16, u16>,
    /// The same for the TCP ports that only the home's web server may use.
    pub inner: BTreeMap<u16, u16>,
    /// The same for the TCP ports that are open on 127.0.0.1 only.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub loopback: BTreeMap<u16, u16>,
}

/// Where a port of a running container is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartAddress {
    pub plain: SocketAddr,
    /// For clients that have an IPv6 address.
    pub ipv6: Option<SocketAddr>,
}

impl PartRoute {
    /// The port in the container for an inner or a loopback port.
    pub(super) fn private_target(&self, port: u16) -> Option<u16> {
        self.inner.get(&port).or(self.loopback.get(&port)).copied()
    }

    pub(super) fn address(&self, target: u16) -> Option<PartAddress> {
        let ipv6 = self.backend_v6.map(|at| SocketAddr::V6(SocketAddrV6::new(at.ip, target, 0, at.scope)));
        Some(PartAddress { plain: SocketAddr::new(self.backend?, target), ipv6 })
    }
}
