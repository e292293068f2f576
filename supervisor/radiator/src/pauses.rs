//! Follows the leases that the guard has paused, and records an event when their services go on.

use crate::command_support::record_event;
use crate::containers::Containers;
use std::time::Instant;
use thermidor_api::events::Wording;
use thermidor_host::clock::boottime_ns;
use thermidor_model::event::{Fact, RadiatorEvent};
use tracing::info;

impl Containers {
    /// Stores which leases are paused now. A new daemon calls it before it can grant any, so that it learns of a pause
    /// that its own absence has caused.
    pub fn record_pauses(&self) {
        let resumed = self.shared.lock().record_leases(&self.page.all_held(0), boottime_ns(), Instant::now());
        let Some(longest) = resumed.values().max() else { return };

        let node = self.node.clone();
        let fact = Fact::from(RadiatorEvent::Paused {
            radiator: node.state().borrow().name_of(node.id()),
            services: resumed.keys().cloned().collect(),
            lasted_ms: longest.as_millis() as u64,
        });
        info!("{}", Wording::of(&fact));
        thermidor_worker::spawn(async move { record_event(&node, fact).await });
    }
}
