//! Divides the wanted heat between computer and element, within the limits.

use super::{HeatOrder, Regulator};
use crate::limits::{
    Allowance, beside_element_w, case_holds_element, case_stop_c, computing_w, element_fits, strongest_w,
};
use thermidor_model::heat::{Activity, Decision, ElementFault, HeatFault, Inputs};

/// An element counts as large if computer and element together give at least this many times the computer's heat.
const LARGE_ELEMENT_FACTOR: f64 = 5.0;
/// A large element goes on this far below the aim, and off this far above it.
const ON_K: f64 = 0.145;
const OFF_K: f64 = 0.5;
/// If the temperature to hold is this far above the warmest that the room should have been since its reading changed,
/// the room counts as being heated up, and not as being held.
const RAISED_K: f64 = 0.45;

impl Regulator {
    /// Turns an order for heat into the computer's power and the element's state, and writes them to `decision`.
    pub(super) fn supply(
        &mut self,
        inputs: &Inputs<'_>,
        mut order: HeatOrder,
        allowance: Allowance,
        decision: &mut Decision,
    ) {
        if allowance.case_is_hot && self.makes_heat && order.heat_w > inputs.steady_w {
            decision.faults.push(HeatFault::CaseTooHot {
                stop_c: case_stop_c(&self.spec),
                stops_element: case_holds_element(&self.spec),
            });
        }

        let alone_w = computing_w(inputs, allowance.computer_w);
        let both_w = strongest_w(&self.spec, inputs, allowance.computer_w);
        self.lengthen_cycles(alone_w, both_w, &mut order, decision);

        let reserve_k = self.reserve_k(decision.target_c);
        if let Some(room) = &mut self.reckoning {
            room.meet_reserve(reserve_k);
        }
        let mut is_full =
            decision.temperature_c.is_some() && self.doubt_sensor(both_w, reserve_k, &mut order);
        if let Some(frost_w) = self.doubted_frost_w(inputs, decision)
            && frost_w > order.with_element_w.max(0.0)
        {
            order.heat_w = order.heat_w.max(frost_w);
            order.with_element_w = frost_w;
            order.activity = Activity::FrostProtection;
            is_full = false;
        }

        let wants_element = order.with_element_w > alone_w;
        let element_is_allowed = both_w > alone_w
            && allowance.stop.is_none()
            && !is_full
            && decision.target_c.is_some()
            && match order.activity {
                Activity::FrostProtection => true,
                Activity::Off | Activity::WindowOpen => false,
                _ if allowance.case_is_unknown && case_holds_element(&self.spec) => false,
                _ => decision.temperature_c.is_some() || wants_element,
            };

        let share =
            if element_is_allowed { (order.with_element_w - alone_w) / (both_w - alone_w) } else { 0.0 };
        let element_is_due = self.element.is_due(share, inputs) && element_is_allowed;
        // An element that was shed for the house's limit goes on asking during its rest. Otherwise the elements before
        // it in the `shed` list would take its place.
        self.element_waits = inputs.house_is_full && (element_is_due || (self.element_waits && share > 0.0));
        decision.element_waits = self.element_waits;

        // The computer makes room on the socket first, and the element waits until that is measured.
        let is_on = element_is_due && !inputs.house_is_full && element_fits(&self.spec, inputs.computer_w);
        self.element.switch(is_on, inputs.unix_ms);
        decision.element_on = self.element.is_on();
        decision.element_rests =
            share > 0.0 && !element_is_due && !self.element_waits && inputs.element_fault.is_none();

        decision.limit_w = allowance.computer_w;
        if (element_is_due && !inputs.house_is_full)
            || inputs.element_w > 0.0
            || inputs.element_fault == Some(ElementFault::MayBeOn)
        {
            decision.limit_w = decision.limit_w.min(beside_element_w(&self.spec));
        }
        decision.computer_w = order.heat_w.clamp(0.0, decision.limit_w);

        let element_heats = decision.element_on || (element_is_allowed && wants_element);
        decision.activity = match allowance.stop {
            Some(stop) if self.makes_heat => stop,
            _ if allowance.case_is_hot && self.makes_heat && !element_heats => Activity::TooHot,
            _ if allowance.chip_rests && order.heat_w > 0.0 && !wants_element => Activity::TooHot,
            _ => order.activity,
        };
    }

    /// Beside a small computer the element gives most of the heat, and would switch every few minutes for it. So it
    /// works like a thermostat whose band lies mostly above the aim, and the computer goes on between its cycles.
    fn lengthen_cycles(&self, alone_w: f64, both_w: f64, order: &mut HeatOrder, decision: &mut Decision) {
        let (Some(aim_c), Some(room)) = (order.held_c, &self.reckoning) else { return };
        if both_w < LARGE_ELEMENT_FACTOR * alone_w.max(1.0) {
            return;
        }

        let likely_c = room.likely_c(self.hidden_k());
        let losing_w = self.room.holding_w(aim_c) - self.room.sun_w();
        let is_short = losing_w.max(order.heat_w) > alone_w;
        let is_on = if self.element.is_on() {
            likely_c < aim_c + OFF_K
        } else {
            likely_c <= aim_c - ON_K && is_short
        };

        order.with_element_w = if is_on { both_w } else { 0.0 };
        if is_on || (losing_w > alone_w && likely_c < aim_c + 2.0 * OFF_K) {
            order.heat_w = order.heat_w.max(losing_w).max(alone_w);
            decision.demand_w = Some(order.heat_w);
            if order.activity == Activity::Idle {
                order.activity = Activity::Heating;
            }
        }
    }

    /// Whether to test the sensor, by giving less heat until its reading moves.
    pub(super) fn tests_sensor(&self, order: &HeatOrder) -> bool {
        let room = self.reckoning.as_ref();
        let is_held = match room {
            // Until the room has had its fill, more heat is the test.
            Some(room) => {
                room.was_full()
                    || room.was_curbed()
                    || order.held_c.is_some_and(|c| c - room.highest_c() < RAISED_K)
            }
            None => matches!(order.activity, Activity::Heating | Activity::Storing | Activity::Disinfecting),
        };
        is_held && !self.is_simulated() && self.plausibility.wants_test(room)
    }

    /// Holds heat back while the reading stays the same: all that could overheat a room, and during a test of the
    /// sensor at least half of the usual heat. Returns whether the element must go off at once.
    fn doubt_sensor(&self, both_w: f64, reserve_k: f64, order: &mut HeatOrder) -> bool {
        if self.is_simulated() {
            return false;
        }

        let room = self.reckoning.as_ref();
        let mut most_w = room.map_or(f64::INFINITY, |room| room.most_w(both_w, reserve_k));
        if self.tests_sensor(order) {
            let usual_w = order.heat_w.min(both_w).min(room.map_or(both_w, |room| room.holding_w().max(0.0)));
            most_w = most_w.min(usual_w * self.plausibility.test_share(room));
        }
        order.heat_w = order.heat_w.min(most_w);
        order.with_element_w = order.with_element_w.min(most_w);

        self.reckoning.is_some_and(|room| room.most_w(both_w, reserve_k) == 0.0)
    }
}
