//! Filters out single bad readings of a temperature sensor: the last good reading stands in for a bad one.

/// A sensor on a battery may take this long for its next report.
pub(super) const NEXT_REPORT_S: f64 = 3900.0;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Glitch {
    /// The first bad reading since the last good one, and its age, in seconds.
    first: Option<(f64, f64)>,
    is_repeated: bool,
}

impl Glitch {
    /// Whether `reading` is the first bad reading, handed in again, and still counts as a single one.
    pub fn is_standing(&self, reading: f64) -> bool {
        !self.is_repeated && self.first.is_some_and(|(first, _)| first == reading)
    }

    /// Whether `bad` is a single bad reading, which has stood for `timeout_s` at most. A reading is handed in at every
    /// step, so only another value shows that it is a second one.
    pub fn is_single(&mut self, bad: Option<f64>, seconds: f64, timeout_s: f64) -> bool {
        let Some(bad) = bad else {
            *self = Self::default();
            return false;
        };

        let (first, age_s) = self.first.get_or_insert((bad, 0.0));
        *age_s += seconds;
        self.is_repeated |= first.to_bits() != bad.to_bits() || *age_s > timeout_s;
        !self.is_repeated
    }
}

/// The temperature outdoors, without single bad readings.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outdoors {
    last_c: Option<f64>,
    glitch: Glitch,
}

impl Outdoors {
    /// No weather changes by this much between two reports.
    const JUMP_K: f64 = 10.0;

    /// Takes a reading, and returns the temperature to use.
    pub fn believe(&mut self, reading_c: Option<f64>, seconds: f64) -> Option<f64> {
        let is_near = |c: &f64| self.last_c.is_none_or(|last_c| (c - last_c).abs() < Self::JUMP_K);
        if !self.glitch.is_single(reading_c.filter(|c| !is_near(c)), seconds, NEXT_REPORT_S) {
            self.last_c = reading_c.filter(|c| (-70.0..=60.0).contains(c));
        }
        self.last_c
    }
}
