//! The kernel's routes: its main table for IPv4, and the source address that it chooses.

use procfs::FromRead;
use procfs::net::RouteEntries;
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns the address from which this machine connects to `to`. Nothing is sent.
pub fn source_towards(to: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IpRoute {
    pub interface: String,
    pub network: Ipv4Addr,
    pub mask: Ipv4Addr,
    /// Whether the network is reached without a router.
    pub on_link: bool,
}

impl IpRoute {
    pub fn all() -> io::Result<Vec<Self>> {
        Self::read(File::open("/proc/thread-self/net/route")?)
    }

    /// The routes in a table like `/proc/net/route`.
    pub fn read(table: impl Read) -> io::Result<Vec<Self>> {
        let RouteEntries(entries) = RouteEntries::from_read(table).map_err(io::Error::other)?;
        let routes = entries.into_iter().map(|entry| Self {
            interface: entry.iface,
            network: entry.destination,
            mask: entry.mask,
            on_link: entry.gateway.is_unspecified(),
        });
        Ok(routes.collect())
    }

    /// The length of its network's prefix; 0 for the default route.
    pub fn prefix(&self) -> u8 {
        self.mask.to_bits().count_ones() as u8
    }

    pub fn leads_to(&self, ip: Ipv4Addr) -> bool {
        (ip & self.mask) == self.network
    }
}
