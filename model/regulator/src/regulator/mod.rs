//! One radiator's thermostat: it checks the readings, finds the heat that is wanted (`demand`), and divides that
//! between computer and element within the limits (`supply`).

mod demand;
mod fallback;
mod supply;
mod unseen;

use super::balance::HeatBalance;
use super::cold_room::ColdRoom;
use super::controller::{Controller, LOSS_PER_W};
use super::element::{ElementCycle, LastSwitch};
use super::estimator::{LearnedRoom, RoomEstimator};
use super::glitch::Outdoors;
use super::hot_water::HotWater;
use super::last_trusted::LastTrusted;
use super::limits::{Overheating, element_w};
use super::open_window::OpenWindow;
use super::outlook::Outlook;
use super::plausibility::{Plausibility, SensorDoubts};
use super::preheating::{Preheating, RampLessons};
use super::reckoning::{DROP_RESERVE_K, Reckoning};
use super::store::HeatStore;
use super::targets::FROST_C;
use super::tariff::PriceComparison;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thermidor_model::heat::{Activity, Decision, Disbelief, Doubt, HeatFault, Inputs};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::{Heats, RadiatorSpec, SensorSpec};

/// How long a demand is kept unless it changes much.
const HOLD_S: f64 = 300.0;
/// For how long a reading of the kernel stands in for a bad one.
const STALE_S: f64 = 120.0;
/// Assumed heat capacity per heat loss, until it is learned: 2.4 MJ/K with 18 W/K.
const TIME_CONSTANT_S: f64 = 2.4e6 / 18.0;

/// The home is away once nobody was there for this long: telephones sleep, and people fetch bread.
const ABSENT_S: f64 = 900.0;

/// An element that is on for this share of the time has given so much that a room must not go on cooling.
const FULL_SHARE: f64 = 0.7;
/// A room that reads this far below its target is one that the element should warm.
const BELOW_K: f64 = 0.15;
/// Replaces [`BELOW_K`] where heat is held back by a guess, which may itself let the room cool.
const GUESSED_BELOW_K: f64 = 1.5;

/// What a regulator keeps over a restart. The learned room changes every quarter of an hour: store it now and then.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    pub room: Option<LearnedRoom>,
    pub balance: HeatBalance,
    pub ramps: RampLessons,
    pub sensor: SensorDoubts,
    pub last_trusted: LastTrusted,
    /// The room's last reading, if that seemed to be in °F.
    pub doubted_f: Option<f64>,
    /// Whether the last reading was as likely to be in °F as in °C.
    pub has_ambiguous_unit: bool,
    pub element: LastSwitch,
    /// The end of a tank's last disinfection.
    pub disinfected_ms: Option<UnixMs>,
}

impl Memory {
    pub fn disinfected_ms(&self) -> Option<UnixMs> {
        self.disinfected_ms
    }

    /// Whether this memory has news for `stored` that a power cut must not lose: a disinfection, a switch of the
    /// element, or a sensor that is condemned, lost or doubted.
    pub fn is_urgent(&self, stored: &Self) -> bool {
        self.disinfected_ms != stored.disinfected_ms
            || self.element != stored.element
            || self.sensor.condemn_beyond(&stored.sensor)
            || self.doubted_f.is_some() != stored.doubted_f.is_some()
            || self.has_ambiguous_unit != stored.has_ambiguous_unit
            || self.last_trusted.is_lost_after(&stored.last_trusted)
    }
}

