//! Adds the containers of apps and of the web server to the routing table. Also gives them IPv6 addresses where they
//! need one to see the addresses of their clients.

use crate::observed::Observed;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_ingress::{PartRoute, Routes};
use thermidor_model::spec::{PartName, ServiceSpec};
use thermidor_model::{NodeId, Problem, ProblemCode, ServiceName, State};
use thermidor_network::{DNS_PORT, Ipv6Backend, answering_address, dns_addresses, give_ipv6};
use thermidor_services::recipe::publications::{PortKind, is_web_server, publications, sees_clients};
use tracing::warn;

const GIVE_IPV6_TIMEOUT: Duration = Duration::from_secs(2);

/// A container that runs here.
pub struct RunningPart {
    pub pid: Option<u32>,
    /// The container's addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
}

impl RunningPart {
    /// Returns a part of an app, or a service's container if `part` is `None`.
    pub fn of(observed: &Observed, service: &ServiceName, part: Option<&PartName>) -> Option<Self> {
        let whole = &observed.container(service)?.status;
        Some(match part {
            Some(part) => {
                Self { pid: whole.parts.get(part)?.pid, addresses: observed.part_addresses(service, part) }
            }
            None => {
                Self { pid: whole.main().pid, addresses: observed.backend(service).into_iter().collect() }
            }
        })
    }
}

/// A container that has clients, and no IPv6 address from its engine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Ipv6Need {
    service: ServiceName,
    pid: u32,
    ip: Ipv4Addr,
    ports: BTreeSet<u16>,
}

#[derive(Default)]
pub struct PartRoutes {
    /// The needs of the last table.
    needs: BTreeSet<Ipv6Need>,
    given: BTreeMap<Ipv6Need, Option<Ipv6Backend>>,
    /// The web server's need in the last table, and at the last try.
    web_need: Option<Ipv6Need>,
    web_tried: Option<Ipv6Need>,
    dns_addresses: BTreeSet<IpAddr>,
    problem: Option<Problem>,
}

impl PartRoutes {
    /// Adds the routes of the parts to a table. Changes nothing in a home without apps and sites.
    pub fn add_to(
        &mut self,
        table: &mut Routes,
        state: &State,
        node: NodeId,
        running: impl Fn(&ServiceName, Option<&PartName>) -> Option<RunningPart>,
    ) {
        self.needs.clear();
        self.web_need = None;

        for route in &mut table.services {
            let Some(spec) = state.declared_service(&route.name) else { continue };
            for (name, (mut part, ports)) in declared_parts(spec) {
                if let Some(found) = running(&route.name, name)
                    && route.active == Some(node)
                {
                    part.backend = answering_address(found.pid, &found.addresses);
                    part.backend_v6 = self.ipv6_of(&route.name, &found, part.backend, ports);
                }
                route.parts.push(part);
            }

            if spec.app.is_some() {
                // An ingress that knows no parts leads all TCP ports to this one address.
                let with_tcp: Vec<&PartRoute> =
                    route.parts.iter().filter(|part| !part.tcp.is_empty()).collect();
                route.backend = if let [only] = with_tcp[..] { only.backend } else { None };
            }
            if is_web_server(spec) {
                table.web_server = route.backend;
                self.web_need = self.needs.iter().find(|need| need.service == route.name).cloned();
            }
        }
    }

    fn ipv6_of(
        &mut self,
        service: &ServiceName,
        found: &RunningPart,
        backend: Option<IpAddr>,
        ports: BTreeSet<u16>,
    ) -> Option<Ipv6Backend> {
        if let Some(IpAddr::V6(ip)) = found.addresses.iter().copied().find(IpAddr::is_ipv6) {
            return Some(Ipv6Backend { ip, scope: 0 });
        }

        if ports.is_empty() {
            return None;
        }
        let IpAddr::V4(ip) = backend? else { return None };
        let need = Ipv6Need { service: service.clone(), pid: found.pid?, ip, ports };
        let given = self.given.get(&need).copied().flatten();
        self.needs.insert(need);
        given
    }

    /// Names the addresses for port 53 if an app publishes it.
    pub async fn add_dns_addresses(&mut self, table: &mut Routes, state: &State, node: NodeId) {
        let Some(member) = state.members.get(&node) else { return };
        if !table.has_name_server() {
            return;
        }

        match dns_addresses(member.address.ip()).await {
            Ok(addresses) => self.dns_addresses = addresses,
            Err(e) => warn!("can't list this machine's addresses for port {DNS_PORT}: {e}"),
        }

        let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
        table.dns_addresses = self.dns_addresses.iter().copied().chain(floating).collect();
    }

    /// Whether the last table names a web server that has not been offered IPv6 yet.
    pub fn has_new_web_server(&self) -> bool {
        self.web_need.is_some() && self.web_need != self.web_tried
    }

    /// Gives IPv6 to the containers of the last table that lack it. Returns whether the table must be built again.
    pub async fn give_ipv6(&mut self) -> bool {
        self.given.retain(|need, _| self.needs.contains(need));
        self.problem = None;
        self.web_tried.clone_from(&self.web_need);

        let lacking: Vec<Ipv6Need> =
            self.needs.iter().filter(|need| !self.given.contains_key(*need)).cloned().collect();
        let before = self.given.len();
        for need in lacking {
            let giving = give_ipv6(need.pid, need.ip, &need.ports);
            let given = tokio::time::timeout(slowness::stretched(GIVE_IPV6_TIMEOUT), giving).await;
            match given.unwrap_or_else(|late| Err(late.into())) {
                Ok(address) => {
                    self.given.insert(need, address);
                }
                // Its process has ended meanwhile.
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(e) => {
                    let text = format!(
                        "{}: it does not see the addresses of IPv6 clients, because its container got no IPv6: {e}",
                        need.service
                    );
                    self.problem = Some(Problem::new(ProblemCode::ClientsUnseen, text).about(&need.service));
                }
            }
        }
        self.given.len() > before
    }

    pub fn problem(&self) -> Option<Problem> {
        self.problem.clone()
    }
}

/// A container's ports in the table, and those in the container at which it sees clients.
type DeclaredPart = (PartRoute, BTreeSet<u16>);

fn declared_parts(spec: &ServiceSpec) -> BTreeMap<Option<&PartName>, DeclaredPart> {
    let mut parts: BTreeMap<Option<&PartName>, DeclaredPart> = BTreeMap::new();
    for port in
        publications(spec).into_iter().filter(|port| port.kind == PortKind::Inner || sees_clients(spec))
    {
        let (part, with_clients) = parts.entry(port.part).or_default();
        match port.kind {
            PortKind::Tcp => part.tcp.extend([port.published]),
            PortKind::Udp => part.udp.extend([(port.published, port.target)]),
            PortKind::Inner => part.inner.extend([(port.published, port.target)]),
        }
        if port.kind != PortKind::Inner {
            with_clients.insert(port.target);
        }
    }
    if let Some(app) = &spec.app {
        for (name, port) in &app.loopback_ports {
            let (part, _) = parts.entry(Some(app.network_owner(name))).or_default();
            part.loopback.insert(port.published, port.target);
        }
    }
    parts
}
