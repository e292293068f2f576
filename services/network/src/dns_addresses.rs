//! The addresses at which an app's port 53 is opened. Others belong to name servers that the radiator and its
//! containers need: systemd-resolved's on loopback, Podman's and libvirt's on their bridges.

use crate::floating_address::{Interface, Netlink};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

pub const DNS_PORT: u16 = 53;

/// How the names of interfaces begin that lead only to this machine's containers and virtual machines.
const INWARD_PREFIXES: [&str; 9] =
    ["br-", "docker", "podman", "cni", "veth", "virbr", "lxcbr", "lxdbr", "incusbr"];

/// Returns this machine's addresses for other machines, without the floating one. `member` is the address that the
/// home knows.
pub async fn dns_addresses(member: IpAddr) -> io::Result<BTreeSet<IpAddr>> {
    let netlink = Netlink::open()?;
    Ok(outward_addresses(&netlink.interfaces().await.map_err(io::Error::other)?, member))
}

fn outward_addresses(interfaces: &[Interface], member: IpAddr) -> BTreeSet<IpAddr> {
    let leads_out = |interface: &&Interface| {
        interface.addresses.iter().any(|at| at.ip == member)
            || !INWARD_PREFIXES.iter().any(|name| interface.name.starts_with(name))
    };
    let is_local =
        |ip: &IpAddr| ip.is_loopback() || matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());

    let addresses = interfaces.iter().filter(leads_out).flat_map(|interface| &interface.addresses);
    addresses.filter(|at| at.is_own).map(|at| at.ip).filter(|ip| !is_local(ip)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::floating_address::Assigned;

    #[test]
    fn loopback_and_the_bridges_of_containers_keep_their_own_name_servers() {
        let interface = |(name, ips): (&str, &str)| {
            let assigned = |ip: &str| Assigned { ip: ip.parse().unwrap(), prefix: 24, is_own: true };
            Interface {
                index: 1,
                name: name.into(),
                mac: None,
                addresses: ips.split(' ').map(assigned).collect(),
            }
        };
        let here = [
            ("lo", "127.0.0.1 ::1"),
            ("br-lan", "192.168.1.11 2001:db8::11 fe80::11"),
            ("br-thm0123", "172.16.240.1"),
            ("tailscale0", "100.64.0.7"),
        ];

        let chosen = outward_addresses(&here.map(interface), "192.168.1.11".parse().unwrap());
        let chosen: Vec<String> = chosen.iter().map(ToString::to_string).collect();
        assert_eq!(chosen, ["100.64.0.7", "192.168.1.11", "2001:db8::11"]);
    }
}