/// One radiator's thermostat. Each call of [`Self::step`] turns its readings into a decision.
#[derive(Debug, Clone)]
pub struct Regulator {
    spec: Arc<RadiatorSpec>,
    /// Whether the radiator has an element or was seen to have filler. Without either it only reports its demand.
    makes_heat: bool,
    absent_s: f64,
    /// The computer's limit in this step.
    limit_w: f64,
    /// Whether the last step stored surplus.
    stored_surplus: bool,
    plausibility: Plausibility,
    outdoors: Outdoors,
    /// What the room should have done since its reading changed. `None` for a tank, and before the first reading.
    reckoning: Option<Reckoning>,
    /// The room's temperature if it is known, else the coldest that it can be since it was.
    unseen_c: Option<f64>,
    /// The known loss when the reading last changed. What is learned after that may come from a stuck sensor.
    frost_loss_w_per_k: Option<f64>,
    overheating: Overheating,
    controller: Controller,
    room: RoomEstimator,
    balance: HeatBalance,
    /// What was known when the sensor was last trusted. Only rooms use it.
    last_trusted: LastTrusted,
    /// Whether the last step asked for heat.
    wanted_heat: bool,
    doubt: Option<Doubt>,
    /// The last reading, if that seemed to be in °F.
    doubted_f: Option<f64>,
    has_ambiguous_unit: bool,
    tank: Option<HotWater>,
    window: OpenWindow,
    preheating: Preheating,
    prices: PriceComparison,
    outlook: Outlook,
    element: ElementCycle,
    /// Whether the house's limit had no room for the element in the last step.
    element_waits: bool,
    cold_room: ColdRoom,
}

/// The heat that is to be made, before any limit.
#[derive(Debug, Clone, Copy, Default)]
struct HeatOrder {
    heat_w: f64,
    /// The element may help up to this much heat in all.
    with_element_w: f64,
    activity: Activity,
    /// The temperature that the heat is to hold, or `None` if something else decides the heat.
    held_c: Option<f64>,
}

impl Regulator {
    pub fn new(spec: &RadiatorSpec, memory: Memory) -> Self {
        let full_w = (spec.power_w + element_w(spec)).max(1.0);
        let (loss_w_per_k, capacity_j_per_k) = match spec.heating.room {
            Some(room) => (room.loss_w_per_k, room.capacity_kj_per_k * 1e3),
            None => (full_w * LOSS_PER_W, full_w * LOSS_PER_W * TIME_CONSTANT_S),
        };
        let mut controller = Controller::new(full_w, HOLD_S);
        controller.set_loss(loss_w_per_k);

        let tank = match spec.heats {
            Heats::Room => None,
            Heats::Water { tank_l } => Some(HotWater::new(spec, tank_l, memory.disinfected_ms)),
        };
        let stale_s = spec.sensor.as_ref().and_then(SensorSpec::stale_s).map_or(STALE_S, |s| s as f64);
        let learned_room = if tank.is_none() { memory.room } else { None };

        Self {
            spec: Arc::new(spec.clone()),
            makes_heat: spec.heating.element.is_some(),
            absent_s: 0.0,
            limit_w: 0.0,
            stored_surplus: false,
            plausibility: Plausibility::new(tank.is_some(), stale_s, memory.sensor),
            outdoors: Outdoors::default(),
            reckoning: None,
            unseen_c: None,
            frost_loss_w_per_k: None,
            overheating: Overheating::default(),
            controller,
            room: RoomEstimator::new(loss_w_per_k, capacity_j_per_k, learned_room),
            balance: memory.balance,
            last_trusted: memory.last_trusted,
            wanted_heat: false,
            doubt: None,
            doubted_f: memory.doubted_f,
            has_ambiguous_unit: memory.has_ambiguous_unit,
            tank,
            window: OpenWindow::default(),
            preheating: Preheating::new(memory.ramps),
            prices: PriceComparison::default(),
            outlook: Outlook::default(),
            element: ElementCycle::after(memory.element),
            element_waits: false,
            cold_room: ColdRoom::default(),
        }
    }

    /// Goes on with the element's cycle after an edit that has left the element and the sensor alone.
    pub fn continue_cycle_of(&mut self, before: &Self) {
        let old = &before.spec;
        let new = &self.spec;
        if old.heating.element == new.heating.element && old.sensor == new.sensor && old.heats == new.heats {
            self.element = before.element.continued();
        }
    }

