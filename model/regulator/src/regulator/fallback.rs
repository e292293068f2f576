//! The heat for a room or a tank whose reading is missing or in doubt.

use super::demand::FROST_MARGIN_K;
use super::{HeatOrder, Regulator};
use crate::controller::LOSS_PER_W;
use crate::hot_water::HotWater;
use crate::last_trusted::FREEZING_F;
use crate::limits::{LOW_SHARE, element_w};
use crate::targets::{FROST_C, Targets};
use thermidor_model::heat::{Activity, Decision, Doubt, Inputs, Mode};

const HOUR_S: f64 = 3600.0;
const DAY_S: f64 = 24.0 * HOUR_S;

/// Frost protection holds this temperature.
const SAFE_C: f64 = FROST_C + FROST_MARGIN_K;
/// A room needs no heat when it is less than this colder outdoors.
const MILD_K: f64 = 3.0;
/// An unseen room gets at most this share of the radiator's power, or all that the computer gives.
const CAP_SHARE: f64 = 0.5;
/// The share of a room's recent heat that keeps frost away in the same weather, down to about -5 °C.
const FROST_SHARE: f64 = 0.5;
/// Each kelvin between the room and frost protection changes the heat by this many times the loss.
const FROST_GAIN: f64 = 4.0;
/// An element is usually this many times as strong as its room needs.
const ELEMENT_OVERSIZE: f64 = 2.0;

/// The fastest that an unheated room is expected to cool.
const COOLING_K_PER_H: f64 = 0.5;
/// A room that got less than this share of the radiator's power counts as unheated.
const UNHEATED_SHARE: f64 = 0.02;
/// Pairs of a temperature and a time: an unheated room that was at least that warm rules frost out for that long.
const FROST_FREE: [(f64, f64); 2] = [(18.0, 3.0 * DAY_S), (22.0, 30.0 * DAY_S)];
/// While the heat is off, a plug that reads this much is taken to be in a room without frost.
const WARM_PLUG_C: f64 = 18.0;

/// For this long a tank's last temperature tells whether it needs heat.
const TANK_KNOWN_S: f64 = 3.0 * DAY_S;

/// A warmer room is more likely a cold one in °F.
const LIKELY_MAX_C: f64 = 40.0;
/// A lower reading is more likely a heated room in °C than a frozen one in °F.
const LIKELY_MIN_F: f64 = 25.0;
/// A reading that is as likely to be in °C gets heat only below this: 3 °C if it is in °F.
const AMBIGUOUS_HEATED_F: f64 = 37.4;

impl Regulator {
    pub(super) fn doubt_of(&self, inputs: &Inputs<'_>, reading_c: f64) -> Option<Doubt> {
        if self.tank.is_some() || self.is_simulated() {
            return None;
        }

        if inputs.may_measure_plug {
            return Some(Doubt::Plug);
        }

        if self.last_trusted.continues_in_celsius(reading_c) {
            return None;
        }

        let is_doubted = match self.doubted_f {
            Some(last_f) => may_still_be_fahrenheit(inputs, last_f, reading_c),
            None => {
                let is_frosty = inputs.outdoor_c.is_some_and(|c| c < FROST_C);
                reading_c > LIKELY_MAX_C || (is_frosty && reading_c >= FREEZING_F)
            }
        };
        if is_doubted {
            return Some(Doubt::Fahrenheit);
        }

        let lowest_f = if self.has_ambiguous_unit { LIKELY_MIN_F } else { FREEZING_F };
        let may_be_winter = inputs.outdoor_c.is_none() && inputs.mode.mode != Mode::Summer;
        (may_be_winter && reading_c >= lowest_f).then_some(Doubt::AmbiguousUnit)
    }

    /// Returns the order without a reading, or `None` if no heat is needed. While `is_paused`, only frost protection
    /// is allowed.
    pub(super) fn fallback(
        &self,
        inputs: &Inputs<'_>,
        targets: &Targets<'_>,
        target_c: f64,
        is_paused: bool,
    ) -> Option<HeatOrder> {
        if self.spec.sensor.is_none() || !self.makes_heat {
            return None;
        }

        let kept_c = if is_paused { FROST_C } else { target_c };
        let (heat_w, with_element_w) = match &self.tank {
            Some(tank) => (self.tank_fallback_w(tank, inputs, kept_c)?, 0.0),
            None => {
                let against_frost = self.unseen_frost_w(inputs, targets.mode);
                let heat_w =
                    self.kept_heat_w(inputs, kept_c).into_iter().chain(against_frost).reduce(f64::max)?;
                (heat_w, heat_w)
            }
        };
        Some(HeatOrder { heat_w, with_element_w, activity: Activity::Fallback, held_c: None })
    }

