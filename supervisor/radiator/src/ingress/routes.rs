//! Writes the routing table of the ingress whenever it changes, and notices an ingress that is missing.

use super::address_release::EarlyDrain;
use super::held_replies::held_volumes;
use super::hung_ingress::IngressWatchdog;
use super::part_routes::{PartRoutes, RunningPart};
use crate::guard_client::GuardConnection;
use crate::observed::SharedObserved;
use crate::placement_changes::placement_changed;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::paths::{Paths, TUNNEL_PORT};
use thermidor_ingress::{LeavingAddress, PortRoute, Route, Routes, SILENT_INGRESS};
use thermidor_machine::replaced_program::{NO_INGRESS, running_process};
use thermidor_model::spec::ServiceSpec;
use thermidor_model::state::{Phase, State};
use thermidor_model::{NodeId, ServiceName};
use thermidor_planner::placement::moves_with_address;
use thermidor_raft::{Node, StateWatch};
use thermidor_services::recipe;
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::sync::watch;
use tracing::warn;

/// How soon the table is drawn again after a failure, and while ingress or engine are away.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often the table is drawn otherwise: nothing reports that another ingress has started.
const REDRAW_INTERVAL: Duration = Duration::from_secs(5);

/// How long clients wait for a service that has a radiator: a small machine needs that long to stop and start one.
const RESTART_MAX_MS: u64 = 60_000;

/// In a home that was founded with `--slow` they wait longer, up to the five minutes that a mail server would.
const SLOWNESS_MAX: u64 = 5;

/// How long the ingress must be missing before that is reported. A restart takes less.
const MISSING_REPORT_DELAY: Duration = Duration::from_secs(5);

/// Starts the workers that write the table and watch the ingress.
pub fn spawn_workers(
    workers: &Workers,
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    guard: GuardConnection,
) {
    let (silence_sender, is_silent) = watch::channel(false);
    let watchdog = IngressWatchdog::new(paths.clone(), silence_sender);
    workers.spawn_together(RouteWriter::new(node, paths, shared, guard, is_silent), watchdog);
}

/// How a round of the [`RouteWriter`] has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TableState {
    Settled,
    /// Something has failed, or the ingress or the engine is away.
    NeedsRetry,
    /// A container has got an IPv6 address, so the table must be drawn again at once.
    Outdated,
}

/// Draws the routing table, and writes it if it has changed.
struct RouteWriter {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    guard: GuardConnection,
    is_silent: watch::Receiver<bool>,
    states: StateWatch,
    container_changes: watch::Receiver<u64>,
    leaving: watch::Receiver<Option<LeavingAddress>>,
    /// The state from which the last table was drawn.
    home: Arc<State>,
    written: Option<Routes>,
    table_state: TableState,
    missing: MissingIngress,
    parts: PartRoutes,
    early: EarlyDrain,
}

impl RouteWriter {
    fn new(
        node: Node,
        paths: Paths,
        shared: SharedObserved,
        guard: GuardConnection,
        is_silent: watch::Receiver<bool>,
    ) -> Self {
        Self {
            states: node.state(),
            container_changes: shared.watch_containers(),
            leaving: shared.watch_leaving_address(),
            home: Arc::default(),
            written: None,
            table_state: TableState::Settled,
            missing: MissingIngress::default(),
            parts: PartRoutes::default(),
            early: EarlyDrain::default(),
            node,
            paths,
            shared,
            guard,
            is_silent,
        }
    }

    async fn update_table(&mut self, home: &State) -> TableState {
        let mut table = self.draw_table(home);
        // Clients that have waited for the web server must arrive with their own addresses.
        if self.parts.has_new_web_server() && self.parts.give_ipv6().await {
            return TableState::Outdated;
        }
        self.parts.add_dns_addresses(&mut table, home, self.node.id()).await;
        table.leaving_address = self.early.leaving(home, self.node.id(), *self.leaving.borrow_and_update());

        let lacks_ingress = running_process(&self.paths, "ingress").is_none();
        let is_missed = lacks_ingress && table.has_ports();
        self.report_problems(is_missed);

        let mut needs_retry = lacks_ingress || self.shared.lock().is_engine_down();
        if self.written.as_ref() != Some(&table) {
            match table.save(&self.paths.run) {
                Ok(()) => self.written = Some(table),
                Err(e) => {
                    warn!("can't write the routing table of the ingress: {e}");
                    needs_retry = true;
                }
            }
        }

        if let Some(address) = home.spec().map(|s| s.address) {
            let (ip, prefix) = address.map_or((None, 0), |a| (Some(a.ip), a.prefix));
            if let Err(e) = self.guard.set_floating_address(ip, prefix).await {
                tracing::debug!("can't register the floating address with the guard: {e:#}");
                needs_retry = true;
            }
        }

        // This comes after the table is written, so that no other service waits for it.
        if self.parts.give_ipv6().await {
            TableState::Outdated
        } else if needs_retry {
            TableState::NeedsRetry
        } else {
            TableState::Settled
        }
    }

