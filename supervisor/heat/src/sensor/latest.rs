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
    /// The last good value, and the time until which it counts.
    value: Option<(SensorValue, Duration)>,
    /// The first of a row of similar failures, so that the error's text stays the same.
    failure: Option<SensorError>,
    /// Whether the failure is reported although the value still counts.
    is_reported: bool,
    /// An implausibly high temperature that has come after the value.
    pub too_hot_c: Option<f64>,
    pub received: Option<ReceivedMessage>,
    /// The doubts about the last message that had a value.
    pub doubts: ReadingDoubts,
}

/// The last message, for `thermidor sensor test`.
#[derive(Clone)]
pub(super) struct ReceivedMessage {
    /// The beginning of the message.
    pub text: String,
    pub at: Duration,
    /// Where its value was found, or why it has none.
    pub place: Result<String, Flaw>,
}

impl LatestReading {
    pub(super) fn accept(&mut self, value: SensorValue, until: Duration) {
        let received = self.received.take();
        let doubts = std::mem::take(&mut self.doubts);
        *self = Self { value: Some((value, until)), received, doubts, ..Self::default() };
    }

    /// Records a failure. Garbage is reported only when it comes again, so one bad reading changes nothing.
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
        self.is_reported = (is_repeated && self.is_reported) || (is_garbage && was_garbage);

        if !is_repeated || (is_garbage && !was_garbage) {
            tracing::warn!("no new reading: {}", error.diagnosis());
            self.failure = Some(error);
        }
    }

    /// Lets the value count until `latest` at most.
    pub(super) fn limit(&mut self, latest: Duration) {
        if let Some((_, until)) = &mut self.value {
            *until = latest.min(*until);
        }
    }

    pub(super) fn has_result(&self) -> bool {
        self.value.is_some() || self.failure.is_some()
    }

    /// Whether nothing was received, or only responses without a value.
    pub(super) fn has_had_no_value(&self) -> bool {
        self.value.is_none()
            && matches!(self.failure, None | Some(SensorError::Unusable { flaw: Flaw::Absent(_), .. }))
    }

    /// Returns the value if it counts, and the error. Both are `None` if the value has expired without a failure.
    pub(super) fn at(&self, now: Duration) -> (Option<SensorValue>, Option<Diagnosis>) {
        let value = self.value.as_ref().filter(|(_, until)| now <= *until).map(|(value, _)| value.clone());
        let must_report = self.is_reported || value.is_none();
        let error = if must_report { self.failure.as_ref().map(SensorError::diagnosis) } else { None };
        (value, error)
    }
}
