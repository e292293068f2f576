//! The kernel's routes: its main table for IPv4, and the source address that it chooses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The address from which this machine connects there. Nothing is sent.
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
    /// Whether it needs no router.
    pub on_link: bool,
}

impl IpRoute {
    pub fn all() -> io::Result<Vec<Self>> {
        Ok(Self::parse_table(&std::fs::read_to_string("/proc/thread-self/net/route")?))
    }

    /// The routes in a text like that of `/proc/net/route`.
    pub fn parse_table(table: &str) -> Vec<Self> {
        table.lines().filter_map(Self::parse).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let address =
            |at: usize| Some(Ipv4Addr::from(u32::from_str_radix(fields.get(at)?, 16).ok()?.to_ne_bytes()));
        let (network, router, mask) = (address(1)?, address(2)?, address(7)?);
        Some(Self { interface: fields[0].to_owned(), network, mask, on_link: router.is_unspecified() })
    }

    /// The length of its network's prefix; 0 for the default route.
    pub fn prefix(&self) -> u8 {
        self.mask.to_bits().count_ones() as u8
    }

    pub fn leads_to(&self, ip: Ipv4Addr) -> bool {
        (ip & self.mask) == self.network
    }
}
