//! The target temperatures that people set by hand.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::SettingEvent;
use crate::name::{RadiatorName, UnixMs};
use crate::refusal::{SettingRefusal, TARGET_RANGE_C};
use crate::state::State;

impl State {
    pub(super) fn set_target_until(
        &mut self,
        at: UnixMs,
        radiator: &RadiatorName,
        celsius: f64,
        until_ms: UnixMs,
    ) -> Applied {
        let outcome = self.set_target(at, radiator, Some(celsius))?;
        self.overrides.target_ends_ms.insert(radiator.clone(), until_ms);
        Ok(outcome)
    }

    pub(super) fn end_targets(&mut self, at: UnixMs) -> Applied {
        let ended = self.overrides.target_ends_ms.iter().filter(|(_, end)| **end <= at);
        let ended: Vec<_> = ended.map(|(radiator, _)| radiator.clone()).collect();
        for radiator in ended {
            self.overrides.target_ends_ms.remove(&radiator);
            self.overrides.targets_c.remove(&radiator);
            self.record(at, SettingEvent::TargetEnded { radiator });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn set_target(
        &mut self,
        at: UnixMs,
        radiator: &RadiatorName,
        celsius: Option<f64>,
    ) -> Applied {
        let is_declared = self.spec().is_some_and(|s| s.radiators.contains_key(radiator));
        if !is_declared && self.node(radiator).is_none() {
            return refuse(self.unknown_radiator(radiator));
        }

        let (lowest, highest) = TARGET_RANGE_C;
        match celsius {
            None => {
                if self.overrides.targets_c.remove(radiator).is_some() {
                    self.record(at, SettingEvent::TargetEnded { radiator: radiator.clone() });
                }
            }
            Some(celsius) if (lowest..=highest).contains(&celsius) => {
                self.overrides.targets_c.insert(radiator.clone(), celsius);
                self.record(at, SettingEvent::TargetSet { radiator: radiator.clone(), celsius });
            }
            Some(celsius) => return refuse(SettingRefusal::TargetOutOfRange { celsius }),
        }
        self.overrides.target_ends_ms.remove(radiator);
        Ok(Outcome::Done)
    }
}
