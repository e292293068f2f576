//! A sensor's last good reading, until when it counts, and what has gone wrong since. Times are counted from the
//! machine's start, so a reading also ages while it sleeps.

use super::doubts::ReadingDoubts;
use super::error::{Flaw, SensorError};
use super::quantity::SensorValue;
use std::time::Duration;
use thermidor_model::heat::Diagnosis;

pub(super) fn since_boot() -> Duration {
    Duration::from_nanos(thermidor_host::clock::boottime_ns())
}

#[derive(Default)]
pub(super) struct LatestReading {
    /// And the time until which it counts.
    value: Option<(SensorValue, Duration)>,
    /// The first of like failures in a row, so that the words stay the same.
    failure: Option<SensorError>,
    /// The failure is a trouble although the value still counts.
    is_told: bool,
    /// An implausibly high temperature that has come after the value, °C.
    pub too_hot_c: Option<f64>,
    pub heard: Option<HeardMessage>,
    /// Of the last message that had a value.
    pub doubts: ReadingDoubts,
}

/// The last message, for `thermidor sensor test`.
#[derive(Clone)]
pub(super) struct HeardMessage {
    /// Its beginning.
    pub text: String,
    pub at: Duration,
    /// Where its value was found, or why it has none.
    pub place: Result<String, Flaw>,
}

impl LatestReading {
    pub(super) fn accept(&mut self, value: SensorValue, until: Duration) {
        let heard = self.heard.take();
        let doubts = std::mem::take(&mut self.doubts);
        *self = Self { value: Some((value, until)), heard, doubts, ..Self::default() };
    }

    /// Garbage is told when it comes again: one bad reading changes nothing.
    pub(super) fn fail(&mut self, error: SensorError) {
        if let SensorError::Unusable { flaw: Flaw::TooHot(celsius, _), .. } = &error {
            self.too_hot_c = Some(*celsius);
        }
        if matches!(error, SensorError::Stale { .. }) {
            self.value = None;
        }
        let first = self.failure.as_ref().filter(|first| first.is_like(&error));
        let is_repeated = first.is_some();
        let was_garbage = first.is_some_and(SensorError::is_garbage);
        let is_garbage = error.is_garbage();
        self.is_told = (is_repeated && self.is_told) || (is_garbage && was_garbage);
        if !is_repeated || (is_garbage && !was_garbage) {
            tracing::warn!("no new reading: {}", error.diagnosis());
            self.failure = Some(error);
        }
    }

    /// The value counts until then at most.
    pub(super) fn limit(&mut self, latest: Duration) {
        if let Some((_, until)) = &mut self.value {
            *until = latest.min(*until);
        }
    }

    pub(super) fn is_heard(&self) -> bool {
        self.value.is_some() || self.failure.is_some()
    }

    /// Whether nothing was heard, or only answers without a value.
    pub(super) fn has_had_no_value(&self) -> bool {
        self.value.is_none()
            && matches!(self.failure, None | Some(SensorError::Unusable { flaw: Flaw::Absent(_), .. }))
    }

    /// The value if it counts, and the trouble. Neither, if it has expired without a failure.
    pub(super) fn at(&self, now: Duration) -> (Option<SensorValue>, Option<Diagnosis>) {
        let value = self.value.as_ref().filter(|(_, until)| now <= *until).map(|(value, _)| value.clone());
        let trouble =
            self.failure.as_ref().filter(|_| self.is_told || value.is_none()).map(SensorError::diagnosis);
        (value, trouble)
    }
}
