//! Notices a probe that has slipped out of its tank: it shows the air, which moves a little and never answers to heat.

use serde::{Deserialize, Serialize};

/// Warmer is no air around a tank, and a warmer tank would cool by itself, °C.
pub(super) const LUKEWARM_C: f64 = 35.0;
/// A smaller change is no answer to heat, K.
const ANSWER_K: f64 = 3.0;
/// The probe is loose once this much rise is missing, and until half of that has been lost again, K.
const MISSING_MAX_K: f64 = 20.0;
/// The time constant with which a tank cools, s.
const COOLING_S: f64 = 5.0 * 86_400.0;

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LooseProbe {
    level_c: f64,
    /// How much warmer than its reading the tank may have become, K.
    missing_k: f64,
    /// For how long that has been too much, s.
    loose_s: Option<f64>,
}

impl LooseProbe {
    /// `expected_k` is the rise that the heat of the last `seconds` should have caused.
    pub fn observe(&mut self, reading_c: f64, seconds: f64, expected_k: f64) {
        self.missing_k = self.missing_k / (1.0 + seconds / COOLING_S) + expected_k;
        let moved_k = (reading_c - self.level_c).abs();
        if moved_k >= ANSWER_K {
            // Twice, because drawn water takes heat that no reading shows.
            (self.level_c, self.missing_k) = (reading_c, self.missing_k - 2.0 * moved_k);
        }
        self.missing_k = if reading_c < LUKEWARM_C { self.missing_k.max(0.0) } else { 0.0 };
        let is_loose = self.missing_k >= MISSING_MAX_K * if self.loose_s.is_some() { 0.5 } else { 1.0 };
        self.loose_s = is_loose.then(|| self.loose_s.unwrap_or(0.0) + seconds);
    }

    pub fn loose_s(&self) -> Option<f64> {
        self.loose_s
    }

    pub fn is_suspect(&self) -> bool {
        self.missing_k >= ANSWER_K
    }
}
