//! Whether a temperature can be believed: it is possible, has not jumped, and is not stuck.

use super::glitch::{Glitch, NEXT_REPORT_S};
use super::limits::TANK_STOP_C;
use super::reckoning::Reckoning;
use serde::{Deserialize, Serialize};
use thermidor_model::heat::Disbelief;

const HOUR_S: f64 = 3600.0;
/// The step that a sensor is assumed to have until it shows a smaller one.
const COARSE_K: f64 = 1.0;
/// A new level is believed after this time if the reading moves.
const SETTLED_S: f64 = 900.0;
/// Mains water is never colder than this.
const MAINS_MIN_C: f64 = 2.0;
/// A reading that has not changed for less than this may only be that of a slow sensor.
const SLOW_S: f64 = 2.0 * HOUR_S;

/// The evidence against a sensor. It is stored, so that a restart does not make a stuck sensor trusted again and
/// repeat the heat that has exposed it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SensorDoubts {
    unchanged_c: Option<f64>,
    expected_k: f64,
    stuck: bool,
    probe: LooseProbe,
}

impl SensorDoubts {
    /// Whether these doubts condemn the sensor and `known` would not. The sums that change in every step don't count.
    pub fn condemn_beyond(&self, known: &Self) -> bool {
        let stuck_at_c = |doubts: &Self| doubts.unchanged_c.filter(|_| doubts.stuck);
        (self.stuck && stuck_at_c(self) != stuck_at_c(known))
            || (self.probe.loose_s.is_some() && known.probe.loose_s.is_none())
    }
}

#[derive(Debug, Clone)]
pub(super) struct Plausibility {
    is_tank: bool,
    /// The last reading that was believed, and its age, in seconds.
    believed: Option<(f64, f64)>,
    latest_c: Option<f64>,
    /// The smallest change that the sensor has shown.
    step_k: f64,
    pub cadence: Cadence,
    unchanged_s: f64,
    /// How far the heat should have raised a tank since the reading last changed.
    expected_k: f64,
    glitch: Glitch,
    /// For how long the last good reading stands in for a single bad one.
    glitch_timeout_s: f64,
    stuck: bool,
    probe: LooseProbe,
    /// How long the readings have been at a level to which they jumped.
    new_level_s: Option<f64>,
}

impl Plausibility {
    /// `stale_s` is for how long a reading counts.
    pub fn new(is_tank: bool, stale_s: f64, doubts: SensorDoubts) -> Self {
        Self {
            is_tank,
            believed: None,
            latest_c: doubts.unchanged_c,
            step_k: COARSE_K,
            cadence: Cadence::default(),
            unchanged_s: 0.0,
            expected_k: doubts.expected_k,
            glitch: Glitch::default(),
            glitch_timeout_s: if is_tank { stale_s } else { stale_s.max(NEXT_REPORT_S) },
            stuck: doubts.stuck,
            probe: doubts.probe,
            new_level_s: None,
        }
    }

    /// Returns the doubts to store. They are the default as long as the sensor responds to heat.
    pub fn doubts(&self) -> SensorDoubts {
        let probe = if self.probe.is_suspect() { self.probe } else { LooseProbe::default() };
        if self.stuck || (self.is_tank && self.expected_k >= 1.0) {
            SensorDoubts { unchanged_c: self.latest_c, expected_k: self.expected_k, stuck: self.stuck, probe }
        } else {
            SensorDoubts { probe, ..SensorDoubts::default() }
        }
    }

    /// Whether a tank has got all the heat that it can take, and waits for its sensor's next report.
    pub fn may_be_hot(&self) -> bool {
        (self.is_tank && self.stuck && self.unchanged_s < SLOW_S)
            || self.probe.loose_s.is_some_and(|loose_s| loose_s < SLOW_S)
    }

    pub fn is_stuck(&self) -> bool {
        self.stuck
    }

    pub fn step_k(&self) -> f64 {
        self.step_k
    }

    /// The last temperature that was believed, in °C, and its age, in seconds.
    pub fn last_believed(&self) -> Option<(f64, f64)> {
        self.believed
    }

