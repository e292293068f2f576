//! The heat that a room has lost in about the last day. It says less than the estimator, but is never far off,
//! whatever the sensor and however steady the room.

use serde::{Deserialize, Serialize};

const MEMORY_S: f64 = 86_400.0;
/// The balance counts once it has observed the room for this long.
const KNOWN_S: f64 = 6.0 * 3600.0;
/// The air's swings are smoothed over this time.
const SMOOTH_S: f64 = 7200.0;
/// In milder weather sun and people give too much of the heat to tell the loss.
const ABOVE_MIN_K: f64 = 8.0;

/// A room's heat balance, kept as sums in which the past fades.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeatBalance {
    seconds: f64,
    /// What the radiator has given, and the room has not stored.
    lost_j: f64,
    /// The integral of how far the room is above outdoors, or `None` if the weather is not measured.
    above_ks: Option<f64>,
    #[serde(skip)]
    smooth_c: Option<f64>,
}

impl HeatBalance {
    pub(super) fn observe(
        &mut self,
        room_c: f64,
        outdoor_c: Option<f64>,
        heat_w: f64,
        capacity_j_per_k: f64,
        seconds: f64,
    ) {
        let before_c = self.smooth_c.unwrap_or(room_c);
        let warmer_k = (room_c - before_c) * seconds / (SMOOTH_S + seconds);

        let kept = MEMORY_S / (MEMORY_S + seconds);
        let above_ks = outdoor_c.map(|outdoor_c| {
            let above_k = room_c - outdoor_c;
            kept * self.above_ks.unwrap_or(above_k * self.seconds) + above_k * seconds
        });

        *self = Self {
            seconds: kept * self.seconds + seconds,
            lost_j: kept * self.lost_j + heat_w * seconds - capacity_j_per_k * warmer_k,
            above_ks,
            smooth_c: Some(before_c + warmer_k),
        };
    }

    /// Records that the temperature was not followed for a while.
    pub(super) fn gap(&mut self) {
        self.smooth_c = None;
    }

    /// Whether the room has been followed for less than three days.
    pub(super) fn is_young(&self) -> bool {
        self.seconds < MEMORY_S * (1.0 - (-3.0_f64).exp())
    }

    /// The mean heat that holds the room.
    pub(super) fn mean_w(&self) -> Option<f64> {
        (self.seconds >= KNOWN_S).then(|| self.lost_j / self.seconds)
    }

    /// How far the room was above outdoors on average.
    pub(super) fn above_k(&self) -> Option<f64> {
        self.mean_w()?;
        Some(self.above_ks? / self.seconds)
    }

    /// The loss less what sun and people give.
    pub(super) fn net_loss_w_per_k(&self) -> Option<f64> {
        let above_k = self.above_k().filter(|above_k| *above_k >= ABOVE_MIN_K)?;
        Some(self.mean_w()? / above_k).filter(|loss| *loss > 0.0)
    }
}
