//! Writes the routing table of the ingress whenever it changes.

use super::guard_client::GuardConnection;
use super::observed::SharedObserved;
use crate::paths::{Paths, TUNNEL_PORT};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::state::{Role, State};
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::Node;
use thermidor_services::ingress::{PortRoute, Route, Routes};
use tracing::warn;

/// How soon writing the table is tried again after a failure.
const AGAIN: Duration = Duration::from_millis(500);

/// Writes the table for as long as the daemon lives.
pub async fn run(node: Node, paths: Paths, shared: SharedObserved, guard: GuardConnection) {
    let mut state = node.state();
    let mut written: Option<Routes> = None;
    let mut seen = shared.containers_changed.subscribe();
    loop {
        let home = state.borrow_and_update().clone();
        seen.borrow_and_update();
        let table = draw(&home, node.id(), |service| shared.lock().backend(service));
        if written.as_ref() != Some(&table) {
            match table.save(&paths.run) {
                Ok(()) => written = Some(table),
                Err(e) => warn!("can't write the routing table of the ingress: {e}"),
            }
        }
        if let Some(address) = home.spec().map(|s| s.address) {
            let (ip, prefix) = address.map_or((None, 0), |a| (Some(a.ip), a.prefix));
            if let Err(e) = guard.set_floating_address(ip, prefix).await {
                tracing::debug!("can't register the floating address with the guard: {e:#}");
            }
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = seen.changed() => if changed.is_err() { return },
            _ = tokio::time::sleep(AGAIN) => {}
        }
    }
}

fn draw(state: &State, node: NodeId, backend: impl Fn(&ServiceName) -> Option<std::net::IpAddr>) -> Routes {
    let spec = state.spec();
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
    }
}
