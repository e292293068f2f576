//! Keeps clients away from a part that has just started until the other parts listen: without its database, a web server
//! would answer with an error page. The ingress parks them meanwhile.

use crate::containers::Containers;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_host::port_queues::PortQueues;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use thermidor_model::app_start::PartState;
use thermidor_model::spec::{AppSpec, PartName, PartNetwork};
use thermidor_services::recipe::publications::publications;

/// A part may never open the port that it exposes.
const CLOSED_MAX: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Called before a part starts. The gate opens by itself.
pub fn close(containers: &Containers, service: &ServiceName, part: &PartName) {
    let state = containers.node.state().borrow();
    let Some(spec) = state.spec().and_then(|home| home.services.get(service)) else { return };
    let has_clients = publications(spec).iter().any(|port| port.part == Some(part));
    let Some(app) = spec.app.clone().filter(|app| has_clients && app.parts.len() > 1) else { return };
    let (containers, gate, turn) = (containers.clone(), (service.clone(), part.clone()), rand::random());
    containers.shared.lock().closed_gates.insert(gate.clone(), turn);
    tokio::spawn(async move {
        let ((service, part), mut awaited) = (&gate, BTreeMap::new());
        let waiting = async {
            awaited = awaited_ports(&containers, service, &app, part).await;
            loop {
                awaited.retain(|other, ports| is_coming_up(&containers, service, &app, other, ports));
                if awaited.is_empty() {
                    break;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        if tokio::time::timeout(slowness::stretched_less(CLOSED_MAX), waiting).await.is_err() {
            tracing::info!(%service, "clients reach {part} now, although nothing listens at {awaited:?}");
        }
        containers.shared.lock().closed_gates.retain(|_, latest| *latest != turn);
        containers.shared.containers_changed.send_modify(|changes| *changes += 1);
    });
}

/// The other parts that may serve this one, each with the ports of which it is expected to open one.
async fn awaited_ports(
    containers: &Containers,
    service: &ServiceName,
    app: &AppSpec,
    part: &str,
) -> BTreeMap<PartName, BTreeSet<u16>> {
    let mut all = BTreeMap::new();
    for (name, other) in &app.parts {
        if name == part || app.needed_by(name).contains(part) {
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
        all.extend((!ports.is_empty()).then(|| (name.clone(), ports)));
    }
    all
}

fn is_coming_up(
    containers: &Containers,
    service: &ServiceName,
    app: &AppSpec,
    part: &str,
    ports: &BTreeSet<u16>,
) -> bool {
    let found = containers.shared.lock();
    let report = found.apps.decisions().get(service).and_then(|decided| decided.parts.get(part));
    if report.is_none_or(|it| {
        it.state.is_trouble() || matches!(it.state, PartState::Completed | PartState::Healthy)
    }) {
        return false;
    }
    let pid = found.containers.get(service).and_then(|seen| seen.found.parts.get(part)?.pid);
    drop(found);
    let Some(Ok(open)) = pid.map(PortQueues::of) else { return true };
    // Its settings may name another port than its image.
    let has_own = matches!(app.parts[part].network, PartNetwork::Joined(_)) && !open.waiting.is_empty();
    !has_own && !ports.iter().any(|port| open.waiting.contains_key(port) || open.on_loopback.contains(port))
}