    /// Returns the reading if it can be believed. `expected_k` is the rise that the heat of the last `seconds` should
    /// have caused in a tank.
    pub fn check(
        &mut self,
        reading_c: Option<f64>,
        seconds: f64,
        expected_k: f64,
        room: Option<&Reckoning>,
    ) -> Result<Option<f64>, Disbelief> {
        if let Some((_, age_s)) = &mut self.believed {
            *age_s += seconds;
        }
        let Some(reading_c) = reading_c else { return Ok(None) };

        // A sensor may report only twice an hour.
        let reported_s = seconds.max(self.unchanged_s.min(HOUR_S / 2.0));
        let reading_c = self.without_glitch(reading_c, reported_s, seconds);
        if !self.is_possible(reading_c) {
            return Err(Disbelief::Impossible);
        }

        let before_c = self.latest_c.replace(reading_c).unwrap_or(reading_c);
        let change_k = (reading_c - before_c).abs();
        self.cadence.observe((change_k > 0.0).then_some(self.unchanged_s + seconds), seconds);
        if change_k > 0.0 {
            self.step_k = self.step_k.min(change_k);
            self.unchanged_s = 0.0;
            self.expected_k = 0.0;
        } else {
            self.unchanged_s += seconds;
            self.expected_k = (self.expected_k + expected_k).max(0.0);
        }

        self.stuck = change_k == 0.0 && (self.stuck || self.is_stuck_at(reading_c, room));
        if self.is_tank {
            self.probe.observe(reading_c, seconds, expected_k);
        }

        if self.probe.loose_s.is_some_and(|loose_s| loose_s >= SLOW_S) {
            return Err(Disbelief::Loose);
        }
        if self.stuck && !self.may_be_hot() {
            return Err(Disbelief::Stuck);
        }

        if let Some((believed_c, age_s)) = self.believed {
            // The time in which the reading was not believed must not excuse the jump.
            let since_s = if self.new_level_s.is_some() { reported_s } else { reported_s.max(age_s) };
            if !self.can_change(believed_c, reading_c, since_s) {
                let stays = self.can_change(before_c, reading_c, reported_s);
                let level_s = match self.new_level_s {
                    Some(level_s) if stays => level_s + seconds,
                    _ => 0.0,
                };
                self.new_level_s = Some(level_s);
                if level_s < SETTLED_S || self.unchanged_s >= level_s {
                    return Err(Disbelief::Jumped);
                }
            }
        }

        self.believed = Some((reading_c, 0.0));
        self.new_level_s = None;
        Ok(Some(reading_c))
    }

    fn is_possible(&self, reading_c: f64) -> bool {
        let highest_c = if self.is_tank { 110.0 } else { 60.0 };
        (-30.0..=highest_c).contains(&reading_c)
    }

    /// Returns the reading, or the last believed one in place of a single bad reading.
    fn without_glitch(&mut self, reading_c: f64, reported_s: f64, seconds: f64) -> f64 {
        let (Some((believed_c, age_s)), None) = (self.believed, self.new_level_s) else {
            return reading_c;
        };

        // The time for which a bad reading has stood must not excuse it.
        let is_bad = self.glitch.is_standing(reading_c)
            || !self.is_possible(reading_c)
            || !self.can_change(believed_c, reading_c, reported_s.max(age_s));
        let is_single = self.glitch.is_single(is_bad.then_some(reading_c), seconds, self.glitch_timeout_s);
        if is_single && age_s <= self.glitch_timeout_s.max(seconds) { believed_c } else { reading_c }
    }

    /// Whether the temperature can really change so much in that time. An open window cools a room faster than
    /// anything heats it, and drawing water fills a tank with cold water at once.
    fn can_change(&self, from_c: f64, to_c: f64, seconds: f64) -> bool {
        let rise_k = to_c - from_c;
        let hours = seconds / HOUR_S;
        if self.is_tank {
            rise_k <= 15.0 + 20.0 * hours && (to_c >= MAINS_MIN_C || rise_k >= -2.0 - hours)
        } else {
            (-5.0 - 6.0 * hours..=3.0 + 6.0 * hours).contains(&rise_k)
        }
    }

    fn is_fine(&self) -> bool {
        self.step_k < 0.15
    }

    /// Whether the reading has been the same for one of three times, in hours: the first is for a fine sensor, the
    /// second for one with steps of 0.5 K, and the third for a coarser one.
    fn is_unchanged_for(&self, hours: [f64; 3]) -> bool {
        self.unchanged_s >= HOUR_S * hours[usize::from(!self.is_fine()) + usize::from(self.step_k > 0.6)]
    }

    fn is_stuck_at(&self, reading_c: f64, room: Option<&Reckoning>) -> bool {
        if self.is_tank {
            // Time alone must not condemn a cold tank: without heat its reading would never change again.
            return self.expected_k >= (TANK_STOP_C - reading_c).clamp(3.0, 25.0)
                || (self.is_unchanged_for([12.0, 24.0, 24.0]) && reading_c > LUKEWARM_C);
        }

        let should_have_moved =
            room.is_some_and(|room| room.was_full() || room.rise_k() <= -1.5 - 3.0 * self.step_k);
        let hours = if !room.is_some_and(Reckoning::knows_weather) {
            // Milder weather may have made up for the test, if nobody measures it.
            [12.0, 30.0, 48.0]
        } else if self.cadence.interval_s() > HOUR_S / 2.0 {
            // A few rare reports may be the same by chance.
            [12.0, 18.0, 30.0]
        } else {
            [8.0, 18.0, 30.0]
        };
        (should_have_moved && self.is_unchanged_for(hours)) || self.is_unchanged_for([24.0, 72.0, 168.0])
    }

