//! Dead reckoning of a room: estimates from the heat and the weather how its temperature has moved since the reading
//! last changed. A sensor that is stuck, slow or coarse shows none of that, so the estimate limits the heat.

use super::glitch::NEXT_REPORT_S;
use super::store::{HeatStore, air_share};

/// No room is heated by more than this while its reading stays the same.
const RISE_MAX_K: f64 = 2.0;
/// No room's walls are heated by more than this, beyond a step of the sensor, while its reading stays the same.
const WALLS_MAX_K: f64 = 0.9;
/// After a fall the allowed rise is up to this much less, for the room may be as warm as before.
const DOUBT_K: f64 = 1.2;
/// The heat fades over this last part of the allowed rise.
const FADE_K: f64 = 0.4;

/// A reading that falls by more at once may be the last of a sensor that is failing.
const DROP_K: f64 = 0.7;
/// If the room should have swung by this much more than a step of its sensor, a working sensor would have shown it.
const SWING_K: f64 = 1.2;

/// Once a report is overdue, an element leaves this much of the allowed rise to the sun and to milder weather. The
/// first value holds without an `outdoor:` sensor, and the second with one.
const RESERVE_K: [f64; 2] = [1.2, 0.6];
/// Until a report should have come, an element leaves this much of the rise after a drop.
pub(super) const DROP_RESERVE_K: f64 = 0.4;
/// The reserve is this much smaller for each kelvin that the room lacks, or a cold room would stay cold, in K/K.
const RESERVE_PER_LACK: f64 = 1.5;
/// Unless the reading has dropped, the reserve leaves this much of the rise.
const RISE_MIN_K: f64 = 0.5;

