//! What the tasks of heat share with one another, and with the answers to other members.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use thermidor_model::energy_ledger::Ledger;
use thermidor_regulator::HeaterWatch;

#[derive(Debug, Default)]
pub struct HeatFacts {
    /// Whether Home Assistant has switched the heat here off or on, until the home has stored that.
    pub unstored_heat_off: Option<bool>,
    /// What is known of the other radiators, whose heaters must not stay on without them.
    pub heaters: HeaterWatch,
    /// The energy that this radiator has counted, up to its last sample.
    pub energy: Ledger,
}

/// There is one in a daemon. Each task locks it for a moment only.
#[derive(Clone, Default)]
pub struct SharedHeat(Arc<Mutex<HeatFacts>>);

impl SharedHeat {
    pub fn lock(&self) -> MutexGuard<'_, HeatFacts> {
        self.0.lock()
    }
}
