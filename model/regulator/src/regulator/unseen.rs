//! Estimates a room's temperature where its sensor shows nothing: between two changes of the reading, and while there
//! is no reading at all.

use super::demand::FROST_MARGIN_K;
use super::{Regulator, TIME_CONSTANT_S};
use crate::reckoning::{Reckoning, is_drop};
use crate::simulation::Room;
use crate::store::HeatStore;
use crate::targets::FROST_C;
use thermidor_model::heat::Inputs;

/// A room of which nothing is known is taken to be a small one.
const SMALL_LOSS_W_PER_K: f64 = 10.0;
/// Without `outdoor:`, a heated room is taken to be this much warmer than outdoors.
const USUAL_ABOVE_K: f64 = 15.0;
/// A room's air passes heat to its walls this many times as well as the room loses it.
const AIR_TO_WALLS: f64 = 12.0;
/// No heat lifts the air further above the walls.
const AIR_MAX_K_PER_W: f64 = 0.006;
/// A learned heat capacity counts up to this many times the usual one.
const CAPACITY_FACTOR_MAX: f64 = 1.6;

/// A sensor whose reports are further apart is slow.
const SLOW_INTERVAL_S: f64 = 1800.0;
/// A sensor with larger steps may keep its reading for long although it reports often.
const FINE_K: f64 = 0.45;
/// How far a room may cool unseen, beyond the sensor's rounding, between quick reports and between slow ones.
const QUICK_HIDES_K: f64 = 0.3;
const SLOW_HIDES_K: f64 = 3.0;
/// A fall from one report to the next that is more than a room's usual swing.
const FALL_K: f64 = 1.05;

/// After such a fall in its first days, a room is taken to need only this share of the heat that it has got.
const YOUNG_SHARE: f64 = 0.7;
/// Without a reading, a room is taken to cool faster than was learned. A factor on the heat capacity.
const CAPACITY_SHARE: f64 = 0.6;

impl Regulator {
    /// The loss as learned or declared.
    fn stated_loss_w_per_k(&self) -> Option<f64> {
        self.learned().map(|(loss, _)| loss).or(self.spec.heating.room.map(|room| room.loss_w_per_k))
    }

    /// The loss by which frost is kept away, or `None` if there is only a guess from the power.
    fn known_loss_w_per_k(&self) -> Option<f64> {
        // The sun and the people that have helped may stay away.
        match (self.stated_loss_w_per_k(), self.balance.net_loss_w_per_k()) {
            (Some(stated), net) => Some(stated.max(1.1 * net.unwrap_or(0.0))),
            (None, net) => net.map(|net| 1.2 * net),
        }
    }

    fn usual_air_k_per_w(&self, loss_w_per_k: f64) -> f64 {
        // A computer alone is too weak to heat the air far beyond the walls, whatever the room.
        let share = if self.spec.heating.element.is_some() { 1.0 } else { 0.3 };
        share * (1.0 / (AIR_TO_WALLS * loss_w_per_k)).min(AIR_MAX_K_PER_W)
    }

    /// Whether the reading has lately changed only seldom.
    pub(super) fn is_slow(&self) -> bool {
        self.plausibility.cadence.interval_s() > SLOW_INTERVAL_S
    }

    /// Whether an element heats by a slow sensor alone. What is learned from that may lack the air's lift altogether.
    pub(super) fn is_blind(&self, outdoor_c: Option<f64>) -> bool {
        self.spec.heating.element.is_some()
            && outdoor_c.is_none()
            && self.is_slow()
            && self.plausibility.step_k() < FINE_K
    }

    /// The part of the unseen rise that is left to the weather.
    pub(super) fn reserve_k(&self, target_c: Option<f64>) -> f64 {
        if self.spec.heating.element.is_none() || self.is_simulated() {
            return 0.0;
        }

        self.reckoning.zip(target_c).map_or(0.0, |(room, target_c)| room.reserve_k(target_c))
    }

    /// Returns `room` with more cautious values after its reading has changed by `change_k`. A fall of the reading
    /// calls for much heat. A slow sensor has not shown how fast the air follows that heat, and a coarse one takes
    /// days to show how little heat the room needs.
    fn warier_after(&self, change_k: f64, outdoor_c: Option<f64>, mut room: HeatStore) -> HeatStore {
        let is_young = self.balance.is_young();
        let has_fallen = change_k < -FALL_K;
        let has_dropped = is_drop(change_k, self.plausibility.step_k());
        if self.is_slow() && (has_dropped || is_young || self.is_blind(outdoor_c)) {
            let share = if has_dropped { 1.0 } else { 0.5 };
            room.air_k_per_w = room.air_k_per_w.max(share * self.usual_air_k_per_w(room.loss_w_per_k));
        }
        if is_young && has_fallen {
            room.holding_w *= YOUNG_SHARE;
        }
        room
    }

