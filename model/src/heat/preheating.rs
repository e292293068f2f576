//! Heats ahead, so that a higher target is reached when it begins.

use super::targets::Targets;

/// It begins when it needs this share of all the heat that can be had until then. The rest is for errors.
const BEGIN_SHARE: f64 = 0.8;
/// It begins no earlier than this, s.
const AHEAD_MAX_S: f64 = 48.0 * 3600.0;
/// What is missing is never made up for in less time, s.
const LANDING_S: f64 = 450.0;
/// It aims this far above the target, so that the temperature crosses it instead of creeping up to it, K.
const BEYOND_K: f64 = 0.02;
/// Limit of the learned factor on the heat capacity.
const CAUTION_MAX: f64 = 4.0;

/// A room or a tank, as far as heating ahead has to know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeatStore {
    pub temperature_c: f64,
    pub capacity_j_per_k: f64,
    pub loss_w_per_k: f64,
    /// The heat that keeps the present temperature, W.
    pub holding_w: f64,
}

impl HeatStore {
    pub fn holding_at_w(&self, at_c: f64) -> f64 {
        self.holding_w + self.loss_w_per_k * (at_c - self.temperature_c)
    }

    /// The mean heat that takes it to a temperature in a time, W.
    pub fn needs_w(&self, goal_c: f64, seconds: f64) -> f64 {
        self.holding_at_w((self.temperature_c + goal_c) / 2.0)
            + self.capacity_j_per_k * (goal_c - self.temperature_c) / seconds
    }

    /// The time in which this heat takes it to a temperature, s; infinite if it never gets there.
    pub fn needs_s(&self, goal_c: f64, heat_w: f64) -> f64 {
        if heat_w <= self.holding_at_w(goal_c) {
            return f64::INFINITY;
        }
        let spare_w = heat_w - self.holding_at_w((self.temperature_c.min(goal_c) + goal_c) / 2.0);
        self.capacity_j_per_k * (goal_c - self.temperature_c).max(0.0) / spare_w
    }
}

#[derive(Debug, Clone)]
pub(super) struct Preheating {
    /// The target for which it has begun, °C, and the time until then, s.
    begun: Option<(f64, f64)>,
    /// Walls take heat for hours, which the learned capacity does not show. This factor on it grows when it was late.
    caution: f64,
}

impl Preheating {
    pub fn new(caution: Option<f64>) -> Self {
        Self {
            begun: None,
            caution: caution.filter(|factor| (1.0..=CAUTION_MAX).contains(factor)).unwrap_or(1.0),
        }
    }

    /// The learned factor, if one is needed.
    pub fn caution(&self) -> Option<f64> {
        (self.caution > 1.0).then_some(self.caution)
    }

    pub fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    pub fn cancel(&mut self) {
        self.begun = None;
    }

    /// Whether the target for which it has heated is now in force.
    pub fn arrives(&mut self, target_c: f64, temperature_c: f64) -> bool {
        let Some((goal_c, in_s)) = self.begun.take_if(|(goal_c, _)| target_c >= *goal_c) else {
            return false;
        };
        if in_s <= 2.0 * LANDING_S {
            let factor = if temperature_c < goal_c - 0.1 { 1.25 } else { 0.99 };
            self.caution = (self.caution * factor).clamp(1.0, CAUTION_MAX);
        }
        true
    }

    /// The heat for the most urgent of the higher targets to come, W. `mean_w` tells the most that can be had on average
    /// over a time from now. The heat is computed anew from what is still missing, so errors of the model cancel out.
    pub fn demand_w(
        &mut self,
        targets: &Targets<'_>,
        target_c: f64,
        store: &HeatStore,
        mean_w: impl Fn(f64) -> f64,
    ) -> Option<f64> {
        let begun = self.begun.take();
        let cautious = HeatStore { capacity_j_per_k: store.capacity_j_per_k * self.caution, ..*store };
        let mut urgent: Option<(f64, f64)> = None;
        for in_s in targets.changes_in_s().filter(|in_s| *in_s <= AHEAD_MAX_S) {
            let Some(goal_c) = targets.in_s(in_s + 1.0).filter(|goal_c| *goal_c > target_c) else { continue };
            let seconds = in_s.max(LANDING_S);
            let share = cautious.needs_w(goal_c + BEYOND_K, seconds) / mean_w(seconds).max(1.0);
            // A clock that is set back by an hour does not end it.
            let goes_on = begun.is_some_and(|(c, before_s)| c == goal_c && in_s <= before_s + 3600.0);
            if (share >= BEGIN_SHARE || goes_on) && urgent.is_none_or(|(most, _)| share > most) {
                urgent = Some((share, goal_c));
                self.begun = Some((goal_c, in_s));
            }
        }
        let (share, goal_c) = urgent?;
        Some((share * mean_w(1.0)).min(cautious.needs_w(goal_c + BEYOND_K, LANDING_S)))
    }
}
