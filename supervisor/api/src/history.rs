//! The history of a radiator's temperatures and heat.

use serde::{Deserialize, Serialize};
use thermidor_model::heat::{Activity, ByClass};
use thermidor_model::name::UnixMs;

/// The home keeps one point for each interval of this length.
pub const STEP_MS: u64 = 300_000;

/// The longest time span that one request covers.
pub const CHUNK_MS: u64 = 31 * 86_400_000;

/// The number of whole months that the home keeps, besides the present one.
pub const KEPT_MONTHS: usize = 25;

/// An upper bound for the age of a point that is kept.
pub const KEPT_MS: u64 = (KEPT_MONTHS as u64 + 1) * CHUNK_MS;

/// The means of a span of time. `None` was unknown for all of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct HistoryPoint {
    /// Its beginning.
    pub at_ms: UnixMs,
    pub temperature_c: Option<f64>,
    pub target_c: Option<f64>,
    pub outdoor_c: Option<f64>,
    pub demand_w: Option<f64>,
    pub given_w: ByClass,
    /// At its end.
    pub activity: Activity,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HistoryChunk {
    /// The points in the order of time. There are none for a time in which the radiator did not run.
    pub points: Vec<HistoryPoint>,
    /// Whether the radiator itself has answered, so that no later point exists.
    pub is_current: bool,
}

/// Accumulates the weighted mean of several points.
#[derive(Debug, Clone, Copy, Default)]
pub struct PointMean {
    /// The sum and the weight of each of [`HistoryPoint::values`].
    sums: [(f64, f64); 8],
    activity: Activity,
}

impl HistoryPoint {
    /// Returns the three temperatures, then the five powers.
    pub fn values(&self) -> [Option<f64>; 8] {
        let ByClass { services, useful_work, plain_load, element } = self.given_w;
        [
            self.temperature_c,
            self.target_c,
            self.outdoor_c,
            self.demand_w,
            Some(services),
            Some(useful_work),
            Some(plain_load),
            Some(element),
        ]
    }

    pub fn of_values(at_ms: UnixMs, values: [Option<f64>; 8], activity: Activity) -> Self {
        let [temperature_c, target_c, outdoor_c, demand_w, given_w @ ..] = values;
        let [services, useful_work, plain_load, element] = given_w.map(Option::unwrap_or_default);
        let given_w = ByClass { services, useful_work, plain_load, element };
        Self { at_ms, temperature_c, target_c, outdoor_c, demand_w, given_w, activity }
    }
}

impl PointMean {
    pub fn add(&mut self, point: &HistoryPoint, weight: f64) {
        for ((sum, weights), value) in self.sums.iter_mut().zip(point.values()) {
            if let Some(value) = value.filter(|value| value.is_finite()) {
                *sum += weight * value;
                *weights += weight;
            }
        }
        self.activity = point.activity;
    }

    /// Returns the mean, rounded to hundredths.
    pub fn point(&self, at_ms: UnixMs) -> HistoryPoint {
        let mean =
            |(sum, weights): (f64, f64)| (weights > 0.0).then(|| (100.0 * sum / weights).round() / 100.0);
        HistoryPoint::of_values(at_ms, self.sums.map(mean), self.activity)
    }
}