    /// Whether to test the sensor with less heat until the reading changes. A temperature that is held well reads the
    /// same for hours, as with a stuck sensor, but it falls when there is less heat.
    pub fn wants_test(&self, room: Option<&Reckoning>) -> bool {
        self.is_unchanged_for([3.0, 8.0, 12.0]) || (self.owes_answer(room) && self.unchanged_s >= SLOW_S)
    }

    fn owes_answer(&self, room: Option<&Reckoning>) -> bool {
        room.is_some_and(|room| room.is_unanswered(self.step_k))
    }

    /// The share of its usual heat that a room or a tank gets in a test. In mild weather half may still be too much.
    pub fn test_share(&self, room: Option<&Reckoning>) -> f64 {
        // A sensor with steps of whole degrees has let the most heat into the walls, which leaves the least margin for
        // the sun.
        let hours = match room {
            Some(room) if room.was_curbed() && !room.knows_weather() => [3.0; 3],
            _ if self.owes_answer(room) => [3.0, 5.0, 4.0],
            _ => [5.0, 12.0, 18.0],
        };
        if !self.is_tank && self.is_unchanged_for(hours) { 0.0 } else { 0.5 }
    }

    /// Whether the reading has been the same for so long that nothing should be learned from it.
    pub fn is_doubtful(&self, room: Option<&Reckoning>) -> bool {
        let is_suspect = self.is_fine() || self.wants_test(room) || room.is_some_and(Reckoning::was_full);
        self.unchanged_s >= HOUR_S + self.cadence.interval_s() && is_suspect
    }
}

/// Estimates when a reading is new. A sensor's last reading is handed in again at every step, so only its changes tell
/// how often it reports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cadence {
    /// The shortest of the recent times between two changes.
    interval_s: f64,
    /// Time since the sensor has probably reported.
    age_s: f64,
}

impl Cadence {
    /// `changed_after_s` is how long the reading before had lasted, if this one differs.
    pub fn observe(&mut self, changed_after_s: Option<f64>, seconds: f64) {
        self.age_s += seconds;
        if let Some(lasted_s) = changed_after_s {
            self.interval_s = lasted_s.min(1.5 * self.interval_s + 300.0).min(NEXT_REPORT_S);
        }
        if changed_after_s.is_some() || self.age_s >= 1.05 * self.interval_s {
            self.age_s = 0.0;
        }
    }

    pub fn interval_s(&self) -> f64 {
        self.interval_s
    }

    pub fn is_fresh(&self) -> bool {
        self.age_s == 0.0
    }
}

/// The air around a tank is never warmer than this, and a warmer tank would cool by itself.
const LUKEWARM_C: f64 = 35.0;
/// A smaller change is no answer to heat.
const ANSWER_K: f64 = 3.0;
/// The probe counts as loose once this much of the expected rise is missing, and until less than half of it is.
const MISSING_MAX_K: f64 = 20.0;
/// The time constant with which a tank cools.
const COOLING_S: f64 = 5.0 * 86_400.0;

/// Notices a probe that has slipped out of its tank: it shows the air, which moves a little and never answers to heat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct LooseProbe {
    level_c: f64,
    /// How much warmer than its reading the tank may have become.
    missing_k: f64,
    /// For how long `missing_k` has been too high.
    loose_s: Option<f64>,
}

impl LooseProbe {
    /// `expected_k` is the rise that the heat of the last `seconds` should have caused.
    pub fn observe(&mut self, reading_c: f64, seconds: f64, expected_k: f64) {
        self.missing_k = self.missing_k / (1.0 + seconds / COOLING_S) + expected_k;
        let moved_k = (reading_c - self.level_c).abs();
        if moved_k >= ANSWER_K {
            // The move counts twice, because drawn water takes heat that no reading shows.
            self.level_c = reading_c;
            self.missing_k -= 2.0 * moved_k;
        }
        self.missing_k = if reading_c < LUKEWARM_C { self.missing_k.max(0.0) } else { 0.0 };

        let is_loose = self.missing_k >= MISSING_MAX_K * if self.loose_s.is_some() { 0.5 } else { 1.0 };
        self.loose_s = is_loose.then(|| self.loose_s.unwrap_or(0.0) + seconds);
    }

    pub fn is_suspect(&self) -> bool {
        self.missing_k >= ANSWER_K
    }
}