    /// The heat for a tank without a reading. Only the computer heats, and no more than the tank loses.
    fn tank_fallback_w(&self, tank: &HotWater, inputs: &Inputs<'_>, kept_c: f64) -> Option<f64> {
        let is_needed = match self.plausibility.last_believed() {
            Some((last_c, _)) if last_c < kept_c + MILD_K => true,
            Some((_, age_s)) if age_s < TANK_KNOWN_S => false,
            _ => !inputs.off,
        };
        let low_w = self.spec.heating.fallback_w.unwrap_or(LOW_SHARE * self.spec.power_w);
        is_needed.then(|| low_w.min(tank.harmless_w()))
    }

    /// The room's recent heat, on the first day without a reading.
    fn kept_heat_w(&self, inputs: &Inputs<'_>, target_c: f64) -> Option<f64> {
        let last = self.last_trusted.reading;
        let is_mild = self.trusted_outdoor_c(inputs).is_some_and(|c| c >= target_c - MILD_K);
        let was_warm = self.was_unheated() && last.is_some_and(|last| last.room_c >= target_c + MILD_K);
        if target_c <= FROST_C || self.last_trusted.age_s >= DAY_S || is_mild || was_warm {
            return None;
        }

        // A lower target, as at night or while everybody is away, still saves heat.
        let then_c = last.and_then(|last| last.target_c).unwrap_or(target_c).max(target_c);
        let share = (target_c - FROST_C) / (then_c - FROST_C);
        Some((share * self.last_trusted.heat_w).clamp(self.floor_w(), self.cap_w()))
    }

    /// Frost protection without a reading.
    fn unseen_frost_w(&self, inputs: &Inputs<'_>, mode: Mode) -> Option<f64> {
        let by_weather = inputs.outdoor_c.and_then(|c| self.frost_by_weather_w(c, self.unseen_c));
        let is_blind = self.trusted_outdoor_c(inputs).is_none() && self.may_have_cooled(inputs, mode);
        by_weather.into_iter().chain(is_blind.then(|| self.blind_frost_w())).reduce(f64::max)
    }

    /// The least heat while the reading is in doubt. Returns `None` if it is not, or if there can be no frost.
    pub(super) fn doubted_frost_w(&self, inputs: &Inputs<'_>, decision: &Decision) -> Option<f64> {
        let reading_c = decision.temperature_c?;
        if !self.makes_heat || decision.target_c.is_none() || self.is_simulated() {
            return None;
        }

        // Heat is held back to test a reading that stays the same, but not until the room freezes.
        let room = self.reckoning.as_ref()?;
        let may_be_stuck = self.plausibility.is_doubtful(Some(room)) && reading_c + room.rise_k() < FROST_C;
        match self.doubt {
            Some(Doubt::Fahrenheit) if to_celsius(reading_c) < SAFE_C => {
                self.fahrenheit_frost_w(inputs, reading_c)
            }
            // The room may really be that warm, so it gets no more than one whose sensor has never answered.
            Some(Doubt::AmbiguousUnit) => {
                (!inputs.off && reading_c < AMBIGUOUS_HEATED_F).then(|| self.floor_w())
            }
            Some(Doubt::Plug) if inputs.off && inputs.outdoor_c.is_none() && reading_c >= WARM_PLUG_C => None,
            Some(Doubt::Plug) => self.least_frost_w(inputs, reading_c),
            _ if may_be_stuck => self.least_frost_w(inputs, reading_c),
            _ => None,
        }
    }

    /// Frost protection for a room whose reading seems to be a cold one in °F.
    fn fahrenheit_frost_w(&self, inputs: &Inputs<'_>, reading_f: f64) -> Option<f64> {
        match inputs.outdoor_c {
            // `outdoor:` is likely to have the room's unit. It may also be right, so a person's word for summer
            // counts.
            Some(outdoor) if outdoor >= FROST_C => {
                let may_be_winter = !inputs.off && inputs.mode.mode != Mode::Summer;
                if may_be_winter { self.frost_by_weather_w(to_celsius(outdoor), None) } else { None }
            }
            _ => {
                let frost_w = self.least_frost_w(inputs, reading_f)?;
                // In °F the reading rises with the heat, and so ends it.
                Some(if reading_f >= LIKELY_MIN_F { frost_w.max(self.cap_w()) } else { frost_w })
            }
        }
    }

