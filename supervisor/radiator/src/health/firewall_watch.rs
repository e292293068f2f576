//! Reports what the machine's own firewall breaks: ports that it closes, and containers that can't reach the internet.

use crate::containers::Containers;
use crate::networks::next_change;
use std::time::Duration;
use thermidor_api::ports::NeededPorts;
use thermidor_host::ip_routes::IpRoute;
use thermidor_host::threads::blocking;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_network::{BRIDGES, HostFirewall, RulesetChanges};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::time::sleep;
use tracing::{debug, warn};

/// The least time between two readings of the rules. A problem begins or ends once two readings in a row agree, since
/// a firewall or an engine that starts loads its rules in several steps.
const READ_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The old backend of iptables announces no changes, so the rules are also read this often.
const READ_INTERVAL: Duration = Duration::from_secs(60);

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// Reads the machine's firewall rules when they or the needed ports change, and reports what they break.
pub struct FirewallMonitor {
    containers: Containers,
    changes: Option<RulesetChanges>,
    states: StateWatch,
    /// The ports for which the rules were last read.
    needed: NeededPorts,
    last_found: Vec<Problem>,
    reported: Vec<Problem>,
}

impl FirewallMonitor {
    pub fn new(containers: Containers) -> Self {
        Self {
            changes: None,
            states: containers.node.state(),
            needed: needed_ports(&containers, &containers.node.state().borrow()),
            last_found: Vec::new(),
            reported: Vec::new(),
            containers,
        }
    }
}

impl Worker for FirewallMonitor {
    fn name(&self) -> &'static str {
        "host-firewall"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        self.changes = RulesetChanges::open().inspect_err(|e| warn!("can't follow the firewall: {e}")).ok();
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        self.needed = needed_ports(&self.containers, &state);
        let found = problems(&self.containers, &state, &self.needed).await;
        drop(state);

        if found != self.reported && found == self.last_found {
            found.iter().for_each(|problem| warn!("{problem}"));
            self.containers.shared.lock().set_problems(ProblemCode::Firewall, found.clone());
            self.containers.shared.request_report();
            self.reported.clone_from(&found);
        }
        self.last_found = found;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        sleep(READ_INTERVAL_MIN).await;
        if self.last_found != self.reported {
            return Ok(());
        }

        let ports_change = async {
            while self.states.changed().await.is_ok()
                && needed_ports(&self.containers, &self.states.borrow_and_update()) == self.needed
            {
                sleep(READ_INTERVAL_MIN).await;
            }
        };
        tokio::select! {
            () = next_change(&mut self.changes) => {}
            () = ports_change => {}
            () = sleep(READ_INTERVAL) => {}
        }
        Ok(())
    }
}

fn needed_ports(containers: &Containers, state: &State) -> NeededPorts {
    NeededPorts::of_member(state, containers.node.address().port(), false)
}

async fn problems(containers: &Containers, state: &State, needed: &NeededPorts) -> Vec<Problem> {
    let Some(me) = state.members.get(&containers.node.id()) else { return Vec::new() };
    let firewall = blocking(HostFirewall::read).await;
    // `networks` reports that nft does not work.
    firewall.failure().inspect(|error| debug!("{error}"));

    let mut problems = needed.all_closed(&firewall, me.address.ip());
    problems.extend(egress_problem(containers, &firewall, &container_networks(containers, state)).await);
    problems
}

/// Returns a problem if the containers in these networks can't reach the internet.
async fn egress_problem(
    containers: &Containers,
    firewall: &HostFirewall,
    networks: &[IpRoute],
) -> Option<Problem> {
    if networks.is_empty() {
        return None;
    }

    let lacks_masquerade =
        networks.iter().all(|route| firewall.lacks_masquerade(&route.interface, route.network));
    let forwards = !std::fs::read_to_string(FORWARDING).is_ok_and(|setting| setting.trim() == "0");
    if forwards && !lacks_masquerade {
        let own = networks.iter().filter(|route| route.interface.starts_with(BRIDGES));
        let closed: Option<Vec<_>> =
            own.map(|it| firewall.way_out_closed_by(&it.interface, it.network)).collect();
        if let Some(advice) = closed?.first()?.advice_for_way_out() {
            return Some(no_way_out("the firewall keeps containers from the internet".into(), advice));
        }
    }

    // An engine that does not answer is a problem of its own.
    let (engine, command) = if containers.engine.is_podman().await.ok()? {
        ("Podman", "podman network reload --all")
    } else {
        ("Docker", "systemctl restart docker")
    };
    let text = format!("containers can't reach the internet, because {engine}'s firewall rules are missing");
    Some(no_way_out(text, format!("run `{command}`")))
}

fn no_way_out(text: String, advice: String) -> Problem {
    Problem::new(ProblemCode::NoWayOut, text).advise("; ", advice)
}

/// The networks on this radiator from which the home's containers should reach the internet.
fn container_networks(containers: &Containers, state: &State) -> Vec<IpRoute> {
    let mut internal = Vec::new();
    for name in state.services.keys() {
        let networks = state.declared_app(name).into_iter().flat_map(|app| &app.networks);
        let keys = networks.filter(|(_, network)| network.internal).map(|(key, it)| it.bridge_key(name, key));
        internal.extend(keys.map(|key| containers.engine.bridge(&key)));
    }

    let is_used = |route: &IpRoute| match route.interface.as_str() {
        "docker0" => !state.services.is_empty(),
        name => name.starts_with(BRIDGES) && !internal.contains(&route.interface),
    };
    let routes = IpRoute::all().inspect_err(|e| warn!("can't read the table of routes: {e}"));
    routes.into_iter().flatten().filter(is_used).collect()
}
