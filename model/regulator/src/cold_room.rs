//! Judges the heat by the room. A plug may accept every command while its heater is unplugged.

use crate::targets::FROST_C;
use thermidor_model::heat::HeatFault;

/// A room that gets full heat is reported if it loses this much within the window.
const FALL_K: f64 = 0.4;
const WINDOW_S: f64 = 2.0 * 3600.0;
/// To be reported, the room must also be this far below its target.
const COLD_K: f64 = 0.7;
/// A room that has cooled although it had its fill of heat counts as fully heated from this far below its target.
const SINKING_K: f64 = 1.5;
/// The report ends when the room has gained this much.
const RISE_K: f64 = 0.3;
/// A room counts as below frost protection from this far below it until it is back there.
const FROST_MARGIN_K: f64 = 0.5;

#[derive(Debug, Clone, Default)]
pub(super) struct ColdRoom {
    /// The highest temperature since full heat or the present window began, in °C, and how long ago that was, in
    /// seconds.
    peak: Option<(f64, f64)>,
    /// While the room is reported as cooling: its lowest temperature.
    lowest_c: Option<f64>,
    is_freezing: bool,
    last_c: f64,
    /// The reading in the first test of the sensor since the room has last warmed or been warm enough.
    tested_c: Option<f64>,
    /// The reading at which the room first had its fill, and the target then. Warming or another target resets them.
    filled_c: Option<(f64, f64)>,
}

impl ColdRoom {
    /// Whether the room has had its fill of heat at a higher reading and again at this one, and never warmed. A coarse
    /// reading falls only hours later, when the heat is long held back. Call this before [`Self::excuses`].
    pub fn is_sinking(&mut self, temperature_c: f64, target_c: Option<f64>, was_full: bool) -> bool {
        self.filled_c.take_if(|(_, then_c)| temperature_c > self.last_c || target_c != Some(*then_c));
        let Some(target_c) = target_c else { return false };
        if !was_full {
            return false;
        }

        let (filled_c, _) = *self.filled_c.get_or_insert((temperature_c, target_c));
        temperature_c < filled_c && temperature_c < target_c - SINKING_K
    }

    /// Whether a test of the sensor explains the room's cooling. A test holds heat back until the reading falls, so
    /// that fall says nothing against the heater. A room that falls from test to test does.
    pub fn excuses(&mut self, temperature_c: f64, target_c: Option<f64>, is_tested: bool) -> bool {
        let has_warmed = temperature_c > std::mem::replace(&mut self.last_c, temperature_c);
        self.tested_c.take_if(|_| has_warmed || target_c.is_none_or(|target_c| temperature_c > target_c));
        is_tested && *self.tested_c.get_or_insert(temperature_c) - temperature_c < COLD_K
    }

    /// Follows the room for a step. `is_fresh` means that the sensor has just reported: an older reading has not seen
    /// the latest heat.
    pub fn observe(
        &mut self,
        (temperature_c, is_fresh): (f64, bool),
        target_c: Option<f64>,
        has_full_heat: bool,
        seconds: f64,
    ) {
        let margin_k = if self.is_freezing { 0.0 } else { FROST_MARGIN_K };
        self.is_freezing = temperature_c < FROST_C - margin_k;

        let is_cold = target_c.is_some_and(|target_c| temperature_c < target_c - COLD_K);
        self.peak = has_full_heat.then_some(match self.peak {
            Some((from_c, age_s)) if temperature_c <= from_c && age_s < WINDOW_S => (from_c, age_s + seconds),
            _ => (temperature_c, 0.0),
        });

        // Airing cools a room faster, and it recovers within the hour.
        let has_fallen = self
            .peak
            .is_some_and(|(from_c, age_s)| age_s >= WINDOW_S / 2.0 && from_c - temperature_c >= FALL_K);
        self.lowest_c = match self.lowest_c {
            _ if !is_cold => None,
            Some(lowest_c) if temperature_c >= lowest_c + RISE_K => {
                self.peak = None;
                None
            }
            Some(lowest_c) => Some(lowest_c.min(temperature_c)),
            None => (has_fallen && is_fresh).then_some(temperature_c),
        };
    }

    pub fn faults(&self, has_element: bool) -> impl Iterator<Item = HeatFault> {
        let cooling = self.lowest_c.map(|_| HeatFault::KeepsCooling { has_element });
        cooling.into_iter().chain(self.is_freezing.then_some(HeatFault::MayFreeze))
    }
}
