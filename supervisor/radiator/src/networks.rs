//! The networks of this radiator's services: keeps their firewall rules in force, reports what those refuse, and removes
//! the networks of services that have left.

use super::containers::Containers;
use anyhow::bail;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_host::ticks::next_tick;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::spec::{FillerSpec, HomeSpec, ServiceSpec};
use thermidor_model::{ServiceName, State};
use thermidor_network::{
    AppRules, Firewall, FirewallError, FirewallRules, RefusedTarget, RulesetChanges, kernel_routes,
};
use thermidor_raft::StateWatch;
use thermidor_services::recipe;
use thermidor_services::recipe::publications::{PortKind, is_web_server, publications, sees_clients};
use thermidor_worker::{Stopped, Worker};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

/// How often refusals are read while a container runs, and how often a failed update is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The shortest time between two rounds, because the state may change hundreds of times a second.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// How many refused addresses of a service are named.
const NAMED_REFUSALS_MAX: usize = 3;

/// Why this radiator has no firewall rules, and which services can't run here for that reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRules {
    pub error: FirewallError,
    pub confined: BTreeSet<String>,
}

impl MissingRules {
    pub fn failure(&self) -> Failure {
        Failure::new(
            FailureKind::Firewall,
            format!("it must not run without its firewall rules: {}", self.error),
        )
    }
}

/// Brings the rules up to date before a container starts. Fails if the service is confined and they can't be loaded.
pub async fn before_start(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    let mut firewall = containers.firewall.lock().await;
    let Some(rules) = wanted_rules(containers, &firewall) else { return Ok(()) };

    let is_confined = rules.confined.contains(service.as_str());
    if is_confined && firewall.failure().is_some() {
        firewall.verify(&rules).await;
    } else {
        firewall.update(&rules).await;
    }
    report(containers, &firewall, &rules);

    if is_confined && let Some(reason) = firewall.failure() {
        bail!(MissingRules { error: reason.clone(), confined: rules.confined }.failure());
    }
    Ok(())
}

fn report(containers: &Containers, firewall: &Firewall, rules: &FirewallRules) {
    let problems = problems(containers, firewall);
    // A slow nft delays a start, but is no reason to take services and replicas away from here.
    let lasting = firewall.failure().filter(|reason| **reason != FirewallError::Timeout);
    let missing =
        lasting.map(|reason| MissingRules { error: reason.clone(), confined: rules.confined.clone() });

    containers.shared.record_firewall_status(problems, missing);
}

/// Keeps the firewall rules of the services in force.
pub struct RuleKeeper {
    containers: Containers,
    changes: Option<RulesetChanges>,
    states: StateWatch,
    /// When the next periodic round is due.
    check_at: Instant,
    /// The earliest time for the next round.
    next_round_at: Instant,
    /// Whether the next round compares the kernel's rules too.
    must_verify: bool,
    has_failed: bool,
}

impl RuleKeeper {
    pub fn new(containers: Containers) -> Self {
        Self {
            changes: None,
            states: containers.node.state(),
            check_at: Instant::now(),
            next_round_at: Instant::now(),
            must_verify: false,
            has_failed: false,
            containers,
        }
    }
}

impl Worker for RuleKeeper {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "network-rules"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        self.changes = RulesetChanges::of_own_table().inspect_err(warn_of_no_changes).ok();
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.states.mark_unchanged();
        let mut firewall = self.containers.firewall.lock().await;
        if let Some(rules) = wanted_rules(&self.containers, &firewall) {
            if self.must_verify {
                firewall.verify(&rules).await;
            } else {
                firewall.update(&rules).await;
            }
            report(&self.containers, &firewall, &rules);
        }

        self.has_failed = firewall.failure().is_some();
        drop(firewall);
        self.next_round_at = Instant::now() + ROUND_INTERVAL_MIN;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.must_verify = tokio::select! {
            () = sleep_until(self.check_at) => {
                self.check_at = next_tick(slowness::stretched_less(POLL_INTERVAL));
                self.has_failed || !running_services(&self.containers).is_empty()
            }
            () = next_change(&mut self.changes), if !self.has_failed => true,
            changed = self.states.changed() => {
                changed?;
                false
            }
        };
        sleep_until(self.next_round_at).await;
        Ok(())
    }
}

pub(crate) async fn next_change(changes: &mut Option<RulesetChanges>) {
    let Some(open) = changes.as_ref() else { return std::future::pending().await };
    if let Err(e) = open.changed().await {
        warn_of_no_changes(&e);
        *changes = None;
    }
}

fn warn_of_no_changes(error: &std::io::Error) {
    warn!("can't follow changes of nftables, so removed rules return only after some seconds: {error}");
}

fn running_services(containers: &Containers) -> BTreeSet<ServiceName> {
    let observed = containers.shared.lock();
    let running = observed.containers().iter().filter(|(_, seen)| seen.status.running);
    running.map(|(name, _)| name.clone()).collect()
}

