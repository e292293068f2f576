//! A simulation under way: weather, radiators and leader, step by step.

use super::error::SimulationError;
use super::leader::SimulatedLeader;
use super::need::{FIRST_WEEKDAY, HeatNeed};
use super::radiator::{SharedStep, SimulatedRadiator};
use super::scenario::{DATA_CENTRE_FACTOR, Heating, Scenario};
use super::space::daily_draw;
use super::totals::{HomeTotals, ServiceTotals};
use super::weather::YEAR_HOURS;
use crate::placement::Now;
use std::cmp::Reverse;
use thermidor_model::NodeId;
use thermidor_model::heat::Prices;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::{HeatClass, Heats};

const STEP_MINUTES: usize = 5;
const STEP_HOURS: f64 = STEP_MINUTES as f64 / 60.0;

/// Water is drawn, and the radiators report, at this interval.
const QUARTER_MINUTES: usize = 15;

/// The regulators learn and the services find their places in these hours before the first that counts.
const WARM_UP_HOURS: usize = 7 * 24;

/// 1 January 2026, in a time zone whose clocks never change.
const START_MS: UnixMs = 1_767_225_600_000;

/// Where a service runs, and what has been counted for it.
struct ServiceTally {
    active: Option<NodeId>,
    totals: ServiceTotals,
    /// The quarters of an hour that the service has run on each radiator.
    quarters: Vec<u32>,
}

pub(super) struct SimulationRun<'a> {
    pub leader: SimulatedLeader,
    /// The radiators, in the order of their names.
    pub radiators: Vec<SimulatedRadiator>,
    /// Indexes into `radiators`. The last radiator to lose its element comes first.
    by_priority: Vec<usize>,
    scenario: Scenario<'a>,
    heating: Heating,
    prices: Prices,
    /// Minutes since the start of the year before the simulated one.
    minute: usize,
    counted_from_minute: usize,
    services: Vec<ServiceTally>,
    moves_today: u64,
    totals: HomeTotals,
}

impl<'a> SimulationRun<'a> {
    /// Founds the home, and runs it through the warm-up.
    pub fn new(scenario: Scenario<'a>, heating: Heating) -> Result<Self, SimulationError> {
        let home = scenario.home(heating);
        if home.radiators.is_empty() {
            return Err(SimulationError::NoRadiator);
        }

        let radiator = |(name, declared)| SimulatedRadiator::new(&home, name, declared, scenario.weather);
        let radiators: Vec<_> = scenario.spec.radiators.iter().map(radiator).collect();
        let tally = |_| ServiceTally {
            active: None,
            totals: ServiceTotals::default(),
            quarters: vec![0; radiators.len()],
        };
        let services = home.services.keys().map(tally).collect();
        let counted_from_minute = (YEAR_HOURS + scenario.hours().start) * 60;

        let shed =
            |name| home.heating.energy.limit.iter().flat_map(|it| &it.shed).position(|listed| listed == name);
        let mut by_priority: Vec<_> =
            home.radiators.keys().map(|name| Reverse(shed(name))).zip(0..).collect();
        by_priority.sort_unstable();

        let mut run = Self {
            by_priority: by_priority.into_iter().map(|(_, index)| index).collect(),
            leader: SimulatedLeader::new(home, START_MS)?,
            radiators,
            scenario,
            heating,
            prices: scenario.prices(),
            minute: counted_from_minute - WARM_UP_HOURS * 60,
            counted_from_minute,
            services,
            moves_today: 0,
            totals: HomeTotals::default(),
        };
        run.advance(WARM_UP_HOURS)?;
        Ok(run)
    }

    pub fn now(&self) -> Now {
        // The year before has one day more than 52 weeks.
        let weekday = ((self.minute / 1440 + FIRST_WEEKDAY - 1) % 7) as u16;
        Now {
            unix_ms: START_MS + self.minute as u64 * 60_000,
            minute_of_day: (self.minute % 1440) as u16,
            weekday,
        }
    }

    fn is_counted(&self) -> bool {
        self.minute >= self.counted_from_minute
    }

    pub fn advance(&mut self, hours: usize) -> Result<(), SimulationError> {
        (0..hours * 60 / QUARTER_MINUTES).try_for_each(|_| self.quarter())
    }

    pub fn quarter(&mut self) -> Result<(), SimulationError> {
        self.draw();
        self.heat();
        self.place()?;
        for _ in 1..QUARTER_MINUTES / STEP_MINUTES {
            self.heat();
        }
        Ok(())
    }

    fn draw(&mut self) {
        let size = |radiator: &SimulatedRadiator| match radiator.spec.heats {
            Heats::Water { tank_l } => tank_l,
            Heats::Room => 0.0,
        };
        let share = match self.scenario.draws {
            Some(draws) => {
                let litres = draws.litres(self.minute % (YEAR_HOURS * 60) / QUARTER_MINUTES);
                litres / self.radiators.iter().map(size).sum::<f64>().max(1.0)
            }
            None => daily_draw(self.now().minute_of_day),
        };

        let is_counted = self.is_counted();
        for radiator in self.radiators.iter_mut().filter(|radiator| radiator.totals.is_tank) {
            radiator.draw(share * size(radiator), is_counted);
        }
    }