    fn draw_table(&mut self, home: &State) -> Routes {
        let node = self.node.id();
        let mut table = draw(home, node, |service| self.shared.lock().backend(service));
        self.parts.add_to(&mut table, home, node, |service, part| {
            let observed = self.shared.lock();
            let is_closed = part.is_some_and(|part| observed.service(service).is_gate_closed(part));
            let running = RunningPart::of(&observed, service, part)?;
            if is_closed || home.holds_clients(service) { None } else { Some(running) }
        });

        for route in table.services.iter().filter(|route| route.active == Some(node)) {
            let volumes = held_volumes(home, node, &self.paths, &route.name);
            if !volumes.is_empty() {
                table.held_volumes.insert(route.name.clone(), volumes);
            }
        }
        table
    }

    fn report_problems(&mut self, is_missed: bool) {
        let problem = self.missing.problem(is_missed, Instant::now());
        let silent = self.is_silent.borrow_and_update().then(|| SILENT_INGRESS.to_owned());
        let problem = problem.or(silent);
        self.shared
            .lock()
            .set_problems(thermidor_model::ProblemCode::ClientsUnseen, Vec::from_iter(self.parts.problem()));
        self.shared.lock().record_ingress_problem(problem);
    }
}

impl Worker for RouteWriter {
    fn name(&self) -> &'static str {
        "ingress-routes"
    }

    fn interval(&self) -> Option<Duration> {
        Some(if self.table_state == TableState::NeedsRetry { RETRY_DELAY } else { REDRAW_INTERVAL })
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let home = self.states.borrow_and_update();
        self.container_changes.borrow_and_update();
        self.table_state = self.update_table(&home).await;
        self.home = home;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.table_state == TableState::Outdated {
            return Ok(());
        }
        tokio::select! {
            changed = placement_changed(&mut self.states, &self.home) => changed?,
            changed = self.container_changes.changed() => changed?,
            changed = self.leaving.changed() => changed?,
            changed = self.is_silent.changed() => changed?,
        }
        Ok(())
    }
}

fn draw(state: &State, node: NodeId, backend: impl Fn(&ServiceName) -> Option<std::net::IpAddr>) -> Routes {
    let spec = state.spec();
    let slowness = u64::from(state.timing.slowness()).min(SLOWNESS_MAX);
    let restart_max_ms = RESTART_MAX_MS * slowness;
    let services = state.services.iter().filter_map(|(name, service)| {
        let declared = spec?.services.get(name)?;
        let ports = thermidor_services::recipe::ports(declared).into_iter().map(|p| PortRoute {
            published: p.published,
            target: p.target,
            proxy_protocol: p.proxy_protocol,
        });
        let is_here = service.active == Some(node);
        Some(Route {
            name: name.clone(),
            epoch: service.epoch,
            active: service.active,
            backend: if is_here && !state.holds_clients(name) { backend(name) } else { None },
            ports: ports.collect(),
            park_max_ms: (service.active.is_some() || service.moving.is_some()).then_some(restart_max_ms),
            parts: Vec::new(),
        })
    });

    let stopping =
        state.services.iter().filter(|(_, service)| matches!(service.phase, Phase::Stop { next: Some(_) }));
    let is_open = |name: &&ServiceName| spec.is_some_and(|spec| spec.is_open_to_internet(name));
    Routes {
        open_to_internet: state.services.keys().filter(is_open).cloned().collect(),
        version: thermidor_ingress::ROUTES_VERSION,
        park_max_ms: state.timing.park_timeout_ms,
        members: state.radiators().map(|(n, m)| (*n, SocketAddr::new(m.address.ip(), TUNNEL_PORT))).collect(),
        services: services.collect(),
        floating_address: spec.and_then(|spec| spec.address).map(|address| address.ip),
        oldest_address_epoch: oldest_address_epoch(state),
        stopping: stopping.map(|(name, _)| name.clone()).collect(),
        moves_with_address: moves_with_address(state).map(|(name, _)| name.clone()),
        ..Routes::default()
    }
}

/// While the address has no holder, the last one may still be serving its clients.
fn oldest_address_epoch(state: &State) -> u64 {
    state.address.epoch.saturating_sub(u64::from(state.address.holder.is_none()))
}

/// Since when the ingress has been missed. Its status file can't tell: it stays as the last one wrote it.
#[derive(Default)]
struct MissingIngress {
    since: Option<Instant>,
}

impl MissingIngress {
    /// Returns a problem once the ingress has been missed for a while. `is_missed` is whether the home publishes
    /// ports, and no pid file names a running ingress.
    fn problem(&mut self, is_missed: bool, now: Instant) -> Option<String> {
        self.since = is_missed.then_some(self.since.unwrap_or(now));
        (now.duration_since(self.since?) >= MISSING_REPORT_DELAY).then(|| NO_INGRESS.to_owned())
    }
}