/// Returns `None` while no container has had a network of its own, because such a home needs no nft.
fn wanted_rules(containers: &Containers, firewall: &Firewall) -> Option<FirewallRules> {
    let state = containers.node.state().borrow();
    let has_networks = |spec: &HomeSpec| {
        spec.services.values().any(|service| service.own_network)
            || spec
                .heating
                .filler
                .iter()
                .any(|filler| matches!(filler, FillerSpec::Boinc { .. } | FillerSpec::Worker(_)))
    };
    if !firewall.is_used() && !has_networks(state.spec()?) {
        return None;
    }

    let routes = kernel_routes().inspect_err(|e| warn!("can't read the table of routes: {e}"));
    let declared = declared_rules(&state, |network| containers.engine.bridge(&network));
    Some(FirewallRules { routes: routes.unwrap_or_default(), ..declared })
}

/// Returns the bridges of a service or an app. `bridge` returns the name of a network's bridge.
fn bridges_of(name: &ServiceName, service: &ServiceSpec, bridge: &impl Fn(&str) -> String) -> Vec<String> {
    match &service.app {
        Some(app) => {
            app.networks.iter().map(|(key, network)| bridge(&network.bridge_key(name, key))).collect()
        }
        None => vec![bridge(name.as_str())],
    }
}

fn app_rules(spec: &HomeSpec, bridge: &impl Fn(&str) -> String) -> Option<AppRules> {
    if !spec.services.values().any(sees_clients) {
        return None;
    }

    let ports = |kind: PortKind| -> BTreeSet<u16> {
        let all = spec.services.values().flat_map(publications);
        all.filter(|port| port.kind == kind).map(|port| port.published).collect()
    };

    let mut rules = AppRules { published_udp: ports(PortKind::Udp), ..AppRules::default() };
    for (name, service) in &spec.services {
        if service.app.is_some() {
            rules.bridges.extend(bridges_of(name, service, bridge));
        } else if is_web_server(service) {
            rules.inner.extend(ports(PortKind::Inner).into_iter().map(|port| (bridge(name.as_str()), port)));
        }
    }
    Some(rules)
}

fn declared_rules(state: &State, bridge: impl Fn(&str) -> String) -> FirewallRules {
    let services = || state.spec().into_iter().flat_map(|spec| &spec.services);
    let floating = state.spec().and_then(|spec| spec.address).map(|address| address.ip);
    let addresses = state.members.values().map(|member| member.address.ip()).chain(floating);
    let ipv4 = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    };

    let senders =
        BTreeSet::from_iter(state.senders_through_gateway().into_iter().map(|name| bridge(name.as_str())));
    let bridges = |with_lan: bool| -> BTreeSet<String> {
        let chosen = services().filter(|(_, service)| service.reaches_lan() == with_lan);
        chosen.flat_map(|(name, service)| bridges_of(name, service, &bridge)).collect()
    };
    let confined = services().filter(|(_, service)| service.own_network && !service.reaches_lan());

    FirewallRules {
        confined: confined.map(|(name, _)| name.to_string()).collect(),
        senders: (!senders.is_empty()).then_some((senders, thermidor_model::gateway::OUTGOING_PORT)),
        // A shared network must not be a way around `lan: false`.
        lan: &bridges(true) - &bridges(false),
        home: addresses.filter_map(ipv4).collect(),
        published: services().flat_map(|(_, service)| recipe::ports(service)).map(|p| p.published).collect(),
        routes: Vec::new(),
        apps: state.spec().and_then(|spec| app_rules(spec, &bridge)),
    }
}

fn problems(containers: &Containers, firewall: &Firewall) -> Vec<String> {
    if let Some(error) = firewall.failure() {
        return vec![format!(
            "only services with `lan: true` can start here, for lack of firewall rules: {error}"
        )];
    }

    let state = containers.node.state().borrow();
    let refusal_message = |name: ServiceName| {
        // A user who has written `lan: false` expects the refusals.
        let service = state.declared_service(&name).filter(|service| service.lan.is_none())?;
        let bridges = bridges_of(&name, service, &|network: &str| containers.engine.bridge(&network));
        refusals(&name, &bridges, firewall.refused())
    };
    running_services(containers).into_iter().filter_map(refusal_message).collect()
}

fn refusals(service: &ServiceName, bridges: &[String], all: &[RefusedTarget]) -> Option<String> {
    let own = all.iter().filter(|refused| bridges.contains(&refused.bridge));
    let mut tried: Vec<String> = own.map(|refused| format!("{}/{}", refused.to, refused.protocol)).collect();

    let more = tried.len().saturating_sub(NAMED_REFUSALS_MAX);
    tried.truncate(NAMED_REFUSALS_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };

    (!tried.is_empty()).then(|| {
        format!(
            "{service}: it was kept from reaching {}{more}. In home.yaml, `lan: true` allows that, and `lan: false` \
             ends this message",
            tried.join(", ")
        )
    })
}

#[derive(PartialEq)]
struct UsedNetworks {
    of_services: BTreeSet<ServiceName>,
    shared: BTreeSet<String>,
}

