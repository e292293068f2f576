//! A year of one room under Thermidor's regulator and under three well-known rules: 18 W/K, 2.4 MJ/K, 500 W, 19 °C,
//! 0.6 m² for the sun and 40 W of other gains.
//!
//! [`RoomTrial`] runs such a year, [`devices`] adds imperfect sensors and a heater, and [`boptest`] checks the room's
//! model against BOPTEST's results.
//!
//! ```no_run
//! use thermidor_rooms::{ControlRule, RoomTrial};
//!
//! // Each hour has 5 °C outdoors and no sun.
//! let weather = vec![(5.0, 0.0); 365 * 24];
//! let figures = RoomTrial { rule: ControlRule::Hysteresis, ..RoomTrial::default() }.run(&weather);
//! println!("{:.0} kWh, {:.0} K·h too cold", figures.kwh, figures.under_kh);
//! ```

#![forbid(unsafe_code)]

pub mod boptest;
pub mod devices;

use thermidor_model::heat::Inputs;
use thermidor_model::spec::{ComfortSpan, ComfortSpec, Heats, RadiatorSpec};
use thermidor_model::testing::without_readings;
use thermidor_regulator::simulation::{MassiveRoom, Room};
use thermidor_regulator::{Memory, Regulator};

const POWER_W: f64 = 500.0;
const TARGET_C: f64 = 19.0;
const SUN_M2: f64 = 0.6;
const GAINS_W: f64 = 40.0;

const STEP_MINUTES: u16 = 5;
const STEP_S: f64 = STEP_MINUTES as f64 * 60.0;
const MORNING_MINUTE: u16 = 7 * 60;
const NIGHT: ComfortSpan =
    ComfortSpan { from_minute: 22 * 60, until_minute: MORNING_MINUTE, target_c: 17.0, days: None };

/// What decides the heat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ControlRule {
    /// [`Regulator`], which is told nothing about the room.
    #[default]
    Thermidor,
    /// On 0.3 K below the target, off 0.3 K above it.
    Hysteresis,
    /// Versatile Thermostat's: 0.6 of the power for each kelvin indoors, 0.01 for each outdoors.
    Tpi,
    /// On 1 K below the target, off 1 K above it.
    Qarnot,
}

/// One run. The default is the plain room at a constant target, with exact sensors.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RoomTrial {
    pub rule: ControlRule,
    /// Whether the target is 17 °C from 22:00 to 07:00.
    pub night_setback: bool,
    /// Whether the same loss and capacity are split between air and walls.
    pub massive: bool,
    /// The steps in which the room's sensor reads, or 0 if it reads exactly.
    pub sensor_step_k: f64,
    pub without_outdoor_sensor: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct TrialFigures {
    pub kwh: f64,
    /// K·h below the target.
    pub under_kh: f64,
    /// The share of the time within ±0.5 K, of that in which a perfect control is at the target: the computer is strong
    /// enough, and sun and summer don't overheat the room. It is meant for a constant target.
    pub within_share: f64,
    /// Days on which the room would be 0.3 K too cold at 07:00 without heating ahead.
    pub mornings: u32,
    /// The `mornings` on which the sensor reached the target between 06:50 and 07:10, and not earlier.
    pub mornings_on_time: u32,
    /// The `mornings` on which the room was within 0.2 K of the target at 07:00.
    pub mornings_warm: u32,
    /// Heat loss, W/K, and heat capacity, kJ/K, as learned after 48 hours.
    pub learned: Option<(f64, f64)>,
}

impl TrialFigures {
    pub fn on_time_share(&self) -> f64 {
        f64::from(self.mornings_on_time) / f64::from(self.mornings.max(1))
    }
}

#[derive(Debug, Clone, Copy)]
enum TrialRoom {
    Plain(Room),
    Massive(MassiveRoom),
}

impl TrialRoom {
    fn air_c(&self) -> f64 {
        match self {
            Self::Plain(room) => room.temperature_c,
            Self::Massive(room) => room.air_c(),
        }
    }

    fn after(self, heat_w: f64, outdoor_c: f64) -> Self {
        self.after_s(heat_w, outdoor_c, STEP_S)
    }

    fn after_s(mut self, heat_w: f64, outdoor_c: f64, seconds: f64) -> Self {
        match &mut self {
            Self::Plain(room) => room.step(heat_w, outdoor_c, seconds),
            Self::Massive(room) => room.step(heat_w, outdoor_c, seconds),
        }
        self
    }

    /// Returns the room after a step with the heat that brings it nearest to the target.
    fn perfectly_after(self, free_w: f64, outdoor_c: f64, target_c: f64) -> Self {
        let least_c = self.after(free_w, outdoor_c).air_c();
        let most_c = self.after(free_w + POWER_W, outdoor_c).air_c();
        self.after(free_w + POWER_W * ((target_c - least_c) / (most_c - least_c)).clamp(0.0, 1.0), outdoor_c)
    }
}

