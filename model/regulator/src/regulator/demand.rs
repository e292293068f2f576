//! How much heat a regulator wants, and why.

use super::{ABSENT_S, HeatOrder, Regulator};
use crate::controller::{DEMAND_MAX, GAIN_PER_K, Sample};
use crate::hot_water::{TANK_AIM_MAX_C, surplus_target_c};
use crate::limits::{element_w, mean_ahead_w, strongest_w};
use crate::store::HeatStore;
use crate::targets::{FROST_C, Targets};
use crate::tariff::PriceLevel;
use std::sync::Arc;
use thermidor_model::heat::{Activity, Decision, HeatFault, Inputs};
use thermidor_model::spec::ROOM_MAX_C;

const BAND_K: f64 = 0.5;
/// The share of the band that price and surplus use; the rest is for the controller's errors.
const BAND_USED: f64 = 0.6;
/// Frost protection begins this far above its temperature, and has full power at it.
pub(super) const FROST_MARGIN_K: f64 = 0.5;

/// How long stored heat lasts in a room and in a tank.
const ROOM_KEEPS_H: u16 = 4;
const TANK_KEEPS_H: u16 = 12;

impl Regulator {
    /// Fills in target, demand and outlook.
    pub(super) fn order(&mut self, inputs: &Inputs<'_>, decision: &mut Decision) -> HeatOrder {
        let spec = Arc::clone(&self.spec);
        let targets = Targets::new(&spec, inputs, self.absent_s >= ABSENT_S);
        decision.target_c = targets.in_s(0.0);
        let window_pauses = self.observe(inputs, &targets, decision);

        let pause =
            if inputs.off { Some(Activity::Off) } else { window_pauses.then_some(Activity::WindowOpen) };
        let paused = HeatOrder { activity: pause.unwrap_or_default(), ..HeatOrder::default() };
        let Some(target_c) = decision.target_c else { return paused };
        let Some(temperature_c) = decision.temperature_c else {
            return self.fallback(inputs, &targets, target_c, pause.is_some()).unwrap_or(paused);
        };

        let store = self.store(temperature_c + self.unreported_k());
        let mut order = self.for_comfort(inputs, &targets, &store, target_c, pause.is_some());
        let outlook_w = self.outlook_w(inputs, &targets, &store, target_c);
        decision.outlook_w = Some(if inputs.off { outlook_w.min(0.0) } else { outlook_w });
        if pause.is_some() {
            order = HeatOrder { heat_w: order.heat_w.min(0.0), ..paused };
        }

        let frost_w = self.controller.power_w() * (1.0 + (FROST_C - temperature_c) / FROST_MARGIN_K).min(1.0);
        if frost_w > 0.0 && self.makes_heat {
            let heat_w = order.heat_w.max(frost_w);
            order = HeatOrder {
                heat_w,
                with_element_w: heat_w,
                activity: Activity::FrostProtection,
                held_c: None,
            };
        }
        decision.demand_w = Some(order.heat_w);
        order
    }

    /// Heat that a slow sensor has not shown yet must not be given twice. A test of the sensor must not be made up
    /// for.
    fn unreported_k(&self) -> f64 {
        let is_tested = self.plausibility.wants_test(self.reckoning.as_ref());
        if self.makes_heat && !is_tested { self.room.unreported_k() } else { 0.0 }
    }