/// Removes the networks of services that have left.
pub struct NetworkCleaner {
    containers: Containers,
    /// What was in use when all other networks were last removed.
    kept: Option<UsedNetworks>,
}

impl NetworkCleaner {
    pub fn new(containers: Containers) -> Self {
        Self { kept: None, containers }
    }
}

impl Worker for NetworkCleaner {
    fn name(&self) -> &'static str {
        "network-cleanup"
    }

    fn interval(&self) -> Option<Duration> {
        Some(slowness::stretched_less(POLL_INTERVAL))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.containers.node.state().borrow();
        let mut of_services: BTreeSet<ServiceName> = state.services.keys().cloned().collect();
        of_services.extend(self.containers.shared.lock().containers().keys().cloned());
        let apps = state.services.keys().filter_map(|name| state.declared_app(name));
        let shared: BTreeSet<String> = apps.flat_map(|app| app.shared_networks()).map(String::from).collect();
        let used = UsedNetworks { of_services, shared };

        if state.spec().is_none() || self.kept.as_ref() == Some(&used) {
            return Ok(());
        }

        let engine = &self.containers.engine;
        let shared_removal = engine.remove_shared_networks_except(&used.shared).await;
        let own_removal = engine.remove_networks_except(&used.of_services).await;
        match shared_removal.and(own_removal) {
            Ok(()) => self.kept = Some(used),
            Err(e) if e.is_temporary() => debug!("{e}"),
            Err(e) => return Err(e.into()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, SocketAddrV4};
    use thermidor_model::spec::{AddressSpec, AppNetwork, AppSpec, PortSpec, RecipeSpec, WebSite, WebSpec};
    use thermidor_model::testing::{declare, done, home_spec, joined, mail, plain_service};

    #[test]
    fn the_rules_open_published_ports_at_the_homes_addresses_and_the_lan_as_declared() {
        let floating = Ipv4Addr::new(192, 168, 1, 50);
        let ports = vec![PortSpec { published: 8080, target: 80, proxy_protocol: false }];
        let mut spec = home_spec(3);
        spec.address = Some(AddressSpec { ip: floating.into(), prefix: 24 });
        spec.services
            .insert("hub".parse().unwrap(), ServiceSpec { lan: Some(true), ports, ..plain_service() });
        spec.services.insert("feeds".parse().unwrap(), ServiceSpec { own_network: true, ..plain_service() });

        let mut state = joined(3);
        let declared = declare(&state, spec);
        done(&mut state, declared);

        let rules = declared_rules(&state, str::to_owned);
        assert_eq!(rules.apps, None);
        assert_eq!(rules.confined, BTreeSet::from(["feeds".to_owned()]));
        assert_eq!(rules.lan, BTreeSet::from(["hub".to_owned()]));
        assert!(rules.published.contains(&8080) && !rules.published.contains(&80));
        let is_open = |ip: IpAddr| rules.home.iter().any(|open| IpAddr::V4(*open) == ip);
        assert!(
            is_open(floating.into()) && state.members.values().all(|member| is_open(member.address.ip()))
        );
    }

    #[test]
    fn each_network_of_an_app_is_open_inside_and_inner_ports_are_the_web_servers_alone() {
        let networks = ["back", "default"].map(|name| (name.to_owned(), AppNetwork::default())).into();
        let site = WebSite { name: "a.lan".into(), port: 80, inner_port: 7700, ..WebSite::default() };
        let app = Some(AppSpec { networks, ..AppSpec::default() }.into());
        let recipe = Some(RecipeSpec::Web(WebSpec::default()));
        let ports =
            [80, 443].map(|port| PortSpec { published: port, target: port, proxy_protocol: false }).into();

        let mut spec = home_spec(1);
        spec.services
            .insert("cloud".parse().unwrap(), ServiceSpec { app, web: vec![site], ..plain_service() });
        spec.services.insert("web".parse().unwrap(), ServiceSpec { recipe, ports, ..plain_service() });

        let wanted = AppRules {
            bridges: ["cloud/back", "cloud/default"].map(str::to_owned).into(),
            published_udp: [443].into(),
            inner: [("web".to_owned(), 7700)].into(),
        };
        assert_eq!(app_rules(&spec, &str::to_owned), Some(wanted));
    }

    #[test]
    fn a_service_is_told_what_it_was_refused_and_the_way_out() {
        let refused = |port| RefusedTarget {
            bridge: "own".into(),
            to: SocketAddrV4::new(Ipv4Addr::new(192, 168, 1, 9), port),
            protocol: "tcp".into(),
        };
        let all = [21, 22, 23, 24, 25].map(refused);
        assert_eq!(refusals(&mail(), &["another".to_owned()], &all), None);
        assert_eq!(
            refusals(&mail(), &["own".to_owned()], &all).unwrap(),
            "mail: it was kept from reaching 192.168.1.9:21/tcp, 192.168.1.9:22/tcp, 192.168.1.9:23/tcp and 2 more. \
             In home.yaml, `lan: true` allows that, and `lan: false` ends this message"
        );
    }
}
