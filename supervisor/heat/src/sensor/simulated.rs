//! A simulated room, warmed by the heat that the radiator really produces.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Instant;
use thermidor_host::durable_file::read_if_there;
use thermidor_model::spec::SensorSpec;
use thermidor_regulator::simulation::Room;

/// The file in the data folder that changes a simulated room while it runs, such as
/// `{"outdoor_c": -5, "target_c": 21}`. Each field is optional.
pub const CONTROL_FILE: &str = "sim.json";

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Control {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdoor_c: Option<f64>,
    /// A target that replaces the declared one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_c: Option<f64>,
}

impl Control {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let Some(bytes) = read_if_there(path)? else { return Ok(Self::default()) };
        Ok(serde_json::from_slice(&bytes)?)
    }
}

#[derive(Debug)]
pub struct SimulatedRoom {
    room: Room,
    declared_outdoor_c: f64,
    control: Control,
    speed: f64,
    control_path: PathBuf,
    last: Option<Instant>,
}

impl SimulatedRoom {
    /// Returns `None` for a real sensor. `data` is the radiator's data folder, which has the [`CONTROL_FILE`].
    pub fn of(spec: &SensorSpec, data: &Path) -> Option<Self> {
        let SensorSpec::Simulated { start_c, loss_w_per_k, capacity_kj_per_k, outdoor_c, speed } = *spec
        else {
            return None;
        };
        let room =
            Room { temperature_c: start_c, loss_w_per_k, capacity_j_per_k: capacity_kj_per_k * 1000.0 };
        Some(Self::new(room, outdoor_c, speed, data))
    }

    pub(super) fn new(room: Room, outdoor_c: f64, speed: f64, data: &Path) -> Self {
        let control_path = data.join(CONTROL_FILE);
        let control = Control::default();
        Self { room, declared_outdoor_c: outdoor_c, control, speed, control_path, last: None }
    }

    /// Simulates the room until `now` with the radiator's measured power, and returns its temperature in °C.
    pub fn advance(&mut self, now: Instant, heat_w: f64) -> f64 {
        self.read_control();
        let seconds = self.last.map_or(0.0, |last| now.saturating_duration_since(last).as_secs_f64());
        self.last = Some(now);
        let heat_w = if heat_w.is_finite() { heat_w.max(0.0) } else { 0.0 };
        self.room.step(heat_w, self.outdoor_c(), seconds * self.speed);
        self.room.temperature_c
    }

    pub fn outdoor_c(&self) -> f64 {
        self.control.outdoor_c.unwrap_or(self.declared_outdoor_c)
    }

    /// The target that the control file sets.
    pub fn target_c(&self) -> Option<f64> {
        self.control.target_c
    }

    /// How many times faster than real time the room runs.
    pub fn speed(&self) -> f64 {
        self.speed
    }

    /// Reads the control file; an invalid or half written one changes nothing.
    fn read_control(&mut self) {
        match Control::read(&self.control_path) {
            Ok(control) => self.control = control,
            Err(error) => {
                tracing::warn!(
                    path = %self.control_path.display(), %error,
                    "can't read the control file of the simulated room, which stays as it is"
                );
            }
        }
    }
}