/// Whether a reading has fallen by more than the sensor's rounding and the room's cooling explain.
pub(super) fn is_drop(change_k: f64, step_k: f64) -> bool {
    change_k < -DROP_K.max(1.05 * step_k)
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Reckoning {
    /// The room when its reading last changed. What is learned later may come from a sensor that is stuck.
    room: HeatStore,
    outdoor_c: Option<f64>,
    /// The heat of the last minutes: when the reading last changed, and now.
    recent_w: [f64; 2],
    /// How far the walls should have warmed since the reading changed.
    walls_k: f64,
    /// How far the room was from its reading at that time: it had just crossed the edge of a step.
    edge_k: f64,
    /// How far the heat may have lifted the air at that time without the reading showing it.
    lifted_k: f64,
    /// The lowest and the highest rise since the reading changed.
    range_k: [f64; 2],
    rise_max_k: f64,
    walls_max_k: f64,
    /// The heat that keeps the room where it should be now.
    holding_w: f64,
    was_full: bool,
    /// The higher of this reading and the one before.
    warmer_c: f64,
    has_dropped: bool,
    was_curbed: bool,
    age_s: f64,
}

impl Reckoning {
    /// The reading has just changed by `change_k`, and the sensor has steps of `step_k`.
    pub fn new(
        room: HeatStore,
        outdoor_c: Option<f64>,
        recent_w: f64,
        (change_k, step_k): (f64, f64),
    ) -> Self {
        Self {
            room,
            outdoor_c,
            recent_w: [recent_w; 2],
            walls_k: 0.0,
            edge_k: -change_k.clamp(-step_k, step_k) / 2.0,
            lifted_k: 0.0,
            range_k: [0.0; 2],
            rise_max_k: RISE_MAX_K - (-0.7 * change_k - 0.2).clamp(0.0, DOUBT_K),
            walls_max_k: WALLS_MAX_K + step_k,
            holding_w: room.holding_w,
            was_full: false,
            warmer_c: room.temperature_c - change_k.min(0.0),
            has_dropped: is_drop(change_k, step_k),
            was_curbed: false,
            age_s: 0.0,
        }
    }

    /// Takes the previous reckoning into account. If the reading has dropped although heat was lifting the air, that
    /// lift counts against the allowed rise, so that the air is not lifted as far again.
    pub fn after(mut self, before: &Self) -> Self {
        if self.reading_c() < before.reading_c() - DROP_K {
            let shown_w = before.recent_w[0].min(self.holding_w);
            self.lifted_k = self.room.air_k_per_w * (self.recent_w[0] - shown_w).max(0.0);
        }
        self
    }

    pub fn knows_weather(&self) -> bool {
        self.outdoor_c.is_some()
    }

    pub fn reading_c(&self) -> f64 {
        self.room.temperature_c
    }

    /// Advances the estimate by `seconds`, in which the room has got `heat_w`.
    pub fn follow(&mut self, heat_w: f64, outdoor_c: Option<f64>, seconds: f64) {
        self.age_s += seconds;
        let warmer_k = outdoor_c.zip(self.outdoor_c).map_or(0.0, |(now_c, then_c)| now_c - then_c);
        self.holding_w = self.room.holding_at_w(self.reading_c() + self.rise_k() - warmer_k);
        let settling_j_per_k = self.room.capacity_j_per_k + self.room.loss_w_per_k * seconds;
        self.walls_k += (heat_w - self.holding_w) * seconds / settling_j_per_k;
        self.recent_w[1] += (heat_w - self.recent_w[1]) * air_share(seconds);
        self.range_k = [self.range_k[0].min(self.rise_k()), self.range_k[1].max(self.rise_k())];
        self.was_full |= self.headroom_k() <= FADE_K;
    }

    /// How far the room should have warmed since its reading changed. It is negative if the room should have cooled.
    pub fn rise_k(&self) -> f64 {
        self.walls_k + self.room.air_k_per_w * (self.recent_w[1] - self.recent_w[0])
    }

    /// How far the room may be above its reading.
    pub fn above_k(&self) -> f64 {
        self.lifted_k + self.rise_k()
    }

    /// The warmest that the room should have been.
    pub fn highest_c(&self) -> f64 {
        self.reading_c() + self.range_k[1]
    }

    /// Whether a sensor with steps of `step_k` should have answered to the heat.
    pub fn is_unanswered(&self, step_k: f64) -> bool {
        self.was_full
            || (self.was_curbed && !self.knows_weather())
            || self.range_k[1] - self.range_k[0] >= step_k + SWING_K
    }

    /// The rise that is still allowed. The air cools again within minutes, but heat in the walls stays, and the sun
    /// may add to it.
    fn headroom_k(&self) -> f64 {
        (self.rise_max_k - self.above_k()).min(self.walls_max_k - self.walls_k)
    }

    /// The likely temperature. The sensor would have shown one that is more than `hidden_k` below its reading.
    pub fn likely_c(&self, hidden_k: f64) -> f64 {
        self.reading_c() + (self.edge_k + self.rise_k()).max(-hidden_k)
    }

    /// Whether the room has had about all the heat that it gets until its reading moves.
    pub fn was_full(&self) -> bool {
        self.was_full
    }

    pub fn holding_w(&self) -> f64 {
        self.holding_w
    }

    /// The part of the rise that an element must not use. Its bursts come on top of what the weather has added unseen.
    pub fn reserve_k(&self, target_c: f64) -> f64 {
        let reserve_k = match (self.age_s > NEXT_REPORT_S, self.has_dropped) {
            (true, _) => RESERVE_K[usize::from(self.knows_weather())],
            (false, true) => DROP_RESERVE_K,
            (false, false) => 0.0,
        };
        let most_k = self.rise_max_k - if self.has_dropped { 0.0 } else { RISE_MIN_K };
        (reserve_k - RESERVE_PER_LACK * (target_c - self.warmer_c).max(0.0)).min(most_k).max(0.0)
    }

    /// Records whether the heat was curbed: the rise has come up to a reserve that is larger than the one after a
    /// drop. [`Self::was_full`] may then never become true.
    pub fn meet_reserve(&mut self, reserve_k: f64) {
        self.was_curbed |=
            reserve_k > DROP_RESERVE_K && self.rise_max_k - reserve_k - self.above_k() <= FADE_K;
    }

    pub fn was_curbed(&self) -> bool {
        self.was_curbed
    }

    /// The most heat that a radiator of `power_w` may give now.
    pub fn most_w(&self, power_w: f64, reserve_k: f64) -> f64 {
        let headroom_k = self.headroom_k().min(self.rise_max_k - reserve_k - self.above_k());
        (self.holding_w.min(power_w) + power_w * headroom_k / FADE_K).max(0.0)
    }
}