    /// Lets room, tank and window see the last seconds; returns whether an open window pauses heating.
    fn observe(&mut self, inputs: &Inputs<'_>, targets: &Targets<'_>, decision: &mut Decision) -> bool {
        let temperature_c = decision.temperature_c;
        if let Some(tank) = &mut self.tank {
            tank.observe(inputs, temperature_c, targets.mode);
            if self.makes_heat && decision.target_c.is_some() && tank.disinfection.is_overdue() {
                decision.faults.push(HeatFault::DisinfectionOverdue);
            }
            return false;
        }

        let step_k = self.plausibility.step_k();
        let cadence = &self.plausibility.cadence;
        let pauses = self.window.pauses(inputs, temperature_c, step_k.min(0.5), cadence.interval_s());

        let heat_w = inputs.computer_w + inputs.element_w;
        if self.doubt.is_none()
            && let Some(room_c) = temperature_c
        {
            let wanted_w = if self.wanted_heat { heat_w } else { 0.0 };
            self.last_trusted.renew(inputs, room_c, decision.target_c, wanted_w);
        } else {
            self.last_trusted.grow_older(inputs);
        }

        self.room.set_sensor(step_k, cadence.is_fresh());
        self.room.follow_heat(heat_w, temperature_c, inputs.seconds);
        let reckoning = self.reckoning.as_ref().filter(|room| Some(room.reading_c()) == temperature_c);
        let is_doubtful = self.plausibility.is_doubtful(reckoning);
        match temperature_c {
            Some(c) if !self.window.disturbs() && !is_doubtful => {
                self.room.observe(c, inputs.outdoor_c, heat_w, inputs.seconds, inputs.minute_of_day);
                let capacity_j_per_k = self.wary_room(c, None).capacity_j_per_k;
                self.balance.observe(c, inputs.outdoor_c, heat_w, capacity_j_per_k, inputs.seconds);
            }
            _ => {
                self.room.gap();
                self.balance.gap();
            }
        }

        if let Some(loss_w_per_k) = self.room.learned().and_then(|room| room.loss_w_per_k) {
            self.controller.set_loss(loss_w_per_k);
        }
        self.follow_unseen(inputs, temperature_c);
        pauses && self.makes_heat
    }

    /// The most of what the present target, a later one and a surplus ask for.
    fn for_comfort(
        &mut self,
        inputs: &Inputs<'_>,
        targets: &Targets<'_>,
        store: &HeatStore,
        target_c: f64,
        is_paused: bool,
    ) -> HeatOrder {
        if let Some(holding_w) = self.preheating.arrives(target_c, store) {
            self.controller.take_over(holding_w, target_c, inputs.outdoor_c);
        }
        let (aim_c, activity, element_helps) = self.aim(inputs, targets, store, target_c);
        let heat_w = self.controlled_w(inputs, store.temperature_c, aim_c, is_paused);
        let with_element_w = if element_helps { heat_w } else { 0.0 };
        let activity = if heat_w > 0.0 { activity } else { Activity::Idle };
        let mut order = HeatOrder { heat_w, with_element_w, activity, held_c: Some(aim_c) };

        self.stored_surplus = false;
        if !self.makes_heat || is_paused {
            self.preheating.cancel();
            return order;
        }

        let spec = &*self.spec;
        let reading = (inputs.seconds, self.plausibility.step_k());
        let mean_w =
            |seconds| mean_ahead_w(spec, targets, seconds, |limit_w| strongest_w(spec, inputs, limit_w));
        if let Some(ahead_w) = self.preheating.demand_w(targets, target_c, store, reading, mean_w)
            && ahead_w > order.heat_w.max(0.0)
        {
            let heat_w = ahead_w.min(DEMAND_MAX * self.controller.power_w());
            let activity = if activity == Activity::Disinfecting { activity } else { Activity::Preheating };
            order = HeatOrder { heat_w, with_element_w: heat_w, activity, ..order };
        }

        order.held_c = self.preheating.goal_c().or(order.held_c);
        if inputs.surplus_w > 0.0 && target_c > FROST_C {
            self.add_surplus(inputs, store, target_c, &mut order);
        }
        order
    }

