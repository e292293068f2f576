//! What heat was good for and what it cost. `thermidor energy` and the simulation count with these words:
//!
//! - *given*: all power that a radiator takes, for all of it becomes heat.
//! - *wanted*: the computer's heat up to the demand, that of services first and that of plain load last; and all heat
//!   of an element while there is a demand, because it meets a small one in pulses.
//! - *wasted*: the rest. Heat without a known demand is neither wanted nor wasted.
//! - *cost*: bought power at the price of the moment, one's own at what it would have earned.
//! - *would have cost*: the wanted heat from an electric heater with the same power, and the same computing elsewhere
//!   with bought power. Nobody would have computed plain load.

use crate::heat::ByClass;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

const WATT_SECONDS_PER_KWH: f64 = 3_600_000.0;

/// A span of time in which nothing changes on a radiator. A value of `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct EnergySample {
    pub seconds: f64,
    /// The power that the radiator takes, in watts.
    pub given: ByClass,
    /// All the heat that is wanted; negative if it is too warm.
    pub demand_w: Option<f64>,
    /// The price of a bought kWh.
    pub price: Option<f64>,
    /// The radiator's share of the power that the house would send to the grid without filler and elements. While
    /// there is any, the services run on one's own power too.
    pub surplus_w: f64,
    /// What a kWh of one's own would earn.
    pub feed_in: f64,
    /// The emissions of bought power.
    pub co2_g_per_kwh: Option<f64>,
}

/// Sums of energy and money.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EnergyTally {
    pub given_kwh: f64,
    pub wanted_kwh: f64,
    pub wasted_kwh: f64,
    /// The energy that was given while no price was known. It is in none of the costs.
    pub unpriced_kwh: f64,
    pub cost: f64,
    /// What the wanted heat would have cost from an electric heater.
    pub heater_cost: f64,
    /// What the same computing would have cost elsewhere.
    pub elsewhere_cost: f64,
    pub co2_kg: f64,
}

impl EnergyTally {
    pub fn would_have_cost(&self) -> f64 {
        self.heater_cost + self.elsewhere_cost
    }

    /// Returns a part of this tally. `part` is between 0 and 1.
    pub fn share(&self, part: f64) -> Self {
        let mut share = Self::default();
        share.add_scaled(self, part);
        share
    }

    fn add_scaled(&mut self, other: &Self, factor: f64) {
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
        self.add_scaled(&other, 1.0);
    }
}

/// What the tasks of jobs have used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Computing {
    pub wh: f64,
    /// Processor time.
    pub core_s: f64,
}

impl AddAssign for Computing {
    fn add_assign(&mut self, other: Self) {
        self.wh += valid_amount(other.wh);
        self.core_s += valid_amount(other.core_s);
    }
}

/// The sums for each class of [`ByClass`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClassTallies {
    pub services: EnergyTally,
    pub useful_work: EnergyTally,
    pub plain_load: EnergyTally,
    pub element: EnergyTally,
}

impl ClassTallies {
    pub fn total(&self) -> EnergyTally {
        let mut total = self.computing();
        total += self.plain_load;
        total += self.element;
        total
    }

    /// Returns the sum of the work that has a result.
    pub fn computing(&self) -> EnergyTally {
        let mut computing = self.services;
        computing += self.useful_work;
        computing
    }
}

impl AddAssign for ClassTallies {
    fn add_assign(&mut self, other: Self) {
        self.services += other.services;
        self.useful_work += other.useful_work;
        self.plain_load += other.plain_load;
        self.element += other.element;
    }
}

/// Returns a measured amount, or 0 if it is negative or not finite.
pub(crate) fn valid_amount(measured: f64) -> f64 {
    if measured.is_finite() && measured > 0.0 { measured } else { 0.0 }
}

/// Takes up to `most` from `remaining`, and returns how much it has taken.
fn take(remaining: &mut f64, most: f64) -> f64 {
    let taken = remaining.min(most);
    *remaining -= taken;
    taken
}

impl EnergySample {
    /// Splits the sample by class. A value that is not a finite number counts as unknown, so that one wrong reading
    /// spoils no sum.
    pub fn tallies(&self) -> ClassTallies {
        let services = valid_amount(self.given.services);
        let useful_work = valid_amount(self.given.useful_work);
        let plain_load = valid_amount(self.given.plain_load);
        let element = valid_amount(self.given.element);

        // The computer's classes meet the demand in the order in which they are tallied below.
        let demand_w = self.demand_w.filter(|w| w.is_finite()).map(valid_amount);
        let mut unmet_w = demand_w;
        let mut wanted = |given_w: f64| unmet_w.as_mut().map(|remaining| take(remaining, given_w));
        let wanted_element_w = demand_w.map(|w| if w > 0.0 { element } else { 0.0 });

        let mut surplus_w = valid_amount(self.surplus_w);
        let own_services_w = if surplus_w > 0.0 { services } else { 0.0 };
        let mut own = |given_w: f64| take(&mut surplus_w, given_w);

        ClassTallies {
            services: self.tally(services, wanted(services), own_services_w, services),
            useful_work: self.tally(useful_work, wanted(useful_work), own(useful_work), useful_work),
            plain_load: self.tally(plain_load, wanted(plain_load), own(plain_load), 0.0),
            element: self.tally(element, wanted_element_w, own(element), 0.0),
        }
    }

