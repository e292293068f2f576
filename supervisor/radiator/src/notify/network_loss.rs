//! Records an event when a service has lost its network. The service runs again too soon for the loss to be reported
//! as a problem.

use crate::command_support::record_event;
use crate::observed::SharedObserved;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::event::RadiatorEvent;
use thermidor_raft::Node;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

/// Records an event when a service is cut off from its network.
pub struct NetworkLossRecorder {
    node: Node,
    shared: SharedObserved,
    changes: watch::Receiver<u64>,
    /// Whether each service was cut off when it was last listed.
    was_cut_off: BTreeMap<ServiceName, bool>,
}

impl NetworkLossRecorder {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self { changes: shared.watch_containers(), was_cut_off: BTreeMap::new(), node, shared }
    }
}

impl Worker for NetworkLossRecorder {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "network-loss-events"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let here = self.node.state().borrow().name_of(self.node.id());
        let mut events = Vec::new();
        for (service, seen) in self.shared.lock().containers() {
            let found = &seen.status;
            let was_cut_off = self.was_cut_off.insert(service.clone(), found.is_cut_off).unwrap_or_default();
            if found.is_cut_off && !was_cut_off {
                events.push(RadiatorEvent::NetworkHolderStopped {
                    service: service.clone(),
                    radiator: here.clone(),
                });
            }
        }

        for event in events {
            record_event(&self.node, event).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.changes.changed().await?)
    }
}