/// Where clients reach a port of the container: at the home's address if it has one, else at this radiator's.
pub fn client_address(state: &State, own: IpAddr, spec: &ServiceSpec, targets: &[u16]) -> Option<SocketAddr> {
    let published = recipe::ports(spec).into_iter().find(|p| targets.contains(&p.target))?.published;
    let ip = state.spec().and_then(|s| s.address).map_or(own, |a| a.ip);
    Some(SocketAddr::new(ip, published))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_ingress::PartRoute;
    use thermidor_model::spec::{AppPort, AppSpec, PartName, PartNetwork, PartSpec, PortSpec, WebSite};
    use thermidor_model::testing::{mail, plain_service, serving_home};

    /// With parts that have the addresses 10.0.0.N, where N is the length of the name.
    fn table_with_parts(state: &State, node: NodeId) -> Routes {
        let running = |_: &ServiceName, part: Option<&PartName>| {
            let ip = std::net::IpAddr::from([10, 0, 0, part?.len() as u8]);
            Some(RunningPart { pid: None, addresses: vec![ip] })
        };
        let mut table = draw(state, node, |_| None);
        PartRoutes::default().add_to(&mut table, state, node, running);
        table
    }

    #[test]
    fn ports_lead_to_the_part_that_owns_the_network_and_only_public_tcp_ports_are_listed_for_every_ingress() {
        let port = |published, udp| AppPort { published, target: 80, udp };
        let behind_vpn = PartSpec {
            ports: vec![port(8080, false), port(53, true)],
            network: PartNetwork::OfPart("vpn".into()),
            ..PartSpec::default()
        };
        let parts = [("a", PartSpec::default()), ("client", behind_vpn), ("vpn", PartSpec::default())];
        let app = ServiceSpec {
            app: Some(
                AppSpec {
                    parts: parts.map(|(name, part)| (name.to_owned(), part)).into(),
                    ..AppSpec::default()
                }
                .into(),
            ),
            ports: vec![PortSpec { published: 8080, target: 80, proxy_protocol: false }],
            web: vec![WebSite {
                path: String::new(),
                strip_path: false,
                name: "a.lan".into(),
                part: Some("a".into()),
                port: 81,
                tls: false,
                inner_port: 7700,
            }],
            ..plain_service()
        };
        let mut state = serving_home(3, 1);
        state.declared.as_mut().unwrap().spec.services.insert(mail(), app);

        let here = table_with_parts(&state, 1).services.remove(0);
        let at = |ip: &str| PartRoute { backend: ip.parse().ok(), ..PartRoute::default() };
        let site = PartRoute { inner: [(7700, 81)].into(), ..at("10.0.0.1") };
        let vpn = PartRoute { tcp: [8080].into(), udp: [(53, 80)].into(), ..at("10.0.0.3") };
        assert_eq!(here.ports, [PortRoute { published: 8080, target: 80, proxy_protocol: false }]);
        assert_eq!(here.backend, vpn.backend);
        assert_eq!(here.parts, [site, vpn]);
        assert!(table_with_parts(&state, 2).parts().all(|(_, part)| part.backend.is_none()));
    }

    #[test]
    fn only_a_service_that_is_opened_answers_the_internet() {
        let mut state = serving_home(3, 1);
        for internet in [false, true] {
            let service = ServiceSpec { internet, ..plain_service() };
            state.declared.as_mut().unwrap().spec.services.insert(mail(), service);
            assert_eq!(draw(&state, 2, |_| None).open_to_internet.contains(&mail()), internet);
        }
    }

    #[test]
    fn the_clients_of_the_address_are_cut_only_once_it_has_its_next_holder() {
        let mut state = serving_home(3, 1);
        for (epoch, holder, wanted) in [(0, None, 0), (7, Some(1), 7), (8, None, 7), (9, Some(2), 9)] {
            state.address = thermidor_model::state::Address { epoch, holder };
            assert_eq!(draw(&state, 3, |_| None).oldest_address_epoch, wanted);
        }
    }

    #[test]
    fn clients_wait_longer_for_a_service_that_has_a_radiator() {
        let mut state = serving_home(3, 1);
        let own_limit = |state: &State| draw(state, 1, |_| None).services[0].park_max_ms;
        assert_eq!(own_limit(&state), Some(60_000));
        state.timing = state.timing.slower(20);
        assert_eq!(own_limit(&state), Some(300_000));
        state.services.values_mut().for_each(|service| service.active = None);
        assert_eq!(own_limit(&state), None);
    }

    #[test]
    fn an_ingress_that_stays_away_is_a_trouble_but_one_that_restarts_is_none() {
        let mut missing = MissingIngress::default();
        let began = Instant::now();
        let mut is_reported = |(after_s, is_missed): (u64, bool)| {
            missing.problem(is_missed, began + Duration::from_secs(after_s)).is_some()
        };
        assert_eq!([(0, true), (5, true)].map(&mut is_reported), [false, true], "it was never started");
        assert_eq!(
            [(20, false), (21, true), (24, false), (27, true)].map(&mut is_reported),
            [false; 4],
            "it restarts"
        );
        assert_eq!([(32, true), (33, false)].map(&mut is_reported), [true, false], "it was killed");
    }
}
