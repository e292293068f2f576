//! Counts events that follow one another closely.

use std::time::Duration;
use tokio::time::Instant;

/// The events since the last long pause.
#[derive(Clone, Copy, Default)]
pub(crate) struct Run {
    pub(crate) length: u32,
    pub(crate) last: Option<Instant>,
}

impl Run {
    /// With one more event, which begins a new run after a pause of more than `pause_max`.
    pub(crate) fn extended(self, now: Instant, pause_max: Duration) -> Self {
        let before = if self.last.is_some_and(|last| now <= last + pause_max) { self.length } else { 0 };
        Self { length: before.saturating_add(1), last: Some(now) }
    }
}
