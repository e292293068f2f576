//! Divides the wanted heat between computer and element, within the limits.

use super::{HeatOrder, Regulator};
use crate::limits::{
    Allowance, beside_element_w, case_holds_element, case_stop_c, computing_w, element_fits, strongest_w,
};
use thermidor_model::heat::{Activity, Decision, ElementFault, Inputs};

impl Regulator {
    pub(super) fn supply(
        &mut self,
        inputs: &Inputs<'_>,
        mut order: HeatOrder,
        allowance: Allowance,
        decision: &mut Decision,
    ) {
        if allowance.case_is_hot && self.makes_heat && order.heat_w > inputs.steady_w {
            let what = if case_holds_element(&self.spec) { "heating" } else { "filler" };
            decision.troubles.push(format!(
                "the case has reached {} °C, so {what} has stopped: check fans and vents, or raise `case_limit` if its sensor is on the mainboard",
                case_stop_c(&self.spec)
            ));
        }
        let alone_w = computing_w(inputs, allowance.computer_w);
        let both_w = strongest_w(&self.spec, inputs, allowance.computer_w);
        self.test_sensor(inputs, both_w, &mut order);
        let wants_element = order.with_element_w > alone_w;
        let element_may = both_w > alone_w
            && allowance.stop.is_none()
            && decision.target_c.is_some()
            && match order.activity {
                Activity::FrostProtection => true,
                Activity::Off | Activity::WindowOpen => false,
                _ if allowance.case_is_unknown && case_holds_element(&self.spec) => false,
                _ => decision.temperature_c.is_some() || wants_element,
            };
        let share = if element_may { (order.with_element_w - alone_w) / (both_w - alone_w) } else { 0.0 };
        let element_is_due = self.element.is_due(share, inputs.seconds) && element_may;
        // The computer makes room on the socket first, and the element waits until that is measured.
        self.element.switch(element_is_due && element_fits(&self.spec, inputs.computer_w));
        decision.element_on = self.element.is_on();
        decision.element_rests = share > 0.0 && !element_is_due && inputs.element_fault.is_none();
        decision.limit_w = allowance.computer_w;
        if element_is_due || inputs.element_w > 0.0 || inputs.element_fault == Some(ElementFault::MayBeOn) {
            decision.limit_w = decision.limit_w.min(beside_element_w(&self.spec));
        }
        decision.computer_w = order.heat_w.clamp(0.0, decision.limit_w);
        let element_heats = decision.element_on || (element_may && wants_element);
        decision.activity = match allowance.stop {
            Some(stop) if self.makes_heat => stop,
            _ if allowance.case_is_hot && self.makes_heat && !element_heats => Activity::TooHot,
            _ if allowance.chip_rests && order.heat_w > 0.0 && !wants_element => Activity::TooHot,
            _ => order.activity,
        };
    }

    /// Halves the heat while the reading may be stuck.
    fn test_sensor(&mut self, inputs: &Inputs<'_>, most_w: f64, order: &mut HeatOrder) {
        let is_tested = match order.activity {
            Activity::Heating | Activity::Storing | Activity::Disinfecting => self.plausibility.wants_test(),
            Activity::Preheating | Activity::FrostProtection => self.plausibility.should_have_risen(),
            _ => false,
        };
        if is_tested {
            let usual_w = order.heat_w.min(most_w);
            order.heat_w = usual_w / 2.0;
            order.with_element_w = order.with_element_w.min(order.heat_w);
            let withheld_w = (usual_w - order.heat_w.max(inputs.steady_w)).max(0.0);
            self.plausibility.count_withheld(withheld_w * inputs.seconds / self.room.wary_capacity_j_per_k());
        }
    }
}