    /// One step of all regulators, rooms and tanks.
    fn heat(&mut self) {
        let now = self.now();
        let is_counted = self.is_counted();
        let assumed = self.scenario.assumptions;
        let (outdoor_c, sun_w_per_m2) =
            self.scenario.weather.at(self.minute / 60, (self.minute % 60) as f64 / 60.0);
        let follows_prices = self.heating == Heating::AsDeclared;
        let prices = if follows_prices { &self.prices } else { &Prices::Unknown };
        let step = SharedStep { now, seconds: STEP_HOURS * 3600.0, outdoor_c, sun_w_per_m2, prices };
        let spare_w = assumed.spare_w(sun_w_per_m2);
        let taken_w: f64 = self.radiators.iter().map(|radiator| radiator.given_w.total()).sum();
        let export_w = (follows_prices && assumed.roof_kw > 0.0).then_some(spare_w - taken_w);

        self.minute += STEP_MINUTES;
        let ends_an_hour = self.minute.is_multiple_of(60);

        // The elements share what the computers leave of the house's limit, in the order of their priority.
        let limit_w =
            self.scenario.spec.heating.energy.limit.as_ref().map_or(f64::INFINITY, |limit| limit.limit_w);
        let computers_w: f64 = self.radiators.iter().map(|it| it.given_w.total() - it.given_w.element).sum();
        let free_w = limit_w - computers_w;
        let mut remaining_w = free_w;
        let mut power_w = 0.0;
        for &index in &self.by_priority {
            let radiator = &mut self.radiators[index];
            let element_w = radiator.spec.heating.element.as_ref().map_or(0.0, |element| element.power_w);
            radiator.step(&step, export_w, element_w > remaining_w);
            if radiator.decision.element_on || (radiator.decision.element_waits && element_w <= free_w) {
                remaining_w -= element_w;
            }
            power_w += radiator.given_w.total();
            if is_counted {
                radiator.count(&step, ends_an_hour);
            }
        }

        if is_counted {
            let kwh = power_w * STEP_HOURS / 1000.0;
            let own_kwh = kwh.min(spare_w.max(0.0) * STEP_HOURS / 1000.0);
            let price = self.prices.at(now.unix_ms, now.minute_of_day).unwrap_or(assumed.price_eur_per_kwh);
            self.totals.own_kwh += own_kwh;
            self.totals.cost_eur +=
                (kwh - own_kwh) * price + own_kwh * self.scenario.spec.heating.energy.feed_in;
            if ends_an_hour {
                self.totals.outdoor_c.push(outdoor_c);
            }
        }
    }

    /// Runs one round of placement: the radiators report, the leader decides, and the radiators follow.
    fn place(&mut self) -> Result<(), SimulationError> {
        let now = self.now();
        let is_counted = self.is_counted();
        let assumed = self.scenario.assumptions;
        for (radiator, report) in self.radiators.iter().zip(self.leader.observed.reports.values_mut()) {
            radiator.report(report, self.scenario.spec, assumed.service_w);
        }

        if self.leader.decide(now)? {
            for (node, radiator) in (1..).zip(&mut self.radiators) {
                radiator.follow(&self.leader.state, node, assumed.service_w);
            }
        }

        if usize::from(now.minute_of_day) < QUARTER_MINUTES {
            self.moves_today = 0;
        }
        for (tally, service) in self.services.iter_mut().zip(self.leader.state.services.values()) {
            let before = std::mem::replace(&mut tally.active, service.active);
            if !is_counted {
                continue;
            }
            match service.active {
                None => tally.totals.downtime_s += QUARTER_MINUTES as f64 * 60.0,
                Some(node) => {
                    tally.quarters[node as usize - 1] += 1;
                    if before != Some(node) {
                        tally.totals.moves += 1;
                        tally.totals.downtime_s += assumed.move_s;
                        self.moves_today += 1;
                    }
                }
            }
        }
        self.totals.most_moves_in_a_day = self.totals.most_moves_in_a_day.max(self.moves_today);
        Ok(())
    }

    pub fn finish(self) -> HomeTotals {
        let spec = self.scenario.spec;
        let assumed = self.scenario.assumptions;
        let mut totals = self.totals;

        for ((name, declared), SimulatedRadiator { totals: mut own, room, .. }) in
            spec.radiators.iter().zip(self.radiators)
        {
            let has_need = self.heating != Heating::ElectricHeaters && !own.is_tank;
            own.need = has_need.then(|| HeatNeed::of((room, declared), &self.scenario, &own));
            if self.heating == Heating::ElectricHeaters {
                own.heat.kwh.element = std::mem::take(&mut own.heat.kwh.plain_load);
            }
            totals.heat.add(&own.heat);
            totals.radiators.insert(name.clone(), own);
        }

        for (name, ServiceTally { totals: own, quarters, .. }) in spec.services.keys().zip(self.services) {
            totals.moves += own.moves;
            totals.downtime_s = totals.downtime_s.max(own.downtime_s);
            let places = spec.radiators.keys().zip(quarters).filter(|(_, quarters)| *quarters > 0);
            let hours = places.map(|(name, quarters)| (name.clone(), f64::from(quarters) / 4.0)).collect();
            totals.services.insert(name.clone(), ServiceTotals { hours, ..own });
        }

        totals.useful_share = totals.heat.useful_share();
        let mut bought_kwh = totals.heat.kwh.total() - totals.own_kwh;
        let steady_count = spec.services.values().filter(|service| service.heat == HeatClass::Steady).count();
        if self.heating == Heating::ElectricHeaters && steady_count > 0 {
            let hours = totals.outdoor_c.len() as f64;
            bought_kwh += DATA_CENTRE_FACTOR * assumed.service_w * steady_count as f64 * hours / 1000.0;
            totals.cost_eur += assumed.server_eur_per_month * 12.0 * hours / YEAR_HOURS as f64;
        }
        totals.co2_kg = bought_kwh * assumed.co2_g_per_kwh / 1000.0;
        totals
    }
}
