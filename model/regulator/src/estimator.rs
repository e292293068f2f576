//! Estimates a room's heat loss, heat capacity and free heat from how its temperature reacts.

use super::store::air_share;
use serde::{Deserialize, Serialize};

/// Length of one observation.
const WINDOW_S: f64 = 900.0;
/// After a longer time between two readings the observation starts again.
const GAP_S: f64 = 1800.0;
/// Observations before the estimate counts as learned.
const WINDOWS_MIN: u32 = 16;
/// An estimate counts as learned if its standard deviation is below this share of it.
const DOUBT_MAX: f64 = 0.2;
/// An estimate that differs by more than this factor from the assumed value is not used.
const FACTOR_MAX: f64 = 16.0;

/// Minutes of the day in which the sun may shine into a room.
const DAYLIGHT: std::ops::Range<u16> = 6 * 60..21 * 60;
/// How far heat lifts the air of an ordinary room above its walls.
const AIR_K_PER_W: f64 = 0.004;

// The unknowns. `HEAT` and `LOSS` are 1/C and H/C as multiples of the assumed values; `GAINS` and `SUN` are in K/h.
// `AIR` is a multiple of `AIR_K_PER_W`.
const TEMPERATURE: usize = 0;
const HEAT: usize = 1;
const LOSS: usize = 2;
const GAINS: usize = 3;
const SUN: usize = 4;
const AIR: usize = 5;
const UNKNOWNS: usize = 6;

/// What is known of a room.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LearnedRoom {
    /// The heat loss, or `None` if it is not learned. Learning it takes an outdoor temperature.
    pub loss_w_per_k: Option<f64>,
    pub capacity_kj_per_k: f64,
    /// How far heat lifts the air above the walls.
    #[serde(default)]
    pub air_k_per_w: f64,
}

/// A Kalman filter on `dT/dt = Q/C - (H/C)·(T - T_out) + gains + sun + R·dq/dt`, where `q` is the heat `Q` of the
/// last minutes: light air is warm long before heavy walls are. The gains change over days, the sun within hours
/// and only by day. Without an outdoor temperature the gains stand for the weather too.
#[derive(Debug, Clone, PartialEq)]
pub struct RoomEstimator {
    assumed_loss_w_per_k: f64,
    assumed_capacity_j_per_k: f64,
    /// The estimate of each unknown.
    x: [f64; UNKNOWNS],
    /// The covariance of the estimates.
    p: [[f64; UNKNOWNS]; UNKNOWNS],
    /// The heat of the last minutes.
    recent_w: f64,
    is_fresh: bool,
    /// How far the room should have warmed since the sensor has reported.
    unreported_k: f64,
    windows: u32,
    sensor_step_k: f64,
    loss_w_per_k: f64,
    capacity_j_per_k: f64,
    learned: Option<LearnedRoom>,
    /// The latest outdoor temperature, or the room's first temperature if there never was one.
    outdoor_c: Option<f64>,
    outdoor_is_measured: bool,
    observation: Option<RoomObservation>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct RoomObservation {
    seconds: f64,
    heat_j: f64,
    above_ks: f64,
    /// The change of `recent_w`.
    recent_change_w: f64,
}

impl RoomEstimator {
    /// Starts from what was learned earlier, or else from the assumed values.
    pub fn new(loss_w_per_k: f64, capacity_j_per_k: f64, earlier: Option<LearnedRoom>) -> Self {
        let loss_w_per_k = loss_w_per_k.max(0.01);
        let capacity_j_per_k = capacity_j_per_k.max(1.0);
        let mut room = Self {
            assumed_loss_w_per_k: loss_w_per_k,
            assumed_capacity_j_per_k: capacity_j_per_k,
            x: [0.0, 1.0, 1.0, 0.0, 0.0, 0.5],
            p: [[0.0; UNKNOWNS]; UNKNOWNS],
            recent_w: 0.0,
            is_fresh: true,
            unreported_k: 0.0,
            windows: 0,
            sensor_step_k: 0.0,
            loss_w_per_k,
            capacity_j_per_k,
            learned: None,
            outdoor_c: None,
            outdoor_is_measured: true,
            observation: None,
        };
        room.p[HEAT][HEAT] = 1.0;
        room.p[LOSS][LOSS] = 1.0;
        room.p[GAINS][GAINS] = 0.003;
        room.p[AIR][AIR] = 1.0;

        if let Some(earlier) = earlier {
            room.resume_from(earlier);
        }
        room.update_best_guess();
        room
    }

