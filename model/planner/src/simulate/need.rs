//! The heat that a room needs, whatever its radiator can give.

use super::scenario::Scenario;
use super::space::HeatedSpace;
use super::totals::RadiatorTotals;
use super::weather::{WeatherYear, YEAR_HOURS};
use serde::Serialize;
use thermidor_model::spec::{RadiatorSpec, RoomSpec, WEEK_MINUTES};
use thermidor_regulator::simulation::Room;

/// The target of a room that declares none.
const DEFAULT_TARGET_C: f64 = 20.0;

/// The simulated year begins on a Friday.
pub(super) const FIRST_WEEKDAY: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
/// The heat that a room needs, and how much of it its radiator can give.
pub struct HeatNeed {
    /// The heat that holds the room at its targets.
    pub kwh: f64,
    /// The mean power on the day that needs the most heat.
    pub coldest_day_w: f64,
    /// The most power that computer and element may give.
    pub has_w: f64,
    /// The share of `kwh` that the computer has given on the days that needed it.
    pub computer_share: f64,
    /// Whether the room is assumed, because home.yaml does not describe it.
    pub room_is_assumed: bool,
}

/// What a heater without a limit gives in each hour of the year.
fn hourly_wh(room: RoomSpec, spec: &RadiatorSpec, weather: &WeatherYear) -> Vec<f64> {
    let target_c = |hour: usize| {
        let minute = ((FIRST_WEEKDAY * 24 + hour) * 60 + 30) % usize::from(WEEK_MINUTES);
        spec.comfort.as_ref().map_or(DEFAULT_TARGET_C, |comfort| comfort.target_at(minute as u16))
    };
    let air = Room {
        temperature_c: target_c(0),
        loss_w_per_k: room.loss_w_per_k,
        capacity_j_per_k: room.capacity_kj_per_k * 1e3,
    };
    let mut space = HeatedSpace::Air(air, room);

    let hour_wh = |hour: usize| {
        let (outdoor_c, sun) = weather.at(hour, 0.5);
        let after = |heat_w: f64| {
            let mut space = space;
            space.step(heat_w, heat_w > 0.0, outdoor_c, sun, 3600.0);
            space
        };

        let unheated_c = after(0.0).temperature_c();
        let missing_k = target_c(hour) - unheated_c;
        let heat_w =
            if missing_k > 0.0 { missing_k / (after(1.0).temperature_c() - unheated_c) } else { 0.0 };
        space = after(heat_w);
        heat_w
    };

    (0..YEAR_HOURS).map(hour_wh).collect()
}

/// If last year's kWh of a room are known, finds by bisection the loss with which it needs those in this weather.
pub(super) fn fitted(room: RoomSpec, spec: &RadiatorSpec, weather: &WeatherYear) -> RoomSpec {
    let Some(year_kwh) = room.year_kwh else { return room };
    let mut low = room.loss_w_per_k / 20.0;
    let mut high = room.loss_w_per_k * 20.0;
    for _ in 0..12 {
        let loss_w_per_k = (low * high).sqrt();
        let wh: f64 = hourly_wh(RoomSpec { loss_w_per_k, ..room }, spec, weather).iter().sum();
        if wh < 1e3 * year_kwh {
            low = loss_w_per_k;
        } else {
            high = loss_w_per_k;
        }
    }
    RoomSpec { loss_w_per_k: (low * high).sqrt(), ..room }
}

impl HeatNeed {
    /// Compares a room's need with `given`, the heat that its radiator has given.
    pub(super) fn of(
        (room, spec): (RoomSpec, &RadiatorSpec),
        scenario: &Scenario<'_>,
        given: &RadiatorTotals,
    ) -> Self {
        let days_wh: Vec<f64> = hourly_wh(room, spec, scenario.weather)[scenario.hours()]
            .chunks(24)
            .map(|day| day.iter().sum())
            .collect();
        let computer_days_wh = given
            .hours
            .chunks(24)
            .map(|day| day.iter().map(|it| it.given_w.total() - it.given_w.element).sum::<f64>());
        let useful_wh: f64 =
            computer_days_wh.zip(&days_wh).map(|(given_wh, needed_wh)| given_wh.min(*needed_wh)).sum();

        let heating = &spec.heating;
        let needed_wh = days_wh.iter().sum::<f64>();
        let computer_w = spec.power_w.min(heating.limit_w.unwrap_or(f64::MAX));
        let both_w = computer_w + heating.element.as_ref().map_or(0.0, |element| element.power_w);
        let fits = scenario.spec.heating.energy.limit.as_ref().is_none_or(|limit| both_w <= limit.limit_w);

        Self {
            kwh: needed_wh / 1e3,
            coldest_day_w: days_wh.iter().fold(0.0, |most, wh| (wh / 24.0).max(most)),
            has_w: if fits { both_w } else { computer_w }.min(heating.socket_w.unwrap_or(f64::MAX)),
            computer_share: useful_wh / needed_wh.max(1.0),
            room_is_assumed: super::space::is_assumed(spec),
        }
    }
}