    /// Frost protection by the weather, or without it, for a room whose reading may be too high.
    fn least_frost_w(&self, inputs: &Inputs<'_>, reading_c: f64) -> Option<f64> {
        match inputs.outdoor_c {
            Some(outdoor_c) => self.frost_by_weather_w(outdoor_c, None),
            None if inputs.mode.mode == Mode::Summer && reading_c >= SAFE_C => None,
            None => Some(self.blind_frost_w()),
        }
    }

    /// Frost protection by the outdoor temperature. `room_c` is the room's reckoned temperature, if there is one.
    fn frost_by_weather_w(&self, outdoor_c: f64, room_c: Option<f64>) -> Option<f64> {
        // A reading that is too high teaches a loss that is too low.
        let known_loss = match self.doubt {
            Some(_) => self.spec.heating.room.map(|room| room.loss_w_per_k),
            None => self.frost_loss_w_per_k,
        };

        let heat_w = match known_loss {
            Some(loss_w_per_k) => {
                let missing_k = SAFE_C - room_c.unwrap_or(SAFE_C);
                let frost_w = loss_w_per_k * (SAFE_C - outdoor_c + FROST_GAIN * missing_k);
                frost_w.max(self.spec.heating.fallback_w.unwrap_or(0.0))
            }
            None => {
                let needed_w = self.spec.power_w + element_w(&self.spec) / ELEMENT_OVERSIZE;
                (LOSS_PER_W * needed_w * (SAFE_C - outdoor_c)).clamp(self.floor_w(), self.cap_w())
            }
        };
        (outdoor_c < FROST_C).then_some(heat_w)
    }

    /// Frost protection without the weather, which is taken to be as cold as it was, and 0 °C at best.
    fn blind_frost_w(&self) -> f64 {
        let as_before_w = FROST_SHARE * self.last_trusted.heat_w.min(self.cap_w());
        let at_zero_w = self.frost_loss_w_per_k.unwrap_or(0.0) * SAFE_C;
        as_before_w.max(at_zero_w).clamp(self.floor_w(), self.cap_w())
    }

    /// Whether a room can be near frost by now, if nothing is known of the weather.
    fn may_have_cooled(&self, inputs: &Inputs<'_>, mode: Mode) -> bool {
        let Some(last) = self.last_trusted.reading else { return !inputs.off && mode != Mode::Summer };
        let age_s = self.last_trusted.age_s;
        if last.room_c - COOLING_K_PER_H * age_s / HOUR_S >= SAFE_C {
            return false;
        }
        if mode == Mode::Summer {
            return last.room_c < FROST_C + MILD_K;
        }

        // A radiator that was switched off in warm weather stays off.
        let rules_frost_out =
            |(warm_c, for_s): (f64, f64)| last.room_c >= warm_c && (inputs.off || age_s < for_s);
        !(self.was_unheated() && FROST_FREE.into_iter().any(rules_frost_out))
    }

    fn trusted_outdoor_c(&self, inputs: &Inputs<'_>) -> Option<f64> {
        let is_doubted = self.last_trusted.reading.is_some_and(|last| last.contradicts_outdoors);
        if is_doubted { None } else { inputs.outdoor_c }
    }

    fn was_unheated(&self) -> bool {
        let last = &self.last_trusted;
        let heat_w = if self.plausibility.is_stuck() { last.heat_at_change_w } else { Some(last.heat_w) };
        heat_w.is_some_and(|heat_w| heat_w < UNHEATED_SHARE * self.controller.power_w())
    }

    fn floor_w(&self) -> f64 {
        self.spec.heating.fallback_w.unwrap_or(LOW_SHARE * self.controller.power_w())
    }

    fn cap_w(&self) -> f64 {
        let full_w = self.spec.power_w + element_w(&self.spec);
        (CAP_SHARE * full_w).max(self.spec.power_w).max(self.floor_w())
    }
}

fn to_celsius(fahrenheit: f64) -> f64 {
    (fahrenheit - FREEZING_F) / 1.8
}

/// Whether a reading may still be in °F. A room in °F that cools from 41 to 39 has not become more plausible, nor has
/// one that freezes while it is cold outdoors.
fn may_still_be_fahrenheit(inputs: &Inputs<'_>, last_f: f64, reading: f64) -> bool {
    let is_converted = (reading - to_celsius(last_f)).abs() < (reading - last_f).abs();
    let may_be_frozen = match inputs.outdoor_c {
        Some(outdoor_c) => outdoor_c < FROST_C,
        None => inputs.mode.mode != Mode::Summer && reading >= LIKELY_MIN_F,
    };
    reading >= FREEZING_F || (may_be_frozen && !is_converted)
}