    /// Adopts an earlier estimate, unless it is implausibly far from the assumed values.
    fn resume_from(&mut self, earlier: LearnedRoom) {
        let heat = self.assumed_capacity_j_per_k / (earlier.capacity_kj_per_k * 1e3);
        let loss = heat * earlier.loss_w_per_k.map_or(1.0, |loss| loss / self.assumed_loss_w_per_k);
        if !is_sane(heat) || !is_sane(loss / heat) {
            return;
        }

        self.learned = Some(earlier);
        self.x[HEAT] = heat;
        self.x[LOSS] = loss;
        self.x[AIR] = bounded_air(earlier.air_k_per_w / AIR_K_PER_W);

        let loss_doubt = if earlier.loss_w_per_k.is_some() { 0.1 } else { 1.0 };
        self.p[AIR][AIR] = 0.1;
        self.p[HEAT][HEAT] = (0.1 * heat).powi(2);
        self.p[LOSS][LOSS] = (loss * loss_doubt).powi(2);
    }

    /// Adds the last `seconds`: the heat given, the present temperature, and the temperature outdoors.
    pub fn observe(
        &mut self,
        temperature_c: f64,
        outdoor_c: Option<f64>,
        heat_w: f64,
        seconds: f64,
        minute_of_day: u16,
    ) {
        if self.outdoor_is_measured != outdoor_c.is_some() {
            self.outdoor_is_measured = outdoor_c.is_some();
            self.p[GAINS][GAINS] += 0.25;
        }
        let outdoor_c = outdoor_c.or(self.outdoor_c).unwrap_or(temperature_c);
        self.outdoor_c = Some(outdoor_c);

        let is_continuous = seconds <= GAP_S;
        if !is_continuous {
            self.observation = None;
        }
        let Some(observed) = &mut self.observation else {
            if self.is_fresh {
                self.begin_at(temperature_c);
            }
            return;
        };

        observed.seconds += seconds;
        observed.heat_j += heat_w * seconds;
        observed.above_ks += (temperature_c - outdoor_c) * seconds;

        if observed.seconds >= WINDOW_S && self.is_fresh {
            let observed = std::mem::take(observed);
            self.predict(observed, DAYLIGHT.contains(&minute_of_day));
            self.correct(temperature_c);
            self.conclude();
        }
    }

    /// Records the sensor's resolution, and whether it has just reported.
    pub(super) fn set_sensor(&mut self, step_k: f64, is_fresh: bool) {
        self.sensor_step_k = step_k;
        self.is_fresh = is_fresh;
    }

    /// Follows the heat of the last `seconds`, also while nothing is learned.
    pub(super) fn follow_heat(&mut self, heat_w: f64, reading_c: Option<f64>, seconds: f64) {
        let recent_change_w = (heat_w - self.recent_w) * air_share(seconds);
        self.recent_w += recent_change_w;
        if let Some(observed) = &mut self.observation {
            observed.recent_change_w += recent_change_w;
        }

        self.unreported_k = match reading_c {
            Some(c) if !self.is_fresh => {
                let spare_w = heat_w + self.sun_w() - self.holding_w(c);
                self.unreported_k
                    + self.air_k_per_w() * recent_change_w
                    + spare_w * seconds / self.capacity_j_per_k
            }
            _ => 0.0,
        };
    }

    /// How far the room should have warmed since the sensor has reported, beyond what its rounding hides.
    pub(super) fn unreported_k(&self) -> f64 {
        let hidden_k = self.sensor_step_k.min(0.1) / 2.0;
        self.unreported_k - self.unreported_k.clamp(-hidden_k, hidden_k)
    }

    /// How far heat lifts the air above the walls.
    pub(super) fn air_k_per_w(&self) -> f64 {
        AIR_K_PER_W * bounded_air(self.x[AIR])
    }

    /// The heat of the last minutes.
    pub(super) fn recent_w(&self) -> f64 {
        self.recent_w
    }

    /// Drops the current observation, after a gap in the readings or while a window is open.
    pub fn gap(&mut self) {
        self.observation = None;
    }

    fn begin_at(&mut self, temperature_c: f64) {
        self.x[TEMPERATURE] = temperature_c;
        self.p[TEMPERATURE] = [0.0; UNKNOWNS];
        for row in &mut self.p {
            row[TEMPERATURE] = 0.0;
        }
        self.p[TEMPERATURE][TEMPERATURE] = 0.01;
        self.observation = Some(RoomObservation::default());
    }

