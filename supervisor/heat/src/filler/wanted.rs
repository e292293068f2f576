//! What the daemon asks of filler, and what it gets.

use crate::element::Switch;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::heat::ByClass;
use thermidor_model::spec::{HomeSpec, RadiatorSpec};
use thermidor_radiator::Measured;
use thermidor_services::recipe::worker::Work;

/// One round of the radiator's control loop.
pub struct Wanted<'a> {
    pub home: &'a HomeSpec,
    /// `None` if home.yaml does not name this radiator.
    pub radiator: Option<&'a RadiatorSpec>,
    /// Whether the radiator has a sensor and a target. Otherwise filler makes no heat, and only keeps the limit.
    pub has_target: bool,
    /// The power that the computer should take in all.
    pub computer_w: f64,
    /// The most power that the computer may take for heat. 0 ends workers and tasks at once, without a pause first.
    pub limit_w: f64,
    /// The measurement since the last round.
    pub measured: &'a Measured,
    pub running: Vec<RunningService>,
    /// BOINC and the images that `filler:` names, or why their secrets can't be opened.
    pub workers: BTreeMap<ServiceName, Result<Work, String>>,
    /// The element's switch, from when it should be on until it is known to be off. Filler only switches it off, when
    /// the rounds stop. The daemon switches it on while [`Filling::element_is_watched`], and repeats that: for plugs
    /// with a timer of their own, and because the previous daemon's watch may switch it off late.
    pub element: Option<Switch>,
}

impl Wanted<'_> {
    /// Whether elastic services get quotas.
    pub(super) fn throttles(&self) -> bool {
        self.has_target || self.radiator.is_some_and(|radiator| self.limit_w < radiator.power_w)
    }
}

/// A service whose container runs on this radiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningService {
    pub name: ServiceName,
    /// The container's first process.
    pub pid: u32,
    /// Whether the service's probe has succeeded, or `None` if it is not probed.
    pub healthy: Option<bool>,
    pub stopping: bool,
}

/// What filler does.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Filling {
    /// The measured power in watts. `element` is 0.
    pub given: ByClass,
    /// The part of the measured power that can't be throttled.
    pub steady_w: f64,
    /// The most power that the computer could take with the filler that it has.
    pub reachable_w: f64,
    /// Whether a process will switch [`Wanted::element`] off if the daemon dies. That takes one round.
    pub element_is_watched: bool,
    pub errors: Vec<String>,
}
