//! Makes an event of a service that has lost its network. It is running again too soon to be a problem.

use crate::command_support::record_event;
use crate::observed::SharedObserved;
use std::collections::BTreeMap;
use thermidor_model::event::RadiatorEvent;
use thermidor_raft::Node;

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, shared: SharedObserved) {
    let mut changes = shared.containers_changed.subscribe();
    let mut known = BTreeMap::new();
    while changes.changed().await.is_ok() {
        let (here, mut events) = (node.state().borrow().name_of(node.id()), Vec::new());
        for (service, seen) in &shared.lock().containers {
            let found = &seen.found;
            let was_cut_off = known.insert(service.clone(), found.is_cut_off).unwrap_or_default();
            if found.is_cut_off && !was_cut_off {
                events.push(RadiatorEvent::NetworkHolderStopped {
                    service: service.clone(),
                    radiator: here.clone(),
                });
            }
        }
        for event in events {
            record_event(&node, event).await;
        }
    }
}