    pub fn memory(&self) -> Memory {
        Memory {
            room: self.room.learned(),
            balance: self.balance,
            ramps: self.preheating.lessons,
            sensor: self.plausibility.doubts(),
            last_trusted: self.last_trusted,
            doubted_f: self.doubted_f,
            has_ambiguous_unit: self.has_ambiguous_unit,
            element: self.element.last_switch(),
            disinfected_ms: self.tank.as_ref().and_then(|tank| tank.disinfection.last_ms()),
        }
    }

    /// A room's heat loss, in W/K, and heat capacity, in kJ/K, once both are learned.
    pub fn learned(&self) -> Option<(f64, f64)> {
        let room = self.room.learned()?;
        Some((room.loss_w_per_k?, room.capacity_kj_per_k))
    }

    /// Decides the heat for one step. A silent sensor is not among the faults: whoever reads it knows why, and reports
    /// that.
    pub fn step(&mut self, inputs: &Inputs<'_>) -> Decision {
        let inputs = &self.sanitize(inputs);
        self.makes_heat |= inputs.reachable_w > inputs.steady_w + 0.5;
        self.absent_s = if inputs.anybody_home == Some(false) { self.absent_s + inputs.seconds } else { 0.0 };

        let mut decision = Decision::default();
        decision.temperature_c = self.believe(inputs, &mut decision.faults);
        if let Some(reading_c) = decision.temperature_c {
            self.doubt = self.doubt_of(inputs, reading_c);
            self.doubted_f = (self.doubt == Some(Doubt::Fahrenheit)).then_some(reading_c);
            self.has_ambiguous_unit = self.doubt == Some(Doubt::AmbiguousUnit);
            decision.faults.extend(self.doubt.map(HeatFault::Doubted));
        }

        let may_be_hot = self.plausibility.may_be_hot() && !self.is_simulated();
        let allowance = self.overheating.check(&self.spec, inputs, may_be_hot);
        self.limit_w = allowance.computer_w;
        let order = self.order(inputs, &mut decision);

        // A full reserve holds heat back until the reading moves, as a test does.
        let is_tested = self.tests_sensor(&order) || self.reserve_k(decision.target_c) > DROP_RESERVE_K;
        self.supply(inputs, order, allowance, &mut decision);
        self.wanted_heat = decision.computer_w > 0.0 || decision.element_on;

        if self.tank.is_none() {
            self.judge_room(inputs, is_tested, &mut decision);
        }
        decision
    }

    /// Reports a room that cools or may freeze. What was reported stays so while the temperature is unknown.
    fn judge_room(&mut self, inputs: &Inputs<'_>, is_tested: bool, decision: &mut Decision) {
        let has_element = self.spec.heating.element.is_some();
        if let Some(temperature_c) = decision.temperature_c {
            let is_heating = matches!(
                decision.activity,
                Activity::Heating | Activity::Preheating | Activity::FrostProtection
            );
            let was_full = self.reckoning.is_some_and(|room| room.was_full() && !room.knows_weather());
            let is_sinking = self.cold_room.is_sinking(temperature_c, decision.target_c, was_full);
            let gives_all = if !has_element {
                self.makes_heat && decision.computer_w >= inputs.reachable_w.min(decision.limit_w)
            } else if inputs.element_fault.is_some() || self.element_waits {
                false
            } else {
                let is_mostly_on = inputs.element_w > 0.0 && self.element.share() >= FULL_SHARE;
                // Heat that is held back for want of a new reading should have warmed the room already.
                let is_cold_despite_fill = decision.target_c > Some(temperature_c + self.below_k(inputs))
                    && self.has_had_its_fill(inputs);
                is_mostly_on || is_cold_despite_fill || is_sinking
            };

            let is_excused = self.cold_room.excuses(temperature_c, decision.target_c, is_tested);
            let has_full_heat = is_heating && gives_all && !is_excused;
            let reading = (temperature_c, self.plausibility.cadence.is_fresh());
            self.cold_room.observe(reading, decision.target_c, has_full_heat, inputs.seconds);
        }

        decision.faults.extend(self.cold_room.faults(has_element));
    }

