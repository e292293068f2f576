//! Keeps clients away from a part that has just started until the other parts listen: without its database, a web server
//! would answer with an error page. So would a proxy without the apps on its network. The ingress parks them meanwhile.

use crate::containers::Containers;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_host::port_queues::PortQueues;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use thermidor_model::app_start::PartState;
use thermidor_model::spec::{AppSpec, HomeSpec, PartName, PartNetwork};
use thermidor_services::recipe::publications::publications;

/// How long a gate stays closed at most. A part may never open the port that it exposes.
const GATE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Closes the gate of a part that is about to start. The gate opens by itself.
pub fn close(containers: &Containers, service: &ServiceName, part: &PartName) {
    let state = containers.node.state().borrow();
    let Some(home) = state.spec() else { return };
    let Some(spec) = home.services.get(service) else { return };
    let has_clients = publications(spec).iter().any(|port| port.part == Some(part));
    if !has_clients {
        return;
    }
    let Some(app) = spec.app.clone() else { return };
    let neighbours = neighbours(home, service, &app, part);
    if app.parts.len() == 1 && neighbours.is_empty() {
        return;
    }

    let containers = containers.clone();
    let gate = (service.clone(), part.clone());
    let turn = rand::random();
    containers.shared.close_gate(service, part, turn);
    thermidor_worker::spawn(async move {
        let (service, part) = &gate;
        let mut awaited = BTreeMap::new();
        let waiting = async {
            awaited = awaited_ports(&containers, service, &app, Some(part.as_str())).await;
            loop {
                awaited.retain(|other, ports| is_coming_up(&containers, service, &app, other, ports));
                if awaited.is_empty() {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            // Then wait for the other apps on the part's networks.
            for (name, theirs) in &neighbours {
                wait_for_neighbour(&containers, name, theirs, &mut awaited).await;
            }
        };
        if tokio::time::timeout(slowness::stretched_less(GATE_TIMEOUT), waiting).await.is_err() {
            tracing::info!(%service, "clients reach {part} now, although nothing listens at {awaited:?}");
        }
        containers.shared.open_gate(service, turn);
    });
}

/// Waits while a neighbour is starting and its parts don't listen yet. `awaited` has the ports that are still closed.
async fn wait_for_neighbour(
    containers: &Containers,
    name: &ServiceName,
    app: &AppSpec,
    awaited: &mut BTreeMap<PartName, BTreeSet<u16>>,
) {
    *awaited = awaited_ports(containers, name, app, None).await;
    while !awaited.is_empty() && is_starting(containers, name, app) {
        // It may still be stopping on its former radiator.
        let is_here = containers.shared.lock().apps().decisions().contains_key(name);
        awaited.retain(|other, ports| !is_here || is_coming_up(containers, name, app, other, ports));
        if !awaited.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The other apps on this part's networks.
fn neighbours(
    home: &HomeSpec,
    service: &ServiceName,
    app: &AppSpec,
    part: &PartName,
) -> Vec<(ServiceName, AppSpec)> {
    let Some(PartNetwork::Joined(joined)) = app.parts.get(app.network_owner(part)).map(|it| &it.network)
    else {
        return Vec::new();
    };

    let shared: BTreeSet<&str> =
        joined.keys().filter_map(|key| app.networks.get(key)?.shared.as_deref()).collect();
    let apps = home.services.iter().filter_map(|(name, it)| Some((name, it.app.as_deref()?)));
    apps.filter(|(name, other)| *name != service && other.shared_networks().any(|it| shared.contains(it)))
        .map(|(name, other)| (name.clone(), other.clone()))
        .collect()
}

/// Whether a neighbour has just started, or can be expected to.
fn is_starting(containers: &Containers, name: &ServiceName, app: &AppSpec) -> bool {
    let state = containers.node.state().borrow();
    let is_held_back = app.shared_folders().into_iter().chain([name]).any(|it| {
        state.overrides.stopped.contains(it)
            || state.awaits_data(it)
            || state.blocked_by_restore(it).is_some()
    });

    let observed = containers.shared.lock();
    !is_held_back
        && !observed.service(name).has_failed_preparation()
        && !observed.has_run_for(name, slowness::stretched_less(GATE_TIMEOUT))
}

/// Returns the parts that may serve `part`, or another app if that is `None`. Each comes with the ports of which it is
/// expected to open one.
pub(super) async fn awaited_ports(
    containers: &Containers,
    service: &ServiceName,
    app: &AppSpec,
    part: Option<&str>,
) -> BTreeMap<PartName, BTreeSet<u16>> {
    let mut all = BTreeMap::new();
    for (name, other) in &app.parts {
        if part.is_some_and(|part| name == part || app.needed_by(name).contains(part)) {
            continue;
        }

        let published = other.ports.iter().filter(|port| !port.udp).map(|port| port.target);
        let mut ports: BTreeSet<u16> = published.chain(other.inner_ports.iter().copied()).collect();
        if !app.is_worker(name) {
            match containers.engine.exposed_ports(service, name).await {
                Ok(exposed) => ports.extend(exposed),
                Err(e) => tracing::debug!(%service, "the ports of the image of {name} are unknown: {e}"),
            }
        }
        if !ports.is_empty() {
            all.insert(name.clone(), ports);
        }
    }
    all
}

pub(super) fn is_coming_up(
    containers: &Containers,
    service: &ServiceName,
    app: &AppSpec,
    part: &str,
    ports: &BTreeSet<u16>,
) -> bool {
    let observed = containers.shared.lock();
    let report = observed.apps().decisions().get(service).and_then(|decided| decided.parts.get(part));
    if report.is_none_or(|it| {
        it.state.is_problem()
            || matches!(it.state, PartState::Completed | PartState::Healthy | PartState::Stopped)
    }) {
        return false;
    }

    let pid = observed.container(service).and_then(|seen| seen.status.parts.get(part)?.pid);
    drop(observed);
    let Some(Ok(open)) = pid.map(PortQueues::of) else { return true };
    // Its settings may name another port than its image.
    let has_own = matches!(app.parts[part].network, PartNetwork::Joined(_)) && !open.waiting.is_empty();
    !has_own && !ports.iter().any(|port| open.waiting.contains_key(port) || open.on_loopback.contains(port))
}
