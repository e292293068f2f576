//! The room or tank that a simulated radiator heats.

use thermidor_model::spec::{Heats, RadiatorSpec, RoomSpec, SensorSpec};
use thermidor_regulator::simulation::{Room, Tank};

/// A room that home.yaml does not describe: about 14 m² in a house from 2005.
const USUAL_ROOM: RoomSpec =
    RoomSpec { loss_w_per_k: 18.0, capacity_kj_per_k: 2400.0, sun_m2: 0.6, gains_w: 40.0, year_kwh: None };

/// The loss of a tank of 200 l. The loss of other tanks is in proportion to their surface.
const USUAL_TANK_W_PER_K: f64 = 2.0;

const AROUND_TANK_C: f64 = 15.0;
const COLD_WATER_C: f64 = 10.0;

/// The minutes of the day at which water is drawn, with the share of the tank.
const DAILY_DRAWS: [(u16, f64); 5] = [(420, 0.125), (450, 0.125), (750, 0.05), (1140, 0.1), (1290, 0.1)];

/// Above this temperature people shade a room that they do not heat, and air it while it is cooler outdoors.
const AIRED_ABOVE_C: f64 = 25.0;

/// An aired room loses this many times its usual heat.
const AIRED_LOSS_FACTOR: f64 = 4.0;

/// The initial temperature of a room or tank without a target.
const START_C: f64 = 15.0;

/// What is known or assumed about a radiator's room or tank.
pub(super) fn room_of(spec: &RadiatorSpec) -> RoomSpec {
    let bare = |loss_w_per_k, capacity_kj_per_k| RoomSpec {
        loss_w_per_k,
        capacity_kj_per_k,
        sun_m2: 0.0,
        gains_w: 0.0,
        year_kwh: None,
    };

    match (spec.heating.room, &spec.sensor, spec.heats) {
        (Some(room), ..) => room,
        (_, Some(SensorSpec::Simulated { loss_w_per_k, capacity_kj_per_k, .. }), _) => {
            bare(*loss_w_per_k, *capacity_kj_per_k)
        }
        (.., Heats::Water { tank_l }) => {
            bare(USUAL_TANK_W_PER_K * (tank_l / 200.0).powf(2.0 / 3.0), 4.186 * tank_l)
        }
        (.., Heats::Room) => USUAL_ROOM,
    }
}

pub(super) fn is_assumed(spec: &RadiatorSpec) -> bool {
    spec.heating.room.is_none() && !matches!(spec.sensor, Some(SensorSpec::Simulated { .. }))
}

/// The share of a tank that is drawn in the quarter of an hour that begins at this minute.
pub(super) fn daily_draw(minute_of_day: u16) -> f64 {
    DAILY_DRAWS.iter().find(|(minute, _)| *minute == minute_of_day).map_or(0.0, |(_, share)| *share)
}

#[derive(Debug, Clone, Copy)]
pub(super) enum HeatedSpace {
    Air(Room, RoomSpec),
    Water(Tank),
}

impl HeatedSpace {
    pub fn new(spec: &RadiatorSpec, room: RoomSpec) -> Self {
        let temperature_c = spec.comfort.as_ref().map_or(START_C, |comfort| comfort.target_at(0));
        let RoomSpec { loss_w_per_k, capacity_kj_per_k, .. } = room;
        match spec.heats {
            Heats::Water { tank_l } => Self::Water(Tank::new(tank_l, temperature_c, loss_w_per_k)),
            Heats::Room => Self::Air(
                Room { temperature_c, loss_w_per_k, capacity_j_per_k: capacity_kj_per_k * 1000.0 },
                room,
            ),
        }
    }

    /// The temperature that the radiator's sensor measures.
    pub fn temperature_c(&self) -> f64 {
        match self {
            Self::Air(room, _) => room.temperature_c,
            Self::Water(tank) => tank.mean_c(),
        }
    }

    pub fn step(&mut self, heat_w: f64, is_heated: bool, outdoor_c: f64, sun_w_per_m2: f64, seconds: f64) {
        match self {
            Self::Air(room, spec) => {
                let is_hot = !is_heated && room.temperature_c > AIRED_ABOVE_C;
                let is_aired = is_hot && outdoor_c < room.temperature_c;
                room.loss_w_per_k = spec.loss_w_per_k * if is_aired { AIRED_LOSS_FACTOR } else { 1.0 };
                let sun_w = if is_hot { 0.0 } else { spec.sun_m2 * sun_w_per_m2 };
                room.step(heat_w + spec.gains_w + sun_w, outdoor_c, seconds);
            }
            Self::Water(tank) => tank.step(heat_w, AROUND_TANK_C, seconds),
        }
    }

    /// Draws water; returns how many of the litres were colder than `least_c`.
    pub fn draw(&mut self, litres: f64, least_c: f64) -> f64 {
        let Self::Water(tank) = self else { return 0.0 };
        // The water gets colder while a bath runs.
        let parts = (litres / 10.0).ceil();
        let cold = (0..parts as usize).filter(|_| tank.draw(litres / parts, COLD_WATER_C) < least_c).count();
        if cold == 0 { 0.0 } else { litres * cold as f64 / parts }
    }
}
