//! Counts events that follow one another closely.

use std::time::Duration;
use tokio::time::Instant;

/// The events since the last long gap.
#[derive(Clone, Copy, Default)]
pub(crate) struct Run {
    pub(crate) length: u32,
    pub(crate) last: Option<Instant>,
}

impl Run {
    /// Returns the run with one more event. After a gap of more than `gap_max`, the event begins a new run.
    pub(crate) fn extended(self, now: Instant, gap_max: Duration) -> Self {
        let before = if self.last.is_some_and(|last| now <= last + gap_max) { self.length } else { 0 };
        Self { length: before.saturating_add(1), last: Some(now) }
    }
}
