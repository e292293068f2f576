//! Radiators whose heat a person has switched off. No home.yaml names that, so `apply` leaves it as it is.

use super::{Applied, invalid};
use crate::Feature;
use crate::command::Outcome;
use crate::name::{RadiatorName, UnixMs};
use crate::state::{State, Weight};

impl State {
    pub(super) fn set_heat(&mut self, at: UnixMs, radiator: &RadiatorName, on: bool) -> Applied {
        if !self.has(Feature::Safeguards) {
            return invalid("a radiator with an older version does not know this yet: upgrade it first");
        }
        if !self.spec().is_some_and(|spec| spec.radiators.contains_key(radiator)) {
            return invalid(format!("{radiator} is not in home.yaml, so it makes no heat"));
        }
        let off = &mut self.overrides.heat_off;
        let has_changed = if on { off.remove(radiator) } else { off.insert(radiator.clone()) };
        if has_changed {
            let now = if on { "on again" } else { "off, except against frost" };
            let text = format!("the heat of {radiator} is {now}");
            self.record_event(at, Weight::Note, &format!("heat-off/{radiator}"), text);
        }
        Ok(Outcome::Done)
    }
}