    fn tally(&self, given_w: f64, wanted_w: Option<f64>, own_w: f64, computing_w: f64) -> EnergyTally {
        if given_w == 0.0 {
            return EnergyTally::default();
        }

        let kwh = |w: f64| w * valid_amount(self.seconds) / WATT_SECONDS_PER_KWH;
        let bought_kwh = kwh(given_w - own_w);
        let mut tally = EnergyTally {
            given_kwh: kwh(given_w),
            wanted_kwh: wanted_w.map_or(0.0, kwh),
            wasted_kwh: wanted_w.map_or(0.0, |wanted_w| kwh(given_w - wanted_w)),
            co2_kg: bought_kwh * self.co2_g_per_kwh.map_or(0.0, valid_amount) / 1000.0,
            ..EnergyTally::default()
        };

        match self.price.filter(|price| price.is_finite()) {
            Some(price) => {
                tally.cost = bought_kwh * price + kwh(own_w) * self.feed_in;
                tally.heater_cost = tally.cost * wanted_w.unwrap_or(0.0) / given_w;
                tally.elsewhere_cost = kwh(computing_w) * price;
            }
            None => tally.unpriced_kwh = tally.given_kwh,
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a sample that lasts 1000 hours, so that each watt is a kWh.
    fn sample(watts: [f64; 4], demand_w: Option<f64>) -> EnergySample {
        let [services, useful_work, plain_load, element] = watts;
        EnergySample {
            seconds: WATT_SECONDS_PER_KWH,
            given: ByClass { services, useful_work, plain_load, element },
            demand_w,
            price: Some(0.25),
            surplus_w: 0.0,
            feed_in: 0.125,
            co2_g_per_kwh: Some(50.0),
        }
    }

    #[test]
    fn heat_is_wanted_up_to_the_demand_and_without_one_it_is_not_judged() {
        let judged = |watts, demand_w| {
            let total = sample(watts, demand_w).tallies().total();
            [total.given_kwh, total.wanted_kwh, total.wasted_kwh]
        };
        assert_eq!(judged([40.0, 60.0, 20.0, 0.0], Some(500.0)), [120.0, 120.0, 0.0]);
        assert_eq!(judged([40.0, 60.0, 20.0, 0.0], Some(70.0)), [120.0, 70.0, 50.0]);
        assert_eq!(judged([40.0, 0.0, 0.0, 1000.0], Some(300.0)), [1040.0, 1040.0, 0.0]);
        assert_eq!(judged([40.0, 0.0, 0.0, 1000.0], Some(-30.0)), [1040.0, 0.0, 1040.0]);
        assert_eq!(judged([40.0, 60.0, 0.0, 1000.0], None), [1100.0, 0.0, 0.0]);

        let classes = sample([40.0, 60.0, 20.0, 0.0], Some(70.0)).tallies();
        let wanted = [classes.services, classes.useful_work, classes.plain_load].map(|t| t.wanted_kwh);
        assert_eq!(wanted, [40.0, 30.0, 0.0]);
    }

    #[test]
    fn only_computing_whose_heat_is_wanted_saves_money() {
        let costs = |watts, demand_w| {
            let total = sample(watts, Some(demand_w)).tallies().total();
            (total.cost, total.would_have_cost())
        };
        assert_eq!(costs([40.0, 60.0, 0.0, 0.0], 100.0), (25.0, 50.0));
        assert_eq!(costs([40.0, 60.0, 0.0, 0.0], 0.0), (25.0, 25.0));
        assert_eq!(costs([0.0, 0.0, 60.0, 40.0], 100.0), (25.0, 25.0));
        assert_eq!(costs([0.0, 0.0, 100.0, 0.0], 0.0), (25.0, 0.0));
    }

    #[test]
    fn own_power_costs_what_it_would_earn_and_has_no_co2() {
        let sunny = EnergySample { surplus_w: 100.0, ..sample([40.0, 60.0, 0.0, 1000.0], Some(2000.0)) };
        let total = sunny.tallies().total();
        assert_eq!((total.cost, total.co2_kg), (140.0 * 0.125 + 960.0 * 0.25, 48.0));
        assert_eq!((total.heater_cost, total.elsewhere_cost), (total.cost, 25.0));
    }

    #[test]
    fn wrong_readings_count_as_unknown() {
        let wrong = EnergySample {
            price: Some(f64::NAN),
            surplus_w: f64::INFINITY,
            ..sample([40.0, f64::NAN, -5.0, f64::INFINITY], Some(f64::NAN))
        };
        let only_given =
            EnergyTally { given_kwh: 40.0, unpriced_kwh: 40.0, co2_kg: 2.0, ..Default::default() };
        assert_eq!(wrong.tallies().total(), only_given);
        assert_eq!(EnergySample { seconds: -1.0, ..wrong }.tallies(), ClassTallies::default());
    }
}
