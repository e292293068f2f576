//! The mean demand of the next hours, by which services are placed. Like the demand it is negative when it is too
//! warm.

use super::store::HeatStore;
use super::targets::Targets;

const AHEAD_S: f64 = 4.0 * 3600.0;
/// The number of moments at which the target is looked up.
const SAMPLES: u32 = 4;
const SMOOTH_S: f64 = 900.0;

#[derive(Debug, Clone, Default)]
pub(super) struct Outlook {
    /// The last result, in watts, and the target at that time, in °C.
    last: Option<(f64, f64)>,
}

impl Outlook {
    /// The heat that takes `store` to the mean target of the next hours and keeps it there. It follows the
    /// temperature slowly, and a new target at once.
    pub fn mean_w(&mut self, targets: &Targets<'_>, target_c: f64, store: &HeatStore, seconds: f64) -> f64 {
        let later_c = |sample: u32| targets.in_s((f64::from(sample) + 0.5) * AHEAD_S / f64::from(SAMPLES));
        let mean_c = (0..SAMPLES).filter_map(later_c).sum::<f64>() / f64::from(SAMPLES);
        let mut mean_w = store.needs_w(mean_c, AHEAD_S);

        if let Some((last_w, _)) = self.last.filter(|(_, last_c)| *last_c == target_c) {
            mean_w = last_w + (mean_w - last_w) * seconds / (SMOOTH_S + seconds);
        }
        self.last = Some((mean_w, target_c));
        mean_w
    }
}
