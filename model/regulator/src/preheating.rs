//! Heats ahead along a ramp that reaches a higher target when that begins.

use super::store::{AIR_S, HeatStore, air_share};
use super::targets::Targets;
use serde::{Deserialize, Serialize};

/// Preheating begins when it needs this share of all the heat that can be had in time. The rest is for errors.
const BEGIN_SHARE: f64 = 0.85;
/// Preheating begins at most this long before the higher target.
const AHEAD_MAX_S: f64 = 48.0 * 3600.0;
/// The ramp crosses the target this much early, so that the temperature does not creep up to it afterwards.
const EARLY_S: f64 = 210.0;
/// The last part of the ramp is not planned again.
const LANDING_S: f64 = 300.0;
/// The time in which a distance from the ramp is made up for.
const FOLLOW_S: f64 = 900.0;
/// The integral time of the PI controller that follows the ramp.
const INTEGRAL_S: f64 = 1500.0;
/// Limit of the learned factor on the heat capacity.
const CAUTION_MAX: f64 = 4.0;
/// Limit of the learned lag behind the ramp.
const LAG_MAX_K: f64 = 0.3;

#[derive(Debug, Clone, Copy)]
struct Ramp {
    goal_c: f64,
    /// Time until the goal is the target.
    in_s: f64,
    /// Where the walls should be now, in °C, and how far the air should be above them, in kelvins.
    at_c: f64,
    lift_k: f64,
    /// The heat that the ramp takes on top of the heat that holds the temperature.
    rising_w: f64,
    integral_w: f64,
    age_s: f64,
    /// Whether the ramp asks for all the heat that can be had.
    at_limit: bool,
}

/// A higher target to come, for which the room could be heated ahead.
#[derive(Debug, Clone, Copy)]
struct RampGoal {
    goal_c: f64,
    /// The time until the goal is the target.
    in_s: f64,
    /// The share of all available heat that it takes to be on time.
    share: f64,
}

/// What earlier ramps have shown: walls take heat for hours, which one heat capacity does not describe.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RampLessons {
    /// A factor on the heat capacity. It grows when full power was not enough to be on time.
    pub caution: f64,
    /// How far the room stays behind the ramp.
    pub lag_k: f64,
}