    fn predict(&mut self, observed: RoomObservation, daylight: bool) {
        let hours = observed.seconds / 3600.0;
        let heated_k = observed.heat_j / self.assumed_capacity_j_per_k;
        let lost_k = observed.above_ks * self.assumed_loss_w_per_k / self.assumed_capacity_j_per_k;
        let fading = 1.0 / (1.0 + hours * if daylight { 0.2 } else { 2.0 });
        let lifted_k = observed.recent_change_w * AIR_K_PER_W;
        let advance = |v: &mut [f64; UNKNOWNS]| {
            v[TEMPERATURE] += lifted_k * v[AIR];
            v[TEMPERATURE] += heated_k * v[HEAT] - lost_k * v[LOSS] + hours * (v[GAINS] + v[SUN]);
            v[SUN] *= fading;
        };

        advance(&mut self.x);
        self.p.iter_mut().for_each(advance);
        self.p = std::array::from_fn(|i| std::array::from_fn(|j| self.p[j][i]));
        self.p.iter_mut().for_each(advance);

        // Each unknown gains this much variance in an hour.
        let gains = if self.outdoor_is_measured { 2e-6 } else { 5e-4 };
        let drift = [1e-4, 4e-6, 4e-6, gains, if daylight { 2e-2 } else { 2e-4 }, 1e-5];
        for (i, variance) in drift.into_iter().enumerate() {
            self.p[i][i] += variance * hours;
        }

        // Real air never follows in exactly the assumed time.
        self.p[TEMPERATURE][TEMPERATURE] += (0.1 * lifted_k * self.x[AIR]).powi(2);
    }

    fn correct(&mut self, temperature_c: f64) {
        // Rounding errs the same way many times in a row, so it weighs more than noise of its size.
        let sensor_variance = (self.sensor_step_k.powi(2) / 3.0).max(0.0025);
        let shared = self.p[TEMPERATURE];
        let error = temperature_c - self.x[TEMPERATURE];
        // What is far from the expected, such as a door left open, counts as a poor reading.
        let weight = 1.0 / (shared[TEMPERATURE] + sensor_variance).max(error * error / 9.0);

        for (i, row) in self.p.iter_mut().enumerate() {
            self.x[i] += shared[i] * weight * error;
            for (cell, other) in row.iter_mut().zip(shared) {
                *cell -= shared[i] * other * weight;
            }
        }

        if error.abs() > 1.0 {
            self.begin_at(temperature_c);
        }
    }

    fn update_best_guess(&mut self) {
        let heat = bounded(self.x[HEAT]);
        self.loss_w_per_k = self.assumed_loss_w_per_k * bounded(self.x[LOSS] / heat);
        self.capacity_j_per_k = self.assumed_capacity_j_per_k / heat;
    }

    fn conclude(&mut self) {
        self.update_best_guess();
        self.windows = self.windows.saturating_add(1);
        let is_sure = |i: usize| self.p[i][i] < (DOUBT_MAX * self.x[i]).powi(2);
        if self.windows >= WINDOWS_MIN && is_sure(HEAT) && is_sane(self.x[HEAT]) {
            let knows_loss =
                self.outdoor_is_measured && is_sure(LOSS) && is_sane(self.x[LOSS] / self.x[HEAT]);
            let earlier = self.learned.and_then(|room| room.loss_w_per_k);
            self.learned = Some(LearnedRoom {
                loss_w_per_k: knows_loss.then(|| self.loss_w_per_k()).or(earlier),
                capacity_kj_per_k: self.capacity_j_per_k() / 1e3,
                air_k_per_w: self.air_k_per_w(),
            });
        }
    }

    /// The latest estimate that was sure and plausible.
    pub fn learned(&self) -> Option<LearnedRoom> {
        self.learned
    }

    /// The best guess of the heat loss, sure or not.
    pub fn loss_w_per_k(&self) -> f64 {
        self.loss_w_per_k
    }

    /// The best guess of the heat capacity, sure or not.
    pub fn capacity_j_per_k(&self) -> f64 {
        self.capacity_j_per_k
    }

    /// The heat that keeps the room at a temperature in the present weather without sun.
    pub fn holding_w(&self, at_c: f64) -> f64 {
        let lost_w = self.loss_w_per_k() * (at_c - self.outdoor_c.unwrap_or(at_c));
        lost_w - self.x[GAINS] * self.capacity_j_per_k() / 3600.0
    }

    /// Heat that comes and goes within hours.
    pub fn sun_w(&self) -> f64 {
        self.x[SUN] * self.capacity_j_per_k() / 3600.0
    }
}

fn is_sane(factor: f64) -> bool {
    (1.0 / FACTOR_MAX..=FACTOR_MAX).contains(&factor)
}

fn bounded_air(factor: f64) -> f64 {
    factor.clamp(0.0, 5.0)
}

fn bounded(factor: f64) -> f64 {
    factor.clamp(1.0 / FACTOR_MAX, FACTOR_MAX)
}