impl RoomTrial {
    /// `weather` has the outdoor temperature, °C, and the sun, W/m², for each hour from a midnight on.
    pub fn run(&self, weather: &[(f64, f64)]) -> TrialFigures {
        let comfort =
            ComfortSpec { target_c: TARGET_C, schedule: Vec::from_iter(self.night_setback.then_some(NIGHT)) };
        let mut regulator = Regulator::new(&radiator(comfort.clone()), Memory::default());
        let mut room = self.room();
        let mut perfect = self.room();
        let mut figures = TrialFigures::default();
        let mut heat_w = 0.0;
        let mut possible = 0_u32;
        let mut within = 0_u32;
        let mut morning = TrialMorning::default();

        for minute in (0..weather.len() * 60).step_by(STEP_MINUTES.into()) {
            let (outdoor_c, sun_w_per_m2) = weather[minute / 60];
            let minute_of_day = (minute % 1440) as u16;
            let target_c = comfort.target_at(minute_of_day);
            let read_c = self.read(room.air_c());

            // The rule decides the heat of this step.
            let switched = |band_k: f64| match target_c - read_c {
                missing_k if missing_k >= band_k => POWER_W,
                missing_k if missing_k < -band_k => 0.0,
                _ => heat_w,
            };
            heat_w = match self.rule {
                ControlRule::Hysteresis => switched(0.3),
                ControlRule::Qarnot => switched(1.0),
                ControlRule::Tpi => {
                    POWER_W * (0.6 * (target_c - read_c) + 0.01 * (target_c - outdoor_c)).clamp(0.0, 1.0)
                }
                ControlRule::Thermidor => {
                    let outdoor_c = (!self.without_outdoor_sensor).then_some(outdoor_c);
                    let known = Inputs {
                        temperature_c: Some(read_c),
                        outdoor_c,
                        computer_w: heat_w,
                        ..without_readings(minute, STEP_S, POWER_W)
                    };
                    regulator.step(&known).computer_w
                }
            };

            if minute == 48 * 60 {
                figures.learned = regulator.learned();
            }
            morning.observe(minute_of_day, read_c, [room.air_c(), perfect.air_c()], &mut figures);

            let free_w = GAINS_W + SUN_M2 * sun_w_per_m2;
            room = room.after(free_w + heat_w, outdoor_c);
            perfect = perfect.perfectly_after(free_w, outdoor_c, target_c);

            figures.kwh += heat_w * STEP_S / 3.6e6;
            figures.under_kh += (target_c - room.air_c()).max(0.0) * STEP_S / 3600.0;
            if (perfect.air_c() - target_c).abs() < 0.01 {
                possible += 1;
                within += u32::from((room.air_c() - target_c).abs() <= 0.5);
            }
        }
        TrialFigures { within_share: f64::from(within) / f64::from(possible.max(1)), ..figures }
    }

    fn room(&self) -> TrialRoom {
        if self.massive {
            TrialRoom::Massive(MassiveRoom::new(TARGET_C, (2e5, 8.0), (2.2e6, 10.0), 200.0))
        } else {
            TrialRoom::Plain(Room { temperature_c: TARGET_C, loss_w_per_k: 18.0, capacity_j_per_k: 2.4e6 })
        }
    }

    fn read(&self, air_c: f64) -> f64 {
        if self.sensor_step_k > 0.0 {
            (air_c / self.sensor_step_k).round() * self.sensor_step_k
        } else {
            air_c
        }
    }
}

#[derive(Debug, Default)]
struct TrialMorning {
    was_cold: bool,
    counts: bool,
    reached_minute: Option<u16>,
}

impl TrialMorning {
    fn observe(
        &mut self,
        minute: u16,
        read_c: f64,
        [air_c, unprepared_c]: [f64; 2],
        figures: &mut TrialFigures,
    ) {
        if minute == 0 {
            *self = Self::default();
        }

        if read_c < TARGET_C - 1e-9 {
            self.was_cold = true;
        } else if self.was_cold {
            self.reached_minute.get_or_insert(minute);
        }

        if minute == MORNING_MINUTE && unprepared_c < TARGET_C - 0.3 {
            self.counts = true;
            figures.mornings += 1;
            figures.mornings_warm += u32::from((air_c - TARGET_C).abs() <= 0.2);
        }
        if minute == MORNING_MINUTE + 10 && self.counts {
            // The target was reached at some time in the step before that was seen.
            figures.mornings_on_time +=
                u32::from(self.reached_minute.is_some_and(|at| at > MORNING_MINUTE - 10));
        }
    }
}

/// The computer in the room.
fn radiator(comfort: ComfortSpec) -> RadiatorSpec {
    RadiatorSpec {
        heats: Heats::Room,
        power_w: POWER_W,
        sensor: None,
        comfort: Some(comfort),
        heating: Default::default(),
    }
}
