//! IPv4 subnets: those to which this machine has routes, and the choice of one for a service.

use std::io;
use std::net::Ipv4Addr;
use thermidor_host::ip_routes::IpRoute;

/// Where the subnets of services come from, the best first. The first is in 172.16.0.0/12, where images expect a
/// proxy, and outside of the pools from which Docker and Podman take their own.
const POOLS: [Subnet; 3] = [
    Subnet::new([172, 16, 240, 0], POOL_PREFIX),
    Subnet::new([10, 231, 240, 0], POOL_PREFIX),
    Subnet::new([192, 168, 224, 0], POOL_PREFIX),
];
const POOL_PREFIX: u8 = 20;
pub const SERVICE_PREFIX: u8 = 29;

/// A route with a shorter prefix leads to the internet: the default route, or the halves of it that a VPN adds.
const NETWORK_PREFIX_MIN: u8 = 8;

/// An IPv4 network, such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}/{prefix}", self.address())]
pub struct Subnet {
    first: u32,
    prefix: u8,
}

impl Subnet {
    /// The subnet that contains this address.
    pub const fn new(address: [u8; 4], prefix: u8) -> Self {
        Self { first: u32::from_be_bytes(address) & mask(prefix), prefix }
    }

    /// Parses `10.0.0.0/8`. Returns `None` for anything else, such as a subnet of IPv6.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let prefix = prefix.parse::<u8>().ok().filter(|prefix| *prefix <= 32)?;
        Some(Self::new(address.parse::<Ipv4Addr>().ok()?.octets(), prefix))
    }

    /// The radiator's own address in the subnet.
    pub fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from(self.first + 1)
    }

    pub(super) fn address(self) -> Ipv4Addr {
        Ipv4Addr::from(self.first)
    }

    pub(super) fn prefix(self) -> u8 {
        self.prefix
    }

    /// The subnet's addresses without the first and the last.
    pub fn hosts(self) -> impl Iterator<Item = Ipv4Addr> {
        (self.first..self.first | !mask(self.prefix)).skip(1).map(Ipv4Addr::from)
    }

    pub(super) fn contains(self, address: Ipv4Addr) -> bool {
        self.overlaps(Self::new(address.octets(), 32))
    }

    pub fn overlaps(self, other: Self) -> bool {
        (self.first ^ other.first) & mask(self.prefix.min(other.prefix)) == 0
    }
}

const fn mask(prefix: u8) -> u32 {
    if prefix == 0 { 0 } else { u32::MAX << (32 - prefix) }
}

/// A subnet for this bridge that overlaps none of those in use. The search begins at a place that the name gives, so a
/// service usually has the same addresses on every radiator.
pub fn free_subnet(bridge: &str, used: &[Subnet]) -> Option<Subnet> {
    free_subnet_with_prefix(SERVICE_PREFIX, bridge, used)
}

/// Like [`free_subnet`], with a prefix of this length.
pub fn free_subnet_with_prefix(prefix: u8, bridge: &str, used: &[Subnet]) -> Option<Subnet> {
    let in_pool = 1u32 << prefix.checked_sub(POOL_PREFIX)?;
    let hash = *blake3::hash(bridge.as_bytes()).as_bytes();
    let begin = u32::from(u16::from_be_bytes([hash[0], hash[1]]));

    let subnets = |pool: Subnet| {
        (begin..begin + in_pool)
            .map(move |number| Subnet { first: pool.first + ((number % in_pool) << (32 - prefix)), prefix })
    };
    POOLS.into_iter().flat_map(subnets).find(|subnet| !used.iter().any(|other| other.overlaps(*subnet)))
}

/// A route of this machine to a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KernelRoute {
    pub to: Subnet,
    /// Whether the route needs no router.
    pub on_link: bool,
}

/// The routes of the main table, without those to the internet.
pub fn kernel_routes() -> io::Result<Vec<KernelRoute>> {
    Ok(to_networks(&IpRoute::all()?))
}

fn to_networks(routes: &[IpRoute]) -> Vec<KernelRoute> {
    let to_kernel_route = |route: &IpRoute| KernelRoute {
        to: Subnet::new(route.network.octets(), route.prefix()),
        on_link: route.on_link,
    };
    routes.iter().filter(|route| route.prefix() >= NETWORK_PREFIX_MIN).map(to_kernel_route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        Subnet::parse(text).unwrap()
    }

    #[test]
    fn hundreds_of_services_get_subnets_that_overlap_nothing() {
        let mut used = vec![subnet("192.168.1.0/24"), subnet("172.17.0.0/16"), subnet("172.16.241.0/24")];
        for number in 0..300 {
            let free = free_subnet(&format!("bridge{number}"), &used).unwrap();
            assert!(free.overlaps(POOLS[0]) && !used.iter().any(|other| other.overlaps(free)), "{free}");
            used.push(free);
        }
    }

    #[test]
    fn a_pool_to_which_the_machine_has_a_route_is_passed_over() {
        let mut used = Vec::new();
        for (pool, route) in POOLS.into_iter().zip(["172.16.0.0/12", "10.0.0.0/8", "192.168.0.0/16"]) {
            assert!(free_subnet("bridge", &used).unwrap().overlaps(pool));
            used.push(subnet(route));
        }
        assert_eq!(free_subnet("bridge", &used), None);
    }

    #[test]
    fn subnets_are_read_and_written_as_the_engine_does() {
        assert_eq!(subnet("172.16.240.11/29").to_string(), "172.16.240.8/29");
        assert_eq!(subnet("172.16.240.8/29").gateway(), Ipv4Addr::new(172, 16, 240, 9));
        for other in ["fd00::/64", "10.0.0.0/33", "10.0.0.0", ""] {
            assert_eq!(Subnet::parse(other), None, "{other}");
        }
    }

    #[test]
    fn routes_to_the_internet_take_no_subnet_away() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
            lan0 00000000 0101A8C0 0003 0 0 0 00000000 0 0 0\n\
            tun0 00000080 00000000 0001 0 0 0 00000080 0 0 0\n\
            lan0 0001A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
            lan0 0000000A 0201A8C0 0003 0 0 0 000000FF 0 0 0\n";
        let route = |to: &str, on_link| KernelRoute { to: subnet(to), on_link };
        assert_eq!(
            to_networks(&IpRoute::read(table.as_bytes()).unwrap()),
            [route("192.168.1.0/24", true), route("10.0.0.0/8", false)]
        );
    }
}