    /// How far below its target a room must be before heat that is held back counts as full heat.
    fn below_k(&self, inputs: &Inputs<'_>) -> f64 {
        let is_new = self.balance.is_young() && (inputs.outdoor_c.is_none() || self.is_slow());
        if is_new || self.is_blind(inputs.outdoor_c) { GUESSED_BELOW_K } else { BELOW_K }
    }

    /// Whether the heat has been far above what holds the room, or the room should be warmer than it reads.
    fn has_had_its_fill(&self, inputs: &Inputs<'_>) -> bool {
        let heat_w = self.room.recent_w().max(inputs.element_w);
        self.reckoning.is_some_and(|room| {
            room.above_k() > -BELOW_K || heat_w > 2.0 * room.holding_w().max(inputs.reachable_w)
        })
    }

    /// Returns the inputs without values that are no number or out of range. The weather says nothing about a tank.
    fn sanitize<'a>(&mut self, inputs: &Inputs<'a>) -> Inputs<'a> {
        let within = |value: Option<f64>, low: f64, high: f64| value.filter(|v| (low..=high).contains(v));
        let amount = |value: f64| within(Some(value), 0.0, 1e9).unwrap_or(0.0);
        let outdoor_c = self.outdoors.believe(inputs.outdoor_c, amount(inputs.seconds));

        Inputs {
            seconds: amount(inputs.seconds),
            outdoor_c: if self.tank.is_none() { outdoor_c } else { None },
            case_c: within(inputs.case_c, -30.0, f64::MAX),
            override_c: within(inputs.override_c, -100.0, 100.0),
            computer_w: amount(inputs.computer_w),
            steady_w: amount(inputs.steady_w),
            reachable_w: amount(inputs.reachable_w),
            element_w: amount(inputs.element_w),
            surplus_w: amount(inputs.surplus_w),
            ..*inputs
        }
    }

    fn believe(&mut self, inputs: &Inputs<'_>, faults: &mut Vec<HeatFault>) -> Option<f64> {
        let heat_w = inputs.computer_w + inputs.element_w;
        let tank =
            self.tank.as_ref().zip(self.plausibility.last_believed()).map(|(tank, (c, _))| tank.store(c));
        let expected_k =
            tank.map_or(0.0, |tank| (heat_w - tank.holding_w) * inputs.seconds / tank.capacity_j_per_k);

        if let Some(reckoning) = &mut self.reckoning {
            reckoning.follow(heat_w, inputs.outdoor_c, inputs.seconds);
        }
        match self.plausibility.check(
            inputs.temperature_c,
            inputs.seconds,
            expected_k,
            self.reckoning.as_ref(),
        ) {
            _ if self.is_simulated() => inputs.temperature_c.filter(|c| c.is_finite()),
            Ok(temperature_c) => temperature_c,
            Err(reason) => {
                faults.push(HeatFault::Disbelieved(reason));
                // What the sensor has reported before may have been wrong for hours.
                self.unseen_c.take_if(|c| reason == Disbelief::Stuck && *c > FROST_C + 1.0);
                None
            }
        }
    }

    fn is_simulated(&self) -> bool {
        matches!(self.spec.sensor, Some(SensorSpec::Simulated { .. }))
    }

    fn store(&self, temperature_c: f64) -> HeatStore {
        match &self.tank {
            Some(tank) => tank.store(temperature_c),
            None => HeatStore {
                temperature_c,
                capacity_j_per_k: self.room.capacity_j_per_k(),
                loss_w_per_k: self.room.loss_w_per_k(),
                holding_w: self.room.holding_w(temperature_c),
                air_k_per_w: self.room.air_k_per_w(),
                lift_k: self.room.air_k_per_w() * (self.room.recent_w() - self.room.holding_w(temperature_c)),
            },
        }
    }
}