    /// The temperature for the controller, in °C, the reason for it, and whether the element may help to reach it.
    fn aim(
        &mut self,
        inputs: &Inputs<'_>,
        targets: &Targets<'_>,
        store: &HeatStore,
        target_c: f64,
    ) -> (f64, Activity, bool) {
        let price = self.prices.level(inputs, if self.tank.is_some() { TANK_KEEPS_H } else { ROOM_KEEPS_H });
        let (aim_c, activity) = match price {
            _ if target_c <= FROST_C => (target_c, Activity::FrostProtection),
            PriceLevel::Cheap if store.temperature_c >= target_c => {
                (target_c + self.leeway_k(), Activity::Storing)
            }
            PriceLevel::Cheap => (target_c + self.leeway_k(), Activity::Heating),
            PriceLevel::Usual => (target_c, Activity::Heating),
            PriceLevel::Dear => (target_c - self.leeway_k(), Activity::Heating),
        };

        let is_room = self.tank.is_none();
        let tank = match &mut self.tank {
            Some(tank) if self.makes_heat => tank,
            _ => return (if is_room { aim_c.min(ROOM_MAX_C) } else { aim_c }, activity, true),
        };
        let needs = tank.needs(&self.spec, inputs, targets, (store, target_c), price);
        let activity = if needs.disinfects { Activity::Disinfecting } else { activity };
        (aim_c.max(needs.floor_c).min(TANK_AIM_MAX_C), activity, needs.element_helps)
    }

    fn leeway_k(&self) -> f64 {
        BAND_USED * self.spec.heating.band_k.unwrap_or(BAND_K)
    }

    fn controlled_w(&mut self, inputs: &Inputs<'_>, temperature_c: f64, aim_c: f64, is_paused: bool) -> f64 {
        // The integral waits while something else decides the heat.
        let waits = self.makes_heat && (is_paused || self.stored_surplus || self.preheating.has_begun());
        let is_held_back = inputs.element_fault.is_some() || self.element_waits;
        let element_share = if is_held_back { 0.0 } else { self.element.share() };
        let sample = Sample {
            temperature_c,
            target_c: aim_c,
            outdoor_c: inputs.outdoor_c,
            heat_w: inputs.computer_w + element_share * element_w(&self.spec),
            seconds: if waits { 0.0 } else { inputs.seconds },
        };
        self.controller.demand_w(sample).unwrap_or(0.0)
    }

    /// The element gets a surplus only if that is enough for all of it: in cycles it would buy power.
    fn add_surplus(&mut self, inputs: &Inputs<'_>, store: &HeatStore, target_c: f64, order: &mut HeatOrder) {
        let top_c = match self.tank {
            Some(_) => surplus_target_c(&self.spec, target_c),
            None => (target_c + self.leeway_k()).min(ROOM_MAX_C),
        };
        let missing_k = top_c - store.temperature_c;
        let holding_w = (store.holding_w - self.room.sun_w()).min(self.controller.power_w());
        let storable_w = holding_w + GAIN_PER_K * self.controller.power_w() * missing_k;

        let free_w = inputs.steady_w + inputs.surplus_w;
        let heat_w = storable_w.min(free_w);
        let all_w = strongest_w(&self.spec, inputs, self.limit_w);
        if missing_k < -self.leeway_k() / 2.0 || heat_w <= 0.0 {
            return;
        }

        if free_w >= all_w * if self.element.is_on() { 0.9 } else { 1.0 } {
            order.with_element_w = order.with_element_w.max(storable_w);
            order.held_c = None;
        }
        if heat_w > order.heat_w {
            self.stored_surplus = true;
            order.heat_w = heat_w;
            if order.activity != Activity::Disinfecting {
                order.activity = Activity::Storing;
            }
        }
    }

    fn outlook_w(
        &mut self,
        inputs: &Inputs<'_>,
        targets: &Targets<'_>,
        store: &HeatStore,
        target_c: f64,
    ) -> f64 {
        let holding_w = match &self.tank {
            Some(tank) if target_c > FROST_C => tank.usual_w,
            Some(_) => store.holding_w,
            // The sun will not shine for all of the time.
            None => store.holding_w - self.room.sun_w() / 2.0,
        };

        let limit_w = DEMAND_MAX * self.controller.power_w();
        let store = HeatStore { holding_w, ..*store };
        self.outlook.mean_w(targets, target_c, &store, inputs.seconds).clamp(-limit_w, limit_w)
    }
}
