//! Records that this daemon or its machine is ending, so that the tie-breaker does not take that for a loss.

use super::{Observed, SharedObserved};
use std::time::Instant;
use thermidor_model::tie_breaker::TieReport;

impl Observed {
    /// Whether this radiator's machine is shutting down.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown_began.is_some()
    }

    /// How long the handover has lasted, if the machine is shutting down. That is 0 until it has begun.
    pub fn shutdown_ms(&self) -> Option<u64> {
        self.shutdown_began.map(|began| began.elapsed().as_millis() as u64)
    }

    /// Whether the daemon is about to end.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Returns `None` if the home has no tie-breaker, or it has not been probed yet.
    pub fn tie_report(&self) -> Option<&TieReport> {
        self.tie.as_ref()
    }
}

impl SharedObserved {
    /// Tells the leader and the guard that the machine is shutting down. The handover begins at `handover_at`, unless
    /// [`Self::begin_handover`] is called before.
    pub fn begin_shutdown(&self, handover_at: Instant) {
        self.lock().shutdown_began = Some(handover_at);
        self.request_report();
        self.wake_guard_client();
    }

    /// Ends the wait that [`Self::begin_shutdown`] has announced.
    pub fn begin_handover(&self, now: Instant) {
        self.lock().shutdown_began = Some(now);
    }

    /// Records that the daemon is about to end, so the tie-breaker must not be armed.
    pub fn begin_daemon_exit(&self) {
        self.lock().is_ending = true;
    }

    /// Stores what this radiator knows of the tie-breaker. A change is reported at once.
    pub fn record_tie_report(&self, report: Option<TieReport>) {
        let previous = std::mem::replace(&mut self.lock().tie, report.clone());
        if previous != report {
            self.request_report();
        }
    }
}
