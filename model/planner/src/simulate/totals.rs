//! The results of a simulation.

use super::need::HeatNeed;
use serde::Serialize;
use std::collections::BTreeMap;
use thermidor_model::heat::ByClass;
use thermidor_model::{RadiatorName, ServiceName};

/// Water below this temperature is too cold.
pub(super) const WARM_WATER_C: f64 = 40.0;

/// Sums of one radiator, or of all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct HeatTotals {
    pub kwh: ByClass,
    /// The heat that was wanted, as [`thermidor_model::energy`] judges it.
    pub wanted_kwh: f64,
    pub wasted_kwh: f64,
    /// The kelvin-hours that rooms were below their target.
    pub under_kh: f64,
    /// The kelvin-hours that rooms were above the highest target of their day.
    pub over_kh: f64,
    pub drawn_l: f64,
    /// The water that was drawn below 40 °C.
    pub too_cold_l: f64,
}

/// Adds a multiple of `more` to a sum.
pub(super) fn add_by_class(sum: &mut ByClass, more: &ByClass, times: f64) {
    sum.services += more.services * times;
    sum.useful_work += more.useful_work * times;
    sum.plain_load += more.plain_load * times;
    sum.element += more.element * times;
}

impl HeatTotals {
    pub(super) fn add(&mut self, other: &Self) {
        add_by_class(&mut self.kwh, &other.kwh, 1.0);
        self.wanted_kwh += other.wanted_kwh;
        self.wasted_kwh += other.wasted_kwh;
        self.under_kh += other.under_kh;
        self.over_kh += other.over_kh;
        self.drawn_l += other.drawn_l;
        self.too_cold_l += other.too_cold_l;
    }

    /// The share of the heat that is known to be wanted; 0 without any.
    pub(super) fn useful_share(&self) -> f64 {
        if self.wanted_kwh > 0.0 { self.wanted_kwh / self.kwh.total() } else { 0.0 }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RadiatorTotals {
    #[serde(flatten)]
    pub heat: HeatTotals,
    pub is_tank: bool,
    pub loss_w_per_k: f64,
    pub capacity_kj_per_k: f64,
    pub lowest_c: f64,
    pub highest_c: f64,
    /// The heat that the room needs. It is `None` for a tank, and with electric heaters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub need: Option<HeatNeed>,
    /// The values of each hour, for plots.
    #[serde(skip)]
    pub hours: Vec<RadiatorHour>,
}

/// A radiator's temperatures at the end of an hour, and its mean power in it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RadiatorHour {
    pub temperature_c: f64,
    pub target_c: Option<f64>,
    pub given_w: ByClass,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ServiceTotals {
    pub moves: u64,
    pub downtime_s: f64,
    /// How long the service ran on each radiator.
    pub hours: BTreeMap<RadiatorName, f64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct HomeTotals {
    #[serde(flatten)]
    pub heat: HeatTotals,
    pub useful_share: f64,
    /// The part of all kWh that came from the roof.
    pub own_kwh: f64,
    /// The cost of power, and of the rent of a server.
    pub cost_eur: f64,
    pub co2_kg: f64,
    /// The moves of all services together.
    pub moves: u64,
    pub most_moves_in_a_day: u64,
    /// The downtime of the service that had the most.
    pub downtime_s: f64,
    pub radiators: BTreeMap<RadiatorName, RadiatorTotals>,
    pub services: BTreeMap<ServiceName, ServiceTotals>,
    /// The outdoor temperature of each hour, for plots.
    #[serde(skip)]
    pub outdoor_c: Vec<f64>,
}
