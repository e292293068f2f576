//! Which addresses this machine has, as its kernel knows them.

use std::io;
use std::net::{IpAddr, UdpSocket};
use thermidor_host::ip_routes::{IpRoute, source_towards};

/// Addresses outside of every home (RFC 5737, RFC 3849). Nothing is sent there.
const OUTSIDE_ADDRESSES: [&str; 2] = ["192.0.2.1:9", "[2001:db8::1]:9"];

/// The name prefixes of the container engines' bridges, and of the services' own networks.
const CONTAINER_BRIDGE_PREFIXES: [&str; 4] = ["docker", "podman", "cni-", "br-thm"];

/// Whether this machine has the address now.
pub(super) fn is_local_address(ip: IpAddr) -> bool {
    !matches!(UdpSocket::bind((ip, 0)), Err(e) if e.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Returns the warning for an address that this machine does not have, or `None` if it has the address.
pub(crate) fn missing_address_warning(ip: IpAddr) -> Option<String> {
    (!is_local_address(ip)).then(|| {
        format!(
            "this machine waits for its address {ip}, or for another one; until then the other radiators can't reach \
            it. If all radiators have new addresses and stay apart, use `thermidor radiator readdress NAME IP`"
        )
    })
}

/// Returns the address that this machine uses towards other networks. It is IPv6 only if the machine has no other.
pub fn outbound_ip() -> Option<IpAddr> {
    let routes = IpRoute::all().unwrap_or_default();
    let source_for = |to: &str| {
        let source = source_towards(to.parse().ok()?).ok();
        source.filter(|ip| !ip.is_unspecified() && !is_for_containers(*ip, &routes))
    };
    OUTSIDE_ADDRESSES.into_iter().find_map(source_for)
}

/// Whether an address is that of a container engine's bridge. The kernel uses one for other networks while the machine
/// has a route there and no address of its own yet.
fn is_for_containers(ip: IpAddr, routes: &[IpRoute]) -> bool {
    let IpAddr::V4(ip) = ip else { return false };
    let is_bridge =
        |route: &IpRoute| CONTAINER_BRIDGE_PREFIXES.iter().any(|name| route.interface.starts_with(name));
    routes.iter().any(|route| is_bridge(route) && route.prefix() > 0 && route.leads_to(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_dockers_bridge_is_not_the_machines() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
            lan0 00000000 0202000A 0003 0 0 0 00000000 0 0 0\n\
            lan0 0002000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
            docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0\n\
            br-thm0123abcde 08F010AC 00000000 0001 0 0 0 F8FFFFFF 0 0 0\n";
        let routes = &IpRoute::read(routes.as_bytes()).unwrap();
        assert!(is_for_containers([172, 16, 240, 9].into(), routes));
        assert!(is_for_containers([172, 17, 0, 1].into(), routes));
        assert!(!is_for_containers([10, 0, 2, 15].into(), routes));
    }
}
