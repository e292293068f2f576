//! Compares what a plug reports with the commands that it was sent. It is pure: time comes in as an argument.

use std::time::Duration;

/// Some plugs report only every five minutes, and a heater's own thermostat makes pauses.
const MISMATCH_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A plug that draws less than this share of the declared power gives no heat.
const HEATING_SHARE: f64 = 0.1;

/// The latest value of `element.reports`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum PlugReport {
    Watts(f64),
    Switched(bool),
}

impl PlugReport {
    /// Returns the heat that the element gives.
    pub fn given_w(self, declared_w: f64) -> f64 {
        match self {
            Self::Watts(watts) => watts.max(0.0),
            Self::Switched(true) => declared_w,
            Self::Switched(false) => 0.0,
        }
    }
}

/// What a plug keeps reporting against its orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlugFault {
    StillHeats,
    GivesNoHeat,
}

/// How long a plug's report has contradicted its command, since that report last changed.
#[derive(Debug, Default)]
pub struct PlugCheck {
    stayed_off: Duration,
    stayed_on: Duration,
}

impl PlugCheck {
    pub fn observe(&mut self, is_switched_on: bool, report: PlugReport, declared_w: f64, passed: Duration) {
        let heats = report.given_w(declared_w) >= declared_w * HEATING_SHARE;
        let (stayed, disproved) = if heats {
            (&mut self.stayed_on, &mut self.stayed_off)
        } else {
            (&mut self.stayed_off, &mut self.stayed_on)
        };

        *disproved = Duration::ZERO;
        if heats != is_switched_on {
            *stayed += passed;
        }
    }

    pub fn fault(&self) -> Option<PlugFault> {
        if self.stayed_on >= MISMATCH_TIMEOUT {
            return Some(PlugFault::StillHeats);
        }
        (self.stayed_off >= MISMATCH_TIMEOUT).then_some(PlugFault::GivesNoHeat)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(
        check: &mut PlugCheck,
        minutes: u64,
        is_switched_on: bool,
        report: PlugReport,
    ) -> Option<PlugFault> {
        check.observe(is_switched_on, report, 1000.0, Duration::from_secs(minutes * 60));
        check.fault()
    }

    #[test]
    fn a_plug_that_reports_late_is_no_fault() {
        let mut check = PlugCheck::default();
        for on in [true, false].repeat(20) {
            assert_eq!(pass(&mut check, 5, on, PlugReport::Switched(!on)), None);
            assert_eq!(pass(&mut check, 5, on, PlugReport::Switched(on)), None);
        }
    }

    #[test]
    fn a_heater_that_is_unplugged_is_found_over_several_turns_and_one_that_sticks_too() {
        let mut check = PlugCheck::default();
        let idle = PlugReport::Watts(0.4);
        assert_eq!([pass(&mut check, 10, true, idle), pass(&mut check, 60, false, idle)], [None, None]);
        assert_eq!(pass(&mut check, 10, true, idle), Some(PlugFault::GivesNoHeat));
        assert_eq!(
            pass(&mut check, 60, false, idle),
            Some(PlugFault::GivesNoHeat),
            "nothing has shown that it works"
        );
        assert_eq!(pass(&mut check, 1, true, PlugReport::Watts(950.0)), None);
        assert_eq!(pass(&mut check, 15, false, PlugReport::Watts(950.0)), Some(PlugFault::StillHeats));
        assert_eq!(pass(&mut check, 1, false, idle), None);
    }
}
