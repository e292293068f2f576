//! The ports that a member's firewall must let in, and those of them that it closes. `status` and all commands that
//! check the firewall use this one list.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use thermidor_host::ip_routes::IpRoute;
use thermidor_host::paths::TUNNEL_PORT;
use thermidor_model::gateway::OUTGOING_PORT;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::state::Role;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_network::{Arrival, BRIDGES, Frontend, HostFirewall, Protocol, port_range_texts};
use thermidor_services::recipe::publications::{PortKind, publications};

/// The ports of volumes; a household needs no more than these. Only the first is checked, and it stands for all.
const VOLUME_PORTS: RangeInclusive<u16> = 7500..=7599;

/// An address from the first subnet that services get.
const CONTAINER: Ipv4Addr = Ipv4Addr::new(172, 16, 240, 2);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NeededPorts {
    /// TCP ports for the other members.
    members: BTreeSet<u16>,
    /// Each member's address with each port that it uses. If it is empty, any machine in the LAN may become a member.
    peers: Vec<(Ipv4Addr, u16)>,
    /// TCP ports for clients: published ones, and that of the web page.
    tcp: BTreeSet<u16>,
    udp: BTreeSet<u16>,
    /// TCP ports at which the web server reaches its sites, and mail its gateway.
    containers: BTreeSet<u16>,
    /// Ports of containers, to which the ingress connects.
    targets: Vec<(Protocol, u16)>,
}

impl NeededPorts {
    /// Returns the ports of a member whose home has no services yet.
    pub fn of_new_member(home_port: u16, is_witness: bool) -> Self {
        let mut members = BTreeSet::from([home_port]);
        if !is_witness {
            members.extend([TUNNEL_PORT, *VOLUME_PORTS.start()]);
        }
        // With port 0 the system has chosen a port.
        members.remove(&0);
        Self { members, ..Self::default() }
    }

    pub fn of_services<'a>(services: impl IntoIterator<Item = &'a ServiceSpec>) -> Self {
        let mut needed = Self::default();
        for port in services.into_iter().flat_map(publications) {
            let protocol = if port.kind == PortKind::Udp { Protocol::Udp } else { Protocol::Tcp };
            needed.targets.push((protocol, port.target));
            match port.kind {
                PortKind::Tcp => needed.tcp.insert(port.published),
                PortKind::Udp => needed.udp.insert(port.published),
                PortKind::Inner => needed.containers.insert(port.published),
            };
        }
        needed
    }

    /// Returns all ports that a member of this home needs now. A sole member needs none for other members.
    pub fn of_member(state: &State, home_port: u16, is_witness: bool) -> Self {
        let mut needed = Self::default();
        if !is_witness {
            needed = Self::of_services(state.spec().into_iter().flat_map(|spec| spec.services.values()));
            needed.tcp.extend(state.page_port());
            if !state.senders_through_gateway().is_empty() {
                needed.containers.insert(OUTGOING_PORT);
            }
        }

        if state.members.len() > 1 {
            needed.members = Self::of_new_member(home_port, is_witness).members;
            for member in state.members.values() {
                let used =
                    needed.members.iter().filter(|port| member.role == Role::Radiator || **port == home_port);
                needed.peers.extend(used.filter_map(|port| Some((ipv4(member.address.ip())?, *port))));
            }
        }
        needed
    }

    /// Returns the ports that other members can try: first those for members, then those for clients.
    pub fn to_try(&self) -> Vec<u16> {
        self.members.iter().chain(&self.tcp).copied().collect()
    }

    /// Whether there are ports that no other member can try.
    pub fn has_ports_for_apps(&self) -> bool {
        !self.udp.is_empty() || !self.containers.is_empty()
    }

    /// Reports the TCP ports that the firewall closes. The member's `own` address also stands for the clients in its
    /// network.
    pub fn closed_tcp(&self, firewall: &HostFirewall, own: IpAddr) -> Option<Problem> {
        let own = ipv4(own)?;
        let routes = Routes::read();

        let mut from_lan: Vec<_> = Vec::new();
        if self.peers.is_empty() {
            from_lan.extend(self.members.iter().map(|port| (own, *port)));
        }
        from_lan.extend(self.tcp.iter().map(|port| (own, *port)));

        let all = self.peers.iter().copied().filter(|(peer, _)| *peer != own).chain(from_lan);
        closed(firewall, all.map(|(from, port)| routes.arrival(from, Protocol::Tcp, port)))
    }

    /// Returns a problem if the rules for outgoing connections keep the ingress from the containers.
    pub fn closed_targets(&self, firewall: &HostFirewall) -> Option<Problem> {
        let closed_by = |&(protocol, port)| firewall.way_in_closed_by(CONTAINER, protocol, port);
        let advice = self.targets.iter().find_map(closed_by)?.advice_for_way_in()?;
        let text = "the firewall's outgoing rules keep clients from the services";
        Some(Problem::new(ProblemCode::Firewall, text).advise("; ", advice))
    }

    /// The closed ports among those that no other member can try.
    pub fn closed_for_apps(&self, firewall: &HostFirewall, own: IpAddr) -> Vec<Problem> {
        let routes = Routes::read();
        let by_udp = ipv4(own).and_then(|own| {
            closed(firewall, self.udp.iter().map(|port| routes.arrival(own, Protocol::Udp, *port)))
        });

        let of_container = |port: &u16| Arrival {
            protocol: Protocol::Tcp,
            port: *port,
            interface: Some(BRIDGES),
            from: CONTAINER,
        };
        let frontend = self.containers.iter().find_map(|port| firewall.closed_by(&of_container(port)));
        let for_containers = frontend.and_then(Frontend::advice_for_containers).map(|advice| {
            let text = "the firewall keeps the web server from its sites, or mail from its gateway";
            Problem::new(ProblemCode::Firewall, text).advise("; ", advice)
        });
        by_udp.into_iter().chain(for_containers).collect()
    }

    pub fn all_closed(&self, firewall: &HostFirewall, own: IpAddr) -> Vec<Problem> {
        self.closed_tcp(firewall, own)
            .into_iter()
            .chain(self.closed_targets(firewall))
            .chain(self.closed_for_apps(firewall, own))
            .collect()
    }
}

