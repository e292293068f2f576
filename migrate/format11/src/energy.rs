//! What heat was good for and what it cost. `thermidor energy` and the simulation count with these words:
//!
//! - *given*: all power that a radiator takes, for all of it becomes heat.
//! - *wanted*: the computer's heat up to the demand, that of services first and that of plain load last; and all heat of
//!   an element while there is a demand, because it meets a small one in pulses.
//! - *wasted*: the rest. Heat without a known demand is neither wanted nor wasted.
//! - *cost*: bought power at the price of the moment, one's own at what it would have earned.
//! - *would have cost*: the wanted heat from an electric heater with the same power, and the same computing elsewhere
//!   with bought power. Nobody would have computed plain load.

use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// Sums of energy and money.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EnergyTally {
    pub given_kwh: f64,
    pub wanted_kwh: f64,
    pub wasted_kwh: f64,
    /// Given while no price was known. It is in none of the costs.
    pub unpriced_kwh: f64,
    pub cost: f64,
    /// Of the wanted heat from an electric heater.
    pub heater_cost: f64,
    /// Of the same computing elsewhere.
    pub elsewhere_cost: f64,
    pub co2_kg: f64,
}

impl EnergyTally {
    fn add_times(&mut self, other: &Self, factor: f64) {
        self.given_kwh += factor * other.given_kwh;
        self.wanted_kwh += factor * other.wanted_kwh;
        self.wasted_kwh += factor * other.wasted_kwh;
        self.unpriced_kwh += factor * other.unpriced_kwh;
        self.cost += factor * other.cost;
        self.heater_cost += factor * other.heater_cost;
        self.elsewhere_cost += factor * other.elsewhere_cost;
        self.co2_kg += factor * other.co2_kg;
    }
}

impl AddAssign for EnergyTally {
    fn add_assign(&mut self, other: Self) {
        self.add_times(&other, 1.0);
    }
}

/// What the tasks of jobs have used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Computing {
    pub wh: f64,
    pub core_s: f64,
}

impl AddAssign for Computing {
    fn add_assign(&mut self, other: Self) {
        self.wh += amount(other.wh);
        self.core_s += amount(other.core_s);
    }
}

/// The sums for each class of `ByClass`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClassTallies {
    pub services: EnergyTally,
    pub useful_work: EnergyTally,
    pub plain_load: EnergyTally,
    pub element: EnergyTally,
}

impl AddAssign for ClassTallies {
    fn add_assign(&mut self, other: Self) {
        self.services += other.services;
        self.useful_work += other.useful_work;
        self.plain_load += other.plain_load;
        self.element += other.element;
    }
}

/// A measured amount; 0 for what can't be one.
pub(crate) fn amount(measured: f64) -> f64 {
    if measured.is_finite() && measured > 0.0 { measured } else { 0.0 }
}
