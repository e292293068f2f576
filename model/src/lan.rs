//! Which clients are inside the house. Published ports, sites and the web page all go by this.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The networks that the internet does not route, with their prefix lengths. They include the addresses that VPNs such
/// as Tailscale and WireGuard give to a household's devices.
pub const PRIVATE_NETWORKS: [(IpAddr, u32); 7] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
];

/// Whether a client is inside the house. `prefixes` are the first four groups of the radiator's own public IPv6
/// addresses.
pub fn is_in_lan<'a>(client: IpAddr, prefixes: impl IntoIterator<Item = &'a [u16; 4]>) -> bool {
    let client = client.to_canonical();
    let contains_client = |&(network, length): &(IpAddr, u32)| match (network, client) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= length,
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= length,
        _ => false,
    };
    if client.is_loopback() || PRIVATE_NETWORKS.iter().any(contains_client) {
        return true;
    }

    let IpAddr::V6(ip) = client else { return false };
    prefixes.into_iter().any(|prefix| ip.segments().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_those_of_vpns_and_the_own_prefix_are_inside() {
        let is_inside = |client: &str| is_in_lan(client.parse().unwrap(), &[[0x2001, 0xdb8, 0, 1]]);
        let inside = "10.1.2.3 100.127.0.1 172.31.0.1 127.0.0.1 ::1 ::ffff:192.168.1.2 fd7a:115c:a1e0::1 fe80::1 \
                      2001:db8:0:1::9";
        for client in inside.split(' ') {
            assert!(is_inside(client), "{client}");
        }
        for client in "192.0.2.1 100.128.0.1 172.32.0.1 ::ffff:192.0.2.1 2001:db8:0:2::9".split(' ') {
            assert!(!is_inside(client), "{client}");
        }
    }
}
