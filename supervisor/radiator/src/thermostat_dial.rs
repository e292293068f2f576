//! What the thermostat has measured last, as the reporter reads it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::heat::{Diagnosis, HeatReport};
use thermidor_model::spec::{RadiatorSpec, SensorSpec};
use thermidor_model::{NodeId, Problem, RadiatorName, ServiceName, State};
use tokio::sync::{Notify, watch};

/// What a radiator's computing takes, and what is left of its memory and cores.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Measured {
    /// The power that the computing draws, in watts.
    pub power_w: f64,
    /// False at the first measurement, and if it has failed.
    pub is_known: bool,
    /// Whether energy counters have measured it.
    pub is_metered: bool,
    /// How many cores were busy on average.
    pub busy_cores: f64,
    /// Each service's share of the power, in watts.
    pub service_w: BTreeMap<ServiceName, f64>,
    pub memory_free_bytes: u64,
    pub cores: u32,
    /// What could not be measured.
    pub problem: Option<Diagnosis>,
}

/// How long a report waits for the first step with a sensor. That step waits half as long for a reading.
const FIRST_READING_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of one step of the thermostat.
#[derive(Debug, Clone, Default)]
pub struct Measurements {
    /// The sensor that was declared at that step.
    pub sensor: Option<SensorSpec>,
    /// The heat that is wanted, in watts, or `None` if that is unknown.
    pub demand_w: Option<f64>,
    /// The measured temperature, in °C.
    pub temperature_c: Option<f64>,
    /// The temperature to hold, in °C.
    pub target_c: Option<f64>,
    pub machine: Measured,
    /// `None` if home.yaml does not name this radiator.
    pub heat: Option<HeatReport>,
    pub problems: Vec<Problem>,
}

/// The reporter's side of the thermostat.
pub struct ThermostatDial {
    node: NodeId,
    latest: watch::Receiver<Option<Measurements>>,
    step_now: Arc<Notify>,
    /// The sensor declaration for which the dial has last waited, or `None` before the first read.
    awaited: Option<Option<SensorSpec>>,
}

impl ThermostatDial {
    pub fn new(node: NodeId, latest: watch::Receiver<Option<Measurements>>, step_now: Arc<Notify>) -> Self {
        Self { node, latest, step_now, awaited: None }
    }

    /// Returns the latest measurements. Waits only at the start and once for each new sensor, because the first demand
    /// decides where new services start.
    pub async fn read(&mut self, state: &State) -> Measurements {
        let sensor = declared(state, self.node).and_then(|(_, spec)| spec.sensor.as_ref());
        if self.awaited.as_ref().map(Option::as_ref) != Some(sensor) {
            self.awaited = Some(sensor.cloned());
            self.step_now.notify_one();
            let is_current =
                |step: &Option<Measurements>| step.as_ref().is_some_and(|s| s.sensor.as_ref() == sensor);
            if tokio::time::timeout(FIRST_READING_TIMEOUT, self.latest.wait_for(is_current)).await.is_err() {
                tracing::debug!("the thermostat has not measured yet");
            }
        }

        self.latest.borrow().clone().unwrap_or_default()
    }
}

pub fn declared(state: &State, node: NodeId) -> Option<(&RadiatorName, &RadiatorSpec)> {
    state.spec()?.radiators.get_key_value(&state.members.get(&node)?.name)
}
