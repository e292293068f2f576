//! What the tasks of heat share with one another, and with the handlers of other members' requests.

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
    /// What this radiator draws, and what the others have reported last. Both serve `energy.limit`.
    pub draw: Option<Draw>,
    pub draws: DrawRound,
    pub sensors: SensorList,
    /// The energy that this radiator has counted, up to its last sample.
    pub energy: Ledger,
    pub history: RecentHistory,
    /// The share of each lane, indexed by [`Lane`].
    pub lanes: [LaneShare; 3],
    /// Whether the crawler of each elastic YaCy here is to run.
    pub crawls: BTreeMap<ServiceName, bool>,
}

/// A kind of job. A radiator runs one job in each lane at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// The home's jobs that wait for heat to be wanted.
    Home,
    Friends,
    /// The home's jobs that run whether or not heat is wanted. Only the radiator's limits hold for them.
    Anyway,
}

#[derive(Debug, Clone, Default)]
pub struct LaneShare {
    /// The control group of the lane's sandboxes, once there has been one. The lane sets this and `is_busy`.
    pub group: Option<Cgroup>,
    pub is_busy: bool,
    /// The lane's quota. The thermostat sets this field and the following ones.
    pub cores: f64,
    /// How far the quota could grow.
    pub room_cores: f64,
    /// The power that a busy core takes.
    pub core_w: f64,
    /// Whether the radiator is forbidden to make any heat.
    pub is_forbidden: bool,
}

impl LaneShare {
    /// The quota of a paused lane, in cores.
    pub const FLOOR: f64 = 0.02;

    pub fn is_paused(&self) -> bool {
        self.cores <= 2.0 * Self::FLOOR
    }
}

/// The daemon's one set of [`HeatFacts`]. Each task locks it for a moment only.
#[derive(Clone, Default)]
pub struct SharedHeat(Arc<Mutex<HeatFacts>>);

impl SharedHeat {
    pub fn lock(&self) -> MutexGuard<'_, HeatFacts> {
        self.0.lock()
    }
}
