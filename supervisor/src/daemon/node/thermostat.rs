//! The temperature where this radiator stands, how much heat it wants, and how much power it uses.

use super::observed::{ObservedContainer, SharedObserved};
use crate::daemon::home_keys;
use crate::sensor::power::PowerMeter;
use crate::sensor::{PolledSensor, Sensor, request_headers};
use anyhow::Context as _;
use reqwest::header::HeaderMap;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_model::heat::{Controller, Sample, target_c};
use thermidor_model::placement::Now;
use thermidor_model::spec::{RadiatorSpec, SecretName, SensorSpec};
use thermidor_model::state::State;
use thermidor_model::{RadiatorName, ServiceName};
use thermidor_raft::Node;
use thermidor_services::docker::cgroup_of;

/// How long a demand is kept in a real room, s; in a simulated one time passes faster.
const HOLD_S: f64 = 300.0;

/// The measurements of one moment.
#[derive(Debug, Clone, Default)]
pub struct Measurements {
    /// W; `None`: unknown.
    pub demand_w: Option<f64>,
    /// °C
    pub temperature_c: Option<f64>,
    /// °C
    pub target_c: Option<f64>,
    /// W
    pub power_w: f64,
    pub service_w: BTreeMap<ServiceName, f64>,
    pub memory_free_bytes: u64,
    pub cores: u32,
    /// What could not be measured, in words.
    pub troubles: Vec<String>,
}

/// The sensor, power meter and controller of this radiator; replaced when its declaration changes.
pub struct Thermostat {
    node: Node,
    data: PathBuf,
    shared: SharedObserved,
    declared: Option<(RadiatorName, RadiatorSpec)>,
    /// The sensor of a simulated room, which is warmed between two readings.
    simulated: Option<Sensor>,
    /// Any other sensor, and the headers with which it was started.
    polled: Option<(PolledSensor, HeaderMap)>,
    meter: PowerMeter,
    controller: Option<Controller>,
    /// How many times faster than real time the room is.
    speed: f64,
    last: Instant,
}

impl Thermostat {
    pub fn new(node: Node, data: PathBuf, shared: SharedObserved) -> Self {
        Self {
            node,
            data,
            shared,
            declared: None,
            simulated: None,
            polled: None,
            meter: PowerMeter::of_this_machine(),
            controller: None,
            speed: 1.0,
            last: Instant::now(),
        }
    }

    /// Reads sensor and meter and computes the demand.
    pub async fn read(&mut self, state: &State, now: Now) -> Measurements {
        self.follow(state);
        let cpu = self.cpu_so_far();
        let power_w = self.declared.as_ref().map_or(0.0, |(_, spec)| spec.power_w);
        let measured = self.meter.measure(power_w, &cpu);
        let mut reading = Measurements {
            power_w: measured.power_w,
            service_w: measured.service_w,
            memory_free_bytes: measured.memory_free_bytes,
            cores: measured.cores,
            troubles: measured.trouble.into_iter().collect(),
            ..Measurements::default()
        };
        let elapsed = self.last.elapsed();
        self.last = Instant::now();
        let Some((name, _)) = &self.declared else { return reading };
        reading.target_c = target_c(state, name, now.minute_of_day);
        let mut outdoor_c = None;
        match self.real_temperature(state).await {
            Some(Ok(celsius)) => reading.temperature_c = Some(celsius),
            Some(Err(why)) => reading.troubles.push(why),
            None => {}
        }
        if let Some(sensor) = &mut self.simulated {
            match sensor.read(reading.power_w).await {
                Ok(read) => reading.temperature_c = Some(read.celsius),
                Err(e) => reading.troubles.push(e.to_string()),
            }
            outdoor_c = sensor.simulated().map(|room| room.outdoor_c());
            if let Some(c) = sensor.simulated().and_then(|room| room.target_c()) {
                reading.target_c = Some(c);
            }
        }
        if let (Some(controller), Some(temperature_c), Some(target_c)) =
            (&mut self.controller, reading.temperature_c, reading.target_c)
        {
            let seconds = elapsed.as_secs_f64() * self.speed;
            let heat_w = reading.power_w;
            reading.demand_w =
                controller.demand_w(Sample { temperature_c, target_c, outdoor_c, heat_w, seconds });
        }
        // A radiator that is off wants no heat, however cold the room is.
        if state.members.get(&self.node.id()).is_some_and(|m| m.off.is_some()) {
            reading.demand_w = reading.demand_w.map(|w| w.min(0.0));
        }
        reading
    }

    /// The latest reading of a sensor that is not simulated. It is started again when one of its secrets changes.
    async fn real_temperature(&mut self, state: &State) -> Option<Result<f64, String>> {
        let spec = self.declared.as_ref()?.1.sensor.as_ref().filter(|_| self.simulated.is_none())?;
        let open = |SecretName(name): &SecretName| {
            let sealed =
                state.secrets.get(name).with_context(|| format!("run `thermidor secret set {name}`"))?;
            home_keys::open(&self.node, name, sealed)
        };
        let headers = match request_headers(spec, open) {
            Ok(headers) => headers,
            Err(e) => {
                self.polled = None;
                return Some(Err(format!("can't ask the sensor: {e:#}")));
            }
        };
        if self.polled.as_ref().is_none_or(|(_, sent)| *sent != headers) {
            let sensor = Sensor::new(spec, &self.data).with_headers(headers.clone());
            self.polled = Some((PolledSensor::start(sensor).await, headers));
        }
        self.polled.as_ref()?.0.latest()
    }

    /// Adopts a changed declaration.
    fn follow(&mut self, state: &State) {
        let name = state.members.get(&self.node.id()).map(|m| m.name.clone());
        let declared =
            name.and_then(|name| Some((name.clone(), state.spec()?.radiators.get(&name)?.clone())));
        if declared == self.declared {
            return;
        }
        self.speed = match declared.as_ref().and_then(|(_, spec)| spec.sensor.as_ref()) {
            Some(SensorSpec::Simulated { speed, .. }) => *speed,
            _ => 1.0,
        };
        self.polled = None;
        self.simulated = declared.as_ref().and_then(|(_, spec)| {
            let sensor =
                spec.sensor.as_ref().filter(|sensor| matches!(sensor, SensorSpec::Simulated { .. }))?;
            Some(Sensor::new(sensor, &self.data))
        });
        self.controller = declared.as_ref().map(|(_, spec)| Controller::new(spec.power_w, HOLD_S));
        // Simulated rooms share their machine (a demo): each is warmed by its own services only.
        self.meter = PowerMeter::of_this_machine().shared(self.simulated.is_some());
        self.declared = declared;
    }

    /// CPU time that each running service has used since its start, read from its control group.
    fn cpu_so_far(&self) -> BTreeMap<ServiceName, Duration> {
        let running: Vec<(ServiceName, u32)> = {
            let found = self.shared.lock();
            let pid = |s: &ObservedContainer| s.found.pid.filter(|_| s.found.running);
            found.containers.iter().filter_map(|(n, s)| Some((n.clone(), pid(s)?))).collect()
        };
        let time = |pid| cgroup_of(pid).and_then(|group| group.cpu_ns()).ok().map(Duration::from_nanos);
        running.into_iter().filter_map(|(name, pid)| Some((name, time(pid)?))).collect()
    }
}
