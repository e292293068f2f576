//! The target temperatures that people set by hand.

use super::{Applied, advise, refuse};
use crate::command::Outcome;
use crate::name::{RadiatorName, UnixMs};
use crate::state::{State, Weight};

impl State {
    pub(super) fn target_until(
        &mut self,
        at: UnixMs,
        radiator: &RadiatorName,
        celsius: f64,
        until_ms: UnixMs,
    ) -> Applied {
        let done = self.target(at, radiator, Some(celsius))?;
        self.overrides.target_ends_ms.insert(radiator.clone(), until_ms);
        Ok(done)
    }

    pub(super) fn end_targets(&mut self, at: UnixMs) -> Applied {
        let ended = self.overrides.target_ends_ms.iter().filter(|(_, end)| **end <= at);
        for radiator in ended.map(|(radiator, _)| radiator.clone()).collect::<Vec<_>>() {
            self.overrides.target_ends_ms.remove(&radiator);
            self.overrides.targets_c.remove(&radiator);
            let text = format!("{radiator} follows the target in home.yaml again");
            self.record_event(at, Weight::Note, &format!("target/{radiator}"), text);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn target(&mut self, at: UnixMs, radiator: &RadiatorName, celsius: Option<f64>) -> Applied {
        let declared = self.spec().is_some_and(|s| s.radiators.contains_key(radiator));
        if !declared && self.node(radiator).is_none() {
            return refuse(self.unknown_radiator(radiator));
        }
        match celsius {
            None => {
                if self.overrides.targets_c.remove(radiator).is_some() {
                    let text = format!("{radiator} follows the target in home.yaml again");
                    self.record_event(at, Weight::Note, &format!("target/{radiator}"), text);
                }
            }
            Some(c) if (0.0..=90.0).contains(&c) => {
                self.overrides.targets_c.insert(radiator.clone(), c);
                self.record_event(
                    at,
                    Weight::Note,
                    &format!("target/{radiator}"),
                    format!("target temperature of {radiator} set to {c} °C"),
                );
            }
            Some(c) => return advise(format!("{c} °C is out of range"), ": ", "give 0 to 90"),
        }
        self.overrides.target_ends_ms.remove(radiator);
        Ok(Outcome::Done)
    }
}
