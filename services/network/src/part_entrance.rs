//! The addresses at which a running container answers connections that come from a client's address.

use super::port_ranges::port_ranges;
use super::return_route::{ROUTE_TABLE, RULE_PRIORITY, add_rule, has_ipv6, rule};
use super::rules::bridge_towards;
use crate::floating_address::{Interface, Netlink};
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::packet_route::rule::{RuleAttribute, RulePortRange};
use rtnetlink::packet_route::{AddressFamily, IpProtocol};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, io};
use thermidor_host::container_netns::ContainerNetns;
use thermidor_host::ip_routes::IpRoute;

/// Nothing listens on this TCP port, so a container's kernel refuses a connection, and the app sees nothing of it.
pub const PROBE_PORT: u16 = 1;

const GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
const LINK_PREFIX: u8 = 64;
/// The last port that a routing rule can name.
const RULE_PORT_MAX: u16 = u16::MAX - 1;

/// A container's IPv6 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Backend {
    pub ip: Ipv6Addr,
    /// The index of its bridge if the address is link-local, else 0.
    pub scope: u32,
}

/// Returns the IPv4 address of a container in the network of its default route, through which it answers clients, or
/// else its first address.
pub fn answering_address(pid: Option<u32>, addresses: &[IpAddr]) -> Option<IpAddr> {
    let routes = match pid {
        // Without a table the container has just ended.
        Some(pid) if addresses.len() > 1 => {
            fs::File::open(format!("/proc/{pid}/net/route")).and_then(IpRoute::read).unwrap_or_default()
        }
        _ => Vec::new(),
    };
    behind_default_route(&routes, addresses).or(addresses.first().copied())
}

fn behind_default_route(routes: &[IpRoute], addresses: &[IpAddr]) -> Option<IpAddr> {
    let interface = &routes.iter().find(|route| route.prefix() == 0)?.interface;
    let is_there = |ip: &IpAddr| {
        let mut links = routes.iter().filter(|route| route.on_link && route.interface == *interface);
        matches!(*ip, IpAddr::V4(ip) if links.any(|route| route.prefix() > 0 && route.leads_to(ip)))
    };
    addresses.iter().copied().find(is_there)
}

/// Gives the container's interface that has `ip` a link-local IPv6 address. Only responses from `ports` get a route,
/// so the container's own connections still find no IPv6. Returns `None` if the radiator has no IPv6, or the container
/// is on none of Thermidor's bridges.
pub async fn give_ipv6(pid: u32, ip: Ipv4Addr, ports: &BTreeSet<u16>) -> io::Result<Option<Ipv6Backend>> {
    let Some(bridge) = bridge_towards(ip)? else { return Ok(None) };
    if !has_ipv6() {
        return Ok(None);
    }

    // The bridge becomes the container's gateway.
    let outside = Netlink::open()?;
    let bridge = interface(&outside, |interface| interface.name == bridge).await?;
    enable_ipv6(&bridge.name)?;
    add_link_local(&outside, &bridge, GATEWAY).await?;

    // The container gets an address that ends in its IPv4 address.
    let namespace = ContainerNetns::of(pid)?;
    let runtime = tokio::runtime::Handle::current();
    let open = move || {
        let _entered = runtime.enter();
        Netlink::open()
    };
    let inside = namespace.run(open).await?;

    let own = interface(&inside, |interface| interface.addresses.iter().any(|at| at.ip == ip)).await?;
    let name = own.name.clone();
    namespace.run(move || enable_ipv6(&name)).await?;
    let address = Ipv6Addr::from_bits((GATEWAY.to_bits() - 1) | u128::from(ip.to_bits()));
    add_link_local(&inside, &own, address).await?;

    // The route is in a table of its own, to which only the rules for responses lead.
    let route = RouteMessageBuilder::<Ipv6Addr>::new_static().gateway(GATEWAY).pref_source(address);
    let route = route.output_interface(own.index).table_id(ROUTE_TABLE).build();
    inside.handle().route().replace(route).execute().await.map_err(io::Error::other)?;
    for selector in response_selectors(ports) {
        add_rule(&inside, rule(AddressFamily::Inet6, RULE_PRIORITY, ROUTE_TABLE, vec![selector])).await?;
    }
    Ok(Some(Ipv6Backend { ip: address, scope: bridge.index }))
}

/// The selectors of the rules for responses. ICMP is among them, because it tells the ingress that nothing listens on
/// a UDP port.
fn response_selectors(ports: &BTreeSet<u16>) -> Vec<RuleAttribute> {
    let ports: BTreeSet<u16> =
        ports.iter().copied().filter(|port| *port <= RULE_PORT_MAX).chain([PROBE_PORT]).collect();
    let range = |(start, end): (u16, u16)| RuleAttribute::SourcePortRange(RulePortRange::new(start, end));
    port_ranges(&ports)
        .into_iter()
        .map(range)
        .chain([RuleAttribute::IpProtocol(IpProtocol::from(libc::IPPROTO_ICMPV6))])
        .collect()
}

async fn interface(netlink: &Netlink, is_wanted: impl Fn(&Interface) -> bool) -> io::Result<Interface> {
    let all = netlink.interfaces().await.map_err(io::Error::other)?;
    all.into_iter().find(is_wanted).ok_or_else(|| io::Error::other("its network interface is gone"))
}

/// Enables IPv6 on an interface in the network namespace of the calling thread.
fn enable_ipv6(interface: &str) -> io::Result<()> {
    fs::write(format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6"), "0")
}

async fn add_link_local(netlink: &Netlink, interface: &Interface, ip: Ipv6Addr) -> io::Result<()> {
    let mut request = netlink.handle().address().replace_ip(interface.index, ip.into(), LINK_PREFIX);
    request.message_mut().header.flags |= AddressHeaderFlags::NoDad;
    request.execute().await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_on_several_networks_is_reached_where_its_default_route_is() {
        let addresses: [IpAddr; 2] = ["10.0.1.2".parse().unwrap(), "10.0.2.2".parse().unwrap()];
        let with_default_on = |interface: &str| {
            let table = format!(
                "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                 {interface} 00000000 0102000A 0003 0 0 0 00000000 0 0 0\n\
                 back 0001000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
                 front 0002000A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n"
            );
            behind_default_route(&IpRoute::read(table.as_bytes()).unwrap(), &addresses)
        };
        assert_eq!(with_default_on("front"), Some(addresses[1]));
        assert_eq!(with_default_on("tun0"), None);
        assert_eq!(answering_address(None, &addresses), Some(addresses[0]));
    }
}