    /// How far the room can be below its reading. Only a learned room is heated for a fall that no report has shown
    /// yet.
    pub(super) fn hidden_k(&self) -> f64 {
        let is_reckoned = self.is_slow() && self.room.learned().is_some();
        self.plausibility.step_k() / 2.0 + if is_reckoned { SLOW_HIDES_K } else { QUICK_HIDES_K }
    }

    /// Returns a cautious model of the room, from what is certain. The estimator's best guess may be far off, and so
    /// may an assumption from the radiator's power.
    pub(super) fn wary_room(&self, temperature_c: f64, outdoor_c: Option<f64>) -> HeatStore {
        let by_heat = self.balance.mean_w().unwrap_or(0.0) / USUAL_ABOVE_K;
        // After a day that needed no heat, the balance says that the room loses nothing, and so could take none.
        let least = self.stated_loss_w_per_k().unwrap_or(SMALL_LOSS_W_PER_K / 2.0);
        let loss_w_per_k =
            self.known_loss_w_per_k().map_or(by_heat.max(SMALL_LOSS_W_PER_K), |loss| loss.max(least));

        let above_k = outdoor_c.map(|outdoor_c| temperature_c - outdoor_c);
        let holding_w = match (self.balance.mean_w(), above_k.zip(self.balance.above_k())) {
            (Some(mean_w), weather) => {
                mean_w + loss_w_per_k * weather.map_or(0.0, |(now_k, mean_k)| now_k - mean_k)
            }
            (None, _) => loss_w_per_k * above_k.unwrap_or(USUAL_ABOVE_K),
        };

        let declared_j_per_k = self.spec.heating.room.map(|room| room.capacity_kj_per_k * 1e3);
        let usual_j_per_k = declared_j_per_k.unwrap_or(loss_w_per_k * TIME_CONSTANT_S);
        let (capacity_j_per_k, air_k_per_w) = match self.room.learned() {
            Some(room) => {
                ((room.capacity_kj_per_k * 1e3).min(CAPACITY_FACTOR_MAX * usual_j_per_k), room.air_k_per_w)
            }
            None => (usual_j_per_k, self.usual_air_k_per_w(loss_w_per_k)),
        };
        HeatStore { temperature_c, capacity_j_per_k, loss_w_per_k, holding_w, air_k_per_w, lift_k: 0.0 }
    }

    /// Whether the room is near frost, as read or reckoned. If neither is possible, the room counts as near frost
    /// unless a reading was believed within the last day.
    pub fn may_freeze(&self) -> bool {
        let is_long_unseen = self.plausibility.last_believed().is_none_or(|(_, age_s)| age_s > 86_400.0);
        self.tank.is_none() && self.unseen_c.map_or(is_long_unseen, |c| c < FROST_C + FROST_MARGIN_K + 1.0)
    }

    pub(super) fn follow_unseen(&mut self, inputs: &Inputs<'_>, reading_c: Option<f64>) {
        let before_c = self.reckoning.map(|reckoning| reckoning.reading_c());
        let changed_c = if reading_c == before_c { None } else { reading_c };
        if changed_c.is_some() || before_c.is_none() {
            self.frost_loss_w_per_k = self.known_loss_w_per_k();
        }

        if let Some(reading_c) = changed_c {
            let change = (before_c.map_or(0.0, |c| reading_c - c), self.plausibility.step_k());
            let room =
                self.warier_after(change.0, inputs.outdoor_c, self.wary_room(reading_c, inputs.outdoor_c));
            let now = Reckoning::new(room, inputs.outdoor_c, self.room.recent_w(), change);
            self.reckoning = Some(self.reckoning.map_or(now, |before| now.after(&before)));
        }

        // Without a reading, the room is reckoned as if it had neither sun nor people.
        let reckoned = || {
            let temperature_c = self.unseen_c.unwrap_or(FROST_C + FROST_MARGIN_K);
            let capacity_j_per_k = CAPACITY_SHARE * self.wary_room(temperature_c, None).capacity_j_per_k;
            let mut room = Room { temperature_c, loss_w_per_k: self.frost_loss_w_per_k?, capacity_j_per_k };
            room.step(inputs.computer_w + inputs.element_w, inputs.outdoor_c?, inputs.seconds);
            Some(room.temperature_c)
        };
        self.unseen_c = reading_c.or_else(reckoned);
    }
}
