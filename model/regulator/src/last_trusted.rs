//! What was known of a room when its sensor was last trusted. This is stored, since the sensor may still be lost after
//! a restart.

use serde::{Deserialize, Serialize};
use thermidor_model::heat::Inputs;
use thermidor_model::name::UnixMs;

/// The recent heat is a mean in which the past fades with this time constant.
const RECENT_S: f64 = 6.0 * 3600.0;

/// A room that is not frozen reads at least this much in °F.
pub(super) const FREEZING_F: f64 = 32.0;
/// Readings that rise beyond this are taken to be in °F, from a frozen room that has thawed.
const HOTTEST_C: f64 = 50.0;
/// A reading that is further from the last one may be in another unit.
const SAME_UNIT_K: f64 = 5.0;

/// A room that needs heat although `outdoor:` reads this much higher casts doubt on that sensor.
const WARMER_OUTDOORS_K: f64 = 2.0;
/// A room that is colder than this counts as needing heat, whatever its target.
const COLD_ROOM_C: f64 = 12.0;

/// A sensor that comes and goes is stored as lost at most this often.
const STORE_LOSS_INTERVAL_MS: u64 = 600_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastTrusted {
    /// The last trusted reading, or `None` if the sensor has never given one.
    pub(super) reading: Option<TrustedReading>,
    /// The time of that reading, or of the first step without any.
    since_ms: Option<UnixMs>,
    /// The time that has passed since `since_ms`.
    pub(super) age_s: f64,
    /// The mean of the heat that the room has wanted and got until then.
    pub(super) heat_w: f64,
    /// `heat_w` when the reading last changed. A stuck sensor has held the heat back since then.
    pub(super) heat_at_change_w: Option<f64>,
    /// The weight of the mean in `heat_w`.
    observed_s: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct TrustedReading {
    pub room_c: f64,
    pub target_c: Option<f64>,
    /// The readings have come here, step by step, from one that can't be in °F.
    is_celsius: bool,
    /// The room was too cold for what `outdoor:` said, which may be in °F or hang in the sun.
    pub contradicts_outdoors: bool,
}

impl LastTrusted {
    /// Takes a trusted reading. `heat_w` is the wanted heat that was given since the last step.
    pub(super) fn renew(&mut self, inputs: &Inputs<'_>, room_c: f64, target_c: Option<f64>, heat_w: f64) {
        self.observed_s = self.observed_s * RECENT_S / (RECENT_S + inputs.seconds) + inputs.seconds;
        if self.observed_s > 0.0 {
            self.heat_w += (heat_w - self.heat_w) * inputs.seconds / self.observed_s;
        }
        if self.reading.is_some_and(|last| last.room_c != room_c) {
            self.heat_at_change_w = Some(self.heat_w);
        }

        let needs_heat = room_c < COLD_ROOM_C || target_c.is_some_and(|target_c| room_c < target_c + 1.0);
        let is_warmer_outdoors = inputs.outdoor_c.is_some_and(|c| c > room_c + WARMER_OUTDOORS_K);
        self.reading = Some(TrustedReading {
            room_c,
            target_c,
            is_celsius: room_c < FREEZING_F || (room_c <= HOTTEST_C && self.continues_in_celsius(room_c)),
            contradicts_outdoors: needs_heat && is_warmer_outdoors,
        });
        self.since_ms = Some(inputs.unix_ms);
        self.age_s = 0.0;
    }

    /// Counts a step without a trusted reading. The wall clock adds the time for which the daemon was away.
    pub(super) fn grow_older(&mut self, inputs: &Inputs<'_>) {
        let since_ms = *self.since_ms.get_or_insert(inputs.unix_ms);
        let by_clock_s = inputs.unix_ms.saturating_sub(since_ms) as f64 / 1e3;
        self.age_s = (self.age_s + inputs.seconds).max(by_clock_s);
    }

    /// Whether a reading is near the last trusted one, and that was in °C.
    pub(super) fn continues_in_celsius(&self, reading: f64) -> bool {
        let continues =
            |last: TrustedReading| last.is_celsius && (reading - last.room_c).abs() <= SAME_UNIT_K;
        self.reading.is_some_and(continues)
    }

    /// Whether the sensor is lost, and `stored` was not saved at about the time of that loss.
    pub(super) fn is_lost_after(&self, stored: &Self) -> bool {
        let is_later =
            |(lost_ms, stored_ms): (UnixMs, UnixMs)| lost_ms.abs_diff(stored_ms) > STORE_LOSS_INTERVAL_MS;
        self.age_s > 0.0 && self.since_ms.zip(stored.since_ms).is_none_or(is_later)
    }
}
