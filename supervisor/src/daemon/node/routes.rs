//! Writes the routing table of the ingress whenever it changes.

use super::guard_client::GuardConnection;
use super::missing_ingress::MissingIngress;
use super::observed::SharedObserved;
use crate::clock::tick;
use crate::daemon::placement_changes::placement_changed;
use crate::paths::{Paths, TUNNEL_PORT};
use crate::replaced_program::running_process;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_model::state::{Role, State};
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::Node;
use thermidor_services::ingress::{PortRoute, Route, Routes};
use tracing::warn;

/// How soon the table is drawn again after a failure, and while ingress or engine are away.
const AGAIN: Duration = Duration::from_millis(500);

/// The same otherwise: nothing reports that another ingress has started.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// How long clients wait for a service that has a radiator: a small machine needs that long to stop and start one.
const RESTART_MAX_MS: u64 = 60_000;
/// In a home that was founded with `--slow` they wait longer, up to the five minutes that a mail server would.
const SLOWNESS_MAX: u64 = 5;

/// Writes the table for as long as the daemon lives.
pub async fn run(node: Node, paths: Paths, shared: SharedObserved, guard: GuardConnection) {
    let mut state = node.state();
    let mut written: Option<Routes> = None;
    let mut seen = shared.containers_changed.subscribe();
    let mut leaving = shared.leaving_address.subscribe();
    let mut missing = MissingIngress::default();
    loop {
        let home = state.borrow_and_update().clone();
        seen.borrow_and_update();
        let mut table = draw(&home, node.id(), |service| shared.lock().backend(service));
        table.leaving_address = *leaving.borrow_and_update();
        // Versions whose ingress has no such file may refuse a table with fields that they don't know.
        let lacks_ingress = running_process(&paths, "ingress").is_none();
        if lacks_ingress {
            keep_to_first_fields(&mut table);
        }
        let is_missed = lacks_ingress && table.services.iter().any(|route| !route.ports.is_empty());
        let trouble = missing.trouble(&paths, is_missed, Instant::now());
        shared.lock().ingress_trouble = trouble;
        let mut is_troubled = lacks_ingress || shared.lock().engine_trouble.is_some();
        if written.as_ref() != Some(&table) {
            match table.save(&paths.run) {
                Ok(()) => written = Some(table),
                Err(e) => {
                    warn!("can't write the routing table of the ingress: {e}");
                    is_troubled = true;
                }
            }
        }
        if let Some(address) = home.spec().map(|s| s.address) {
            let (ip, prefix) = address.map_or((None, 0), |a| (Some(a.ip), a.prefix));
            if let Err(e) = guard.set_floating_address(ip, prefix).await {
                tracing::debug!("can't register the floating address with the guard: {e:#}");
                is_troubled = true;
            }
        }
        tokio::select! {
            lives = placement_changed(&mut state, &home) => if !lives { return },
            changed = seen.changed() => if changed.is_err() { return },
            changed = leaving.changed() => if changed.is_err() { return },
            () = tick(if is_troubled { AGAIN } else { LOOK_EVERY }) => {}
        }
    }
}

/// Leaves out what the first released ingress does not know.
fn keep_to_first_fields(table: &mut Routes) {
    table.leaving_address = None;
    table.services.iter_mut().for_each(|route| route.park_max_ms = None);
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
        let mine = service.active == Some(node);
        Some(Route {
            name: name.clone(),
            epoch: service.epoch,
            active: service.active,
            backend: if mine { backend(name) } else { None },
            ports: ports.collect(),
            park_max_ms: (service.active.is_some() || service.moving.is_some()).then_some(restart_max_ms),
        })
    });
    Routes {
        version: thermidor_services::ingress::ROUTES_VERSION,
        park_max_ms: state.timing.park_max_ms,
        members: state
            .members
            .iter()
            .filter(|(_, m)| m.role == Role::Radiator)
            .map(|(n, m)| (*n, SocketAddr::new(m.address.ip(), TUNNEL_PORT)))
            .collect(),
        services: services.collect(),
        leaving_address: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use thermidor_model::testing::serving_home;
    use thermidor_services::ingress::LeavingAddress;

    #[test]
    fn the_first_released_ingress_gets_only_fields_that_it_knows() {
        let mut table = draw(&serving_home(3, 1), 1, |_| None);
        table.leaving_address = Some(LeavingAddress { ip: "10.0.0.50".parse().unwrap(), epoch: 1 });
        keep_to_first_fields(&mut table);
        let keys =
            |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
        let named = |names: &[&str]| names.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        let written = serde_json::to_value(&table).unwrap();
        assert!(
            keys(&written).is_subset(&named(&["version", "park_max_ms", "members", "services"])),
            "{written}"
        );
        assert!(
            keys(&written["services"][0]).is_subset(&named(&["name", "epoch", "active", "backend", "ports"])),
            "{written}"
        );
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
}