/// Returns these TCP ports, with all of `VOLUME_PORTS` added if the first of them is included.
pub fn with_volume_ports(mut ports: BTreeSet<u16>) -> BTreeSet<u16> {
    if ports.contains(VOLUME_PORTS.start()) {
        ports.extend(VOLUME_PORTS);
    }
    ports
}

fn ipv4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

struct Routes(Vec<IpRoute>);

impl Routes {
    fn read() -> Self {
        Self(
            IpRoute::all().inspect_err(|e| tracing::debug!("can't read the routes: {e}")).unwrap_or_default(),
        )
    }

    /// Describes a packet's arrival. Its interface is unknown if only the default route leads back, because a VPN may
    /// have routes in a table of its own.
    fn arrival(&self, from: Ipv4Addr, protocol: Protocol, port: u16) -> Arrival<'_> {
        let back = self.0.iter().filter(|route| route.prefix() > 0 && route.leads_to(from));
        let interface =
            back.min_by_key(|route| Reverse(route.prefix())).map(|route| route.interface.as_str());
        Arrival { protocol, port, interface, from }
    }
}

/// Reports the closed ports among these arrivals, which must all have the same protocol.
fn closed<'a>(firewall: &HostFirewall, arrivals: impl Iterator<Item = Arrival<'a>>) -> Option<Problem> {
    let closed: Vec<_> =
        arrivals.filter_map(|arrival| Some((arrival, firewall.closed_by(&arrival)?))).collect();
    let (Arrival { protocol, .. }, frontend) = *closed.first()?;

    let ports = closed.iter().map(|(arrival, _)| arrival.port).collect();
    let ports = if protocol == Protocol::Tcp { with_volume_ports(ports) } else { ports };
    let name = protocol.name().to_uppercase();
    let listed = port_range_texts(&ports, "-").join(", ");
    let problem = Problem::new(ProblemCode::Firewall, format!("the firewall closes {name} {listed}"));
    Some(problem.advise("; ", frontend.advice_for_ports(protocol, &ports)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::PortSpec;
    use thermidor_model::testing::{declare, done, home_spec, joined, mail};

    #[test]
    fn a_member_needs_published_ports_and_those_for_members_once_there_are_others() {
        let needed = |members, is_witness| {
            let mut state = joined(members);
            let mut spec = home_spec(members);
            let published = PortSpec { published: 2525, target: 25, proxy_protocol: false };
            spec.services.get_mut(&mail()).unwrap().ports = vec![published];
            let declared = declare(&state, spec);
            done(&mut state, declared);
            NeededPorts::of_member(&state, 7470, is_witness).to_try()
        };
        assert_eq!(needed(1, false), [2525]);
        assert_eq!(needed(3, false), [7470, 7471, 7500, 2525]);
        assert_eq!(needed(3, true), [7470]);
    }
}
