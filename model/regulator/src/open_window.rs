//! Pauses heating while a window is open, by its sensor or by how fast the room cools.

use thermidor_model::heat::Inputs;

const PAUSE_MAX_S: f64 = 1800.0;
const FALL_K_PER_S: f64 = 3.0 / 3600.0;
/// A rise that ends the pause: more than a reading flickers by.
const RISE_K: f64 = 0.15;
/// The shortest time over which a fall is measured.
const MEASURE_S: f64 = 300.0;
/// A room's air cools by a kelvin within minutes when it gets this much less heat, in watts.
const AIR_W_PER_K: f64 = 100.0;
/// How long the air takes to cool after it gets less heat.
const AIR_S: f64 = 1200.0;

#[derive(Debug, Clone, Default)]
pub(super) struct OpenWindow {
    /// How long the window has been open, or `None` if it is closed.
    open_s: Option<f64>,
    /// Time until a fall counts again.
    cooldown_s: f64,
    lowest_c: f64,
    /// The temperature from which a fall is measured, and its age, in seconds.
    earlier: Option<(f64, f64)>,
    /// The heat to which the air is used.
    accustomed_w: f64,
    /// The most that the air has lately lacked of `accustomed_w`. An element may be on again before the fall is read.
    missed_w: f64,
}

impl OpenWindow {
    /// Whether heating pauses. `step_k` is the sensor's resolution, and `interval_s` the time between its reports.
    pub fn pauses(
        &mut self,
        inputs: &Inputs<'_>,
        temperature_c: Option<f64>,
        step_k: f64,
        interval_s: f64,
    ) -> bool {
        let falls = self.falls(inputs, temperature_c, step_k, interval_s);
        self.cooldown_s = (self.cooldown_s - inputs.seconds).max(0.0);

        let open_s = self.open_s.map_or(0.0, |open_s| open_s + inputs.seconds);
        let is_open = match (inputs.window_open, temperature_c) {
            (Some(is_open), _) => is_open,
            (None, Some(c)) if self.open_s.is_some() => open_s < PAUSE_MAX_S && c < self.lowest_c + RISE_K,
            (None, _) => falls && self.cooldown_s == 0.0,
        };

        if let Some(c) = temperature_c {
            self.lowest_c = if self.open_s.is_some() { self.lowest_c.min(c) } else { c };
        }
        if is_open {
            self.cooldown_s = PAUSE_MAX_S;
        }
        self.open_s = is_open.then_some(open_s);
        is_open && open_s < PAUSE_MAX_S
    }

    /// Whether a window is open or was a short time ago: the room then shows nothing of its usual self.
    pub fn disturbs(&self) -> bool {
        self.cooldown_s > 0.0
    }

    fn falls(
        &mut self,
        inputs: &Inputs<'_>,
        temperature_c: Option<f64>,
        step_k: f64,
        interval_s: f64,
    ) -> bool {
        let heat_w = inputs.computer_w + inputs.element_w;
        let missed_w = (self.accustomed_w - heat_w).max(0.0);
        let fading = 1.0 / (1.0 + inputs.seconds / (AIR_S + interval_s));
        self.accustomed_w = heat_w + missed_w * fading;
        self.missed_w = missed_w.max(self.missed_w * fading);

        let (Some(now_c), Some((earlier_c, age_s))) = (temperature_c, self.earlier) else {
            self.earlier = temperature_c.map(|c| (c, 0.0));
            return false;
        };

        let fall_k = earlier_c - now_c;
        let age_s = age_s + inputs.seconds;
        let is_measured = age_s >= MEASURE_S && fall_k != 0.0;
        self.earlier = Some(if is_measured { (now_c, 0.0) } else { (earlier_c, age_s) });

        let usual_k =
            (1.5 * step_k).max(FALL_K_PER_S * age_s.clamp(MEASURE_S, interval_s.max(4.0 * MEASURE_S)));
        fall_k > usual_k + self.missed_w / AIR_W_PER_K
    }
}
