//! What the tasks of heat share with one another, and with the answers to other members.

use crate::history::RecentHistory;
use crate::sensor::trial::SensorList;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_model::ServiceName;
use thermidor_model::energy_ledger::Ledger;
use thermidor_regulator::{Draw, DrawRound, HeaterWatch};
use thermidor_services::docker::Cgroup;

#[derive(Default)]
pub struct HeatFacts {
    /// Whether Home Assistant has switched the heat here off or on, until the home has stored that.
    pub unstored_heat_off: Option<bool>,
    /// What is known of the other radiators, whose heaters must not stay on without them.
    pub heaters: HeaterWatch,
    /// With `energy.limit`: what this radiator draws, and what the others have said last.
    pub draw: Option<Draw>,
    pub draws: DrawRound,
    pub sensors: SensorList,
    /// The energy that this radiator has counted, up to its last sample.
    pub energy: Ledger,
    pub history: RecentHistory,
    /// By [`Lane`].
    pub lanes: [LaneShare; 3],
    /// Whether the crawler of each elastic YaCy here is to run.
    pub crawls: BTreeMap<ServiceName, bool>,
}

/// A radiator runs one job in each at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// The home's jobs that wait for heat to be wanted.
    Home,
    Friends,
    /// The home's jobs that don't. Only the radiator's limits hold for it.
    Anyway,
}

#[derive(Debug, Clone, Default)]
pub struct LaneShare {
    /// The control group of its sandboxes, once there has been one, and whether there is one now. The lane sets both.
    pub group: Option<Cgroup>,
    pub is_busy: bool,
    /// Its quota. The thermostat sets this and the rest.
    pub cores: f64,
    /// How far its quota could grow.
    pub room_cores: f64,
    /// What a busy core takes, W.
    pub core_w: f64,
    /// The radiator may make no heat at all.
    pub is_forbidden: bool,
}

impl LaneShare {
    /// The quota of a pause, cores.
    pub const FLOOR: f64 = 0.02;

    pub fn is_paused(&self) -> bool {
        self.cores <= 2.0 * Self::FLOOR
    }
}

/// There is one in a daemon. Each task locks it for a moment only.
#[derive(Clone, Default)]
pub struct SharedHeat(Arc<Mutex<HeatFacts>>);

impl SharedHeat {
    pub fn lock(&self) -> MutexGuard<'_, HeatFacts> {
        self.0.lock()
    }
}
