//! The regulator against simulated rooms and tanks, and the rig that joins them.

mod cold_room;
mod controller;
mod failures;
mod fallback;
mod heater_watch;
mod house_limit;
mod limits;
mod rooms;
mod slow_sensors;
mod surplus;
mod tanks;
mod week;

use super::simulation::Room;
use crate::*;
use thermidor_model::heat::*;
use thermidor_model::spec::{
    ComfortSpan, ComfortSpec, ElementSpec, Heats, RadiatorSpec, SensorSpec, SwitchSpec,
};

const HOUR_MS: u64 = 3_600_000;

fn any_sensor() -> Option<SensorSpec> {
    Some(SensorSpec::Thermal { zone: "room".to_owned() })
}

fn moment(minute: usize) -> Inputs<'static> {
    thermidor_model::testing::without_readings(minute, 300.0, 500.0)
}

/// A room with a computer of 500 W and a target of 19 °C.
fn salon() -> RadiatorSpec {
    let comfort = Some(ComfortSpec { target_c: 19.0, schedule: Vec::new() });
    RadiatorSpec {
        heats: Heats::Room,
        power_w: 500.0,
        sensor: any_sensor(),
        comfort,
        heating: Default::default(),
    }
}

/// The salon, with a target of 17 °C from 22:00 to 07:00.
fn salon_with_setback() -> RadiatorSpec {
    let night = ComfortSpan { from_minute: 22 * 60, until_minute: 7 * 60, target_c: 17.0, days: None };
    RadiatorSpec { comfort: Some(ComfortSpec { target_c: 19.0, schedule: vec![night] }), ..salon() }
}

fn with_element(mut spec: RadiatorSpec, power_w: f64) -> RadiatorSpec {
    let switch = SwitchSpec::Command { on: Vec::new(), off: Vec::new() };
    spec.heating.element = Some(ElementSpec { power_w, switch, lacks_timer: false, reports: None });
    spec
}

/// A regulator whose filler and element obey at once, in steps of a minute from a midnight on.
struct Rig<'a> {
    spec: RadiatorSpec,
    regulator: Regulator,
    room: Room,
    around_c: f64,
    sensor_step_k: f64,
    inputs: Inputs<'a>,
    decision: Decision,
}

impl<'a> Rig<'a> {
    /// A room of 18 W/K and 2.4 MJ/K with 5 °C outdoors, or a mixed tank.
    fn new(spec: RadiatorSpec, temperature_c: f64) -> Self {
        let (loss_w_per_k, capacity_j_per_k, around_c) = match spec.heats {
            Heats::Room => (18.0, 2.4e6, 5.0),
            Heats::Water { tank_l } => (2.0, tank_l * 4186.0, 18.0),
        };
        Self {
            regulator: Regulator::new(&spec, Memory::default()),
            room: Room { temperature_c, loss_w_per_k, capacity_j_per_k },
            around_c,
            sensor_step_k: 0.01,
            inputs: Inputs { seconds: 60.0, reachable_w: spec.power_w, ..moment(100 * 1440) },
            decision: Decision::default(),
            spec,
        }
    }

    /// Runs one minute, in which `tamper` may change the regulator's inputs.
    fn minute(&mut self, tamper: impl FnOnce(&mut Inputs<'a>)) -> &Decision {
        let read_c = (self.room.temperature_c / self.sensor_step_k).round() * self.sensor_step_k;
        let mut given = Inputs { temperature_c: Some(read_c), outdoor_c: Some(self.around_c), ..self.inputs };
        tamper(&mut given);
        self.decision = self.regulator.step(&given);

        self.inputs.computer_w = self.decision.computer_w.min(given.reachable_w).max(given.steady_w);
        self.inputs.element_w =
            if self.decision.element_on { super::limits::element_w(&self.spec) } else { 0.0 };
        self.room.step(self.heat_w(), self.around_c, 60.0);

        self.inputs.unix_ms += 60_000;
        self.inputs.minute_of_day = (self.inputs.minute_of_day + 1) % 1440;
        self.inputs.weekday = (self.inputs.weekday + u16::from(self.inputs.minute_of_day == 0)) % 7;
        &self.decision
    }

    fn heat_w(&self) -> f64 {
        self.inputs.computer_w + self.inputs.element_w
    }

    /// Returns the lowest and the highest temperature of these hours.
    fn hours_with(&mut self, hours: u32, tamper: impl Fn(&mut Inputs<'a>)) -> (f64, f64) {
        (0..hours * 60).fold((f64::MAX, f64::MIN), |(low, high), _| {
            self.minute(&tamper);
            (low.min(self.room.temperature_c), high.max(self.room.temperature_c))
        })
    }

    fn hours(&mut self, hours: u32) -> (f64, f64) {
        self.hours_with(hours, |_| {})
    }

    /// Runs until `holds` is true, and returns the minutes that it took. Panics after ten days.
    #[track_caller]
    fn minutes_until(&mut self, tamper: impl Fn(&mut Inputs<'a>), holds: impl Fn(&Self) -> bool) -> u32 {
        let minute = (1..=14_400).find(|_| {
            self.minute(&tamper);
            holds(self)
        });
        minute.expect("it never happened")
    }

    /// Runs until the sensor shows 19 °C, and asserts that this is within ten minutes of 07:00.
    #[track_caller]
    fn assert_warm_at_seven(&mut self) {
        assert!(self.room.temperature_c < 18.9, "there was no setback");
        self.minutes_until(|_| {}, |rig| rig.room.temperature_c >= 18.995);
        assert!(self.inputs.minute_of_day.abs_diff(7 * 60) <= 10, "minute {}", self.inputs.minute_of_day);
    }

    /// Restarts the regulator with its memory as it comes back from a file.
    fn restart(&mut self) {
        let stored = serde_json::to_string(&self.regulator.memory()).unwrap();
        self.regulator = Regulator::new(&self.spec, serde_json::from_str(&stored).unwrap());
    }
}

#[track_caller]
fn assert_between((low, high): (f64, f64), least: f64, most: f64) {
    assert!(least <= low && high <= most, "{low} to {high} is not within {least} to {most}");
}