impl Default for RampLessons {
    fn default() -> Self {
        Self { caution: 1.0, lag_k: 0.0 }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Preheating {
    ramp: Option<Ramp>,
    pub lessons: RampLessons,
}

impl Preheating {
    pub fn new(lessons: RampLessons) -> Self {
        let is_sane =
            (1.0..=CAUTION_MAX).contains(&lessons.caution) && (0.0..=LAG_MAX_K).contains(&lessons.lag_k);
        Self { ramp: None, lessons: if is_sane { lessons } else { RampLessons::default() } }
    }

    pub fn has_begun(&self) -> bool {
        self.ramp.is_some()
    }

    pub fn goal_c(&self) -> Option<f64> {
        self.ramp.map(|ramp| ramp.goal_c)
    }

    pub fn cancel(&mut self) {
        self.ramp = None;
    }

    /// Ends the ramp once its goal is the target, and returns the heat that keeps the room there.
    pub fn arrives(&mut self, target_c: f64, store: &HeatStore) -> Option<f64> {
        let ramp = self.ramp.take_if(|ramp| target_c >= ramp.goal_c)?;

        if ramp.in_s <= 2.0 * LANDING_S && ramp.age_s >= 2.0 * LANDING_S {
            let behind_k = ramp.at_c + ramp.lift_k - store.temperature_c;
            let factor = if ramp.at_limit && behind_k > 0.1 { 1.2 } else { 0.97 };
            self.lessons.caution = (self.lessons.caution * factor).clamp(1.0, CAUTION_MAX);
            if !ramp.at_limit {
                let lag_k = self.lessons.lag_k;
                self.lessons.lag_k = (lag_k + 0.3 * (behind_k - lag_k)).clamp(0.0, LAG_MAX_K);
            }
        }

        // Walls go on taking heat when the air is warm.
        let walls = 1.0 - quick_j_per_k(store) / store.capacity_j_per_k;
        Some(store.holding_at_w(target_c) + (ramp.integral_w + walls * ramp.rising_w).max(0.0))
    }

    /// Returns the heat for the most urgent of the higher targets to come, or `None` if none needs preheating yet.
    /// `seconds` have passed since the last step, and `step_k` is the sensor's resolution. `mean_w(time)` is the most
    /// heat that can be had on average over that time from now.
    pub fn demand_w(
        &mut self,
        targets: &Targets<'_>,
        target_c: f64,
        store: &HeatStore,
        (seconds, step_k): (f64, f64),
        mean_w: impl Fn(f64) -> f64,
    ) -> Option<f64> {
        let before = self.ramp.take();
        let capacity_j_per_k = store.capacity_j_per_k * self.lessons.caution;
        let (at_c, lift_k) = before.map_or((store.temperature_c - store.lift_k, store.lift_k), |ramp| {
            let lifted_k = (store.air_k_per_w * ramp.rising_w - ramp.lift_k) * air_share(seconds);
            (ramp.at_c + ramp.rising_w * seconds / capacity_j_per_k, ramp.lift_k + lifted_k)
        });
        let holding_w = store.holding_at_w(at_c + lift_k);

        // This is the heat, beyond the holding one, that takes the air to a temperature in a time.
        let rising_w = |goal_c: f64, seconds: f64| {
            let share = air_share(seconds);
            (goal_c - at_c - lift_k * (1.0 - share))
                / (seconds / capacity_j_per_k + store.air_k_per_w * share)
        };

        // A sensor rounds, so it shows the goal half a step earlier.
        let beyond_k = self.lessons.lag_k - step_k.min(0.1) / 2.0;
        let mut urgent: Option<RampGoal> = None;
        for in_s in targets.changes_in_s().filter(|in_s| *in_s <= AHEAD_MAX_S) {
            let Some(goal_c) = targets.in_s(in_s + 1.0).filter(|goal_c| *goal_c > target_c) else { continue };
            let rest_s = (in_s - EARLY_S).max(LANDING_S);
            let lost_w = (holding_w + store.holding_at_w(goal_c)) / 2.0;
            let share = (lost_w + rising_w(goal_c + beyond_k, rest_s)) / mean_w(rest_s).max(1.0);
            // A clock that is set back by an hour does not end the ramp.
            let goes_on = before.is_some_and(|ramp| ramp.goal_c == goal_c && in_s <= ramp.in_s + 3600.0);
            if (share >= BEGIN_SHARE || goes_on) && urgent.is_none_or(|most| share > most.share) {
                urgent = Some(RampGoal { goal_c, in_s, share });
            }
        }
        let RampGoal { goal_c, in_s, share } = urgent?;

        let most_w = mean_w(1.0);
        let mut ramp = before.unwrap_or(Ramp {
            goal_c,
            in_s,
            at_c,
            rising_w: 0.0,
            integral_w: 0.0,
            lift_k,
            age_s: -seconds,
            at_limit: false,
        });

        if before.is_none() || in_s - EARLY_S >= LANDING_S {
            // Quiet hours ahead are no reason to go beyond the goal.
            let to_goal_w = rising_w(goal_c + self.lessons.lag_k, LANDING_S);
            ramp.rising_w = (share.clamp(0.0, 1.0) * most_w - holding_w).min(to_goal_w);
        }
        ramp.goal_c = goal_c;
        ramp.in_s = in_s;
        ramp.at_c = at_c;
        ramp.lift_k = lift_k;
        let heat_w = ramp.follow(store, holding_w, most_w, (seconds, step_k));
        self.ramp = Some(ramp);
        Some(heat_w)
    }
}

/// The heat capacity that answers within minutes.
fn quick_j_per_k(store: &HeatStore) -> f64 {
    1.0 / (1.0 / store.capacity_j_per_k + store.air_k_per_w / AIR_S)
}

impl Ramp {
    /// Returns the heat that keeps the room on the ramp: the planned heat, corrected by a PI controller.
    fn follow(
        &mut self,
        store: &HeatStore,
        holding_w: f64,
        most_w: f64,
        (seconds, step_k): (f64, f64),
    ) -> f64 {
        self.age_s += seconds;
        // One step of the sensor must not swing the heat from nothing to all.
        let gain_w_per_k = (quick_j_per_k(store) / FOLLOW_S).min(0.3 * most_w / step_k).max(0.6 * most_w);
        let behind_w = gain_w_per_k * (self.at_c + self.lift_k - store.temperature_c);

        let heat_w = holding_w + self.rising_w + behind_w + self.integral_w;
        if (0.0..most_w).contains(&heat_w) || behind_w * self.integral_w < 0.0 {
            self.integral_w = (self.integral_w + behind_w * seconds / INTEGRAL_S).clamp(-most_w, most_w);
        }
        self.at_limit = heat_w >= most_w;
        heat_w
    }
}
