//! Decides whether a child process still makes progress, by its reports, its I/O and its repeated errors. Pure: times
//! are arguments.

use std::time::Duration;

/// The timeouts of a child process. A process that makes progress has no limit: a first upload may take weeks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResticTimeouts {
    /// How long a process may go without any progress.
    pub silence: Duration,
    /// How long a process may repeat errors with nothing done in between.
    pub retrying: Duration,
    /// How long processor time may be the only sign of progress.
    pub computing: Duration,
}

impl Default for ResticTimeouts {
    /// Ten minutes without progress, five with repeated errors, a day of mere computing.
    fn default() -> Self {
        let minutes = |m: u64| Duration::from_secs(m * 60);
        Self { silence: minutes(10), retrying: minutes(5), computing: minutes(24 * 60) }
    }
}

/// A process's counters in /proc.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProcessCounters {
    /// Bytes read from and written to files and sockets.
    pub bytes: u64,
    pub cpu_ms: u64,
}

/// Bytes that count as progress: more than repeated requests need.
const PROGRESS_BYTES_MIN: u64 = 256 << 10;
/// Bytes that count as progress in the long run: more than a day of renewed locks and of wake-ups needs.
const ADVANCE_BYTES_MIN: u64 = 16 << 20;
/// Processor time that counts as progress: a waiting process needs less in many minutes.
const PROGRESS_CPU_MIN_MS: u64 = 1000;

/// Errors further apart than this are unrelated. restic waits at most a minute before it tries again.
const RETRY_GAP_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Alive,
    /// The process has made no progress for too long.
    Stuck,
    /// The process has repeated errors for too long.
    Troubled,
    /// The process has only computed for too long.
    TooLong,
}

/// Tracks one child process. All times count from its start.
#[derive(Debug)]
pub struct StallDetector {
    timeouts: ResticTimeouts,
    /// The time of the last sign of life.
    alive_at: Duration,
    /// The time of the last sign of life that was more than processor time.
    advanced_at: Duration,
    advanced_bytes: u64,
    last_counters: ProcessCounters,
    /// Time of the first and of the last repeated error.
    retries: Option<(Duration, Duration)>,
}

impl StallDetector {
    pub fn new(timeouts: ResticTimeouts) -> Self {
        let alive_at = Duration::ZERO;
        let advanced_at = Duration::ZERO;
        Self {
            timeouts,
            alive_at,
            advanced_at,
            advanced_bytes: 0,
            last_counters: ProcessCounters::default(),
            retries: None,
        }
    }

    /// Records that the process has reported progress.
    pub fn report_progress(&mut self, now: Duration) {
        self.alive_at = now;
        self.advanced_at = now;
        self.retries = None;
    }

    /// Records that the process has reported an error after which it tries again.
    pub fn report_retry(&mut self, now: Duration) {
        let since = match self.retries {
            Some((since, last)) if now.saturating_sub(last) < RETRY_GAP_MAX => since,
            _ => now,
        };
        self.retries = Some((since, now));
    }

    /// Decides from the present counters whether the process still makes progress.
    pub fn check(&mut self, now: Duration, counters: ProcessCounters) -> Verdict {
        let new_bytes = counters.bytes.saturating_sub(self.last_counters.bytes);
        let new_cpu_ms = counters.cpu_ms.saturating_sub(self.last_counters.cpu_ms);
        if new_bytes >= PROGRESS_BYTES_MIN || new_cpu_ms >= PROGRESS_CPU_MIN_MS {
            self.last_counters = counters;
            self.alive_at = now;
        }
        if counters.bytes.saturating_sub(self.advanced_bytes) >= ADVANCE_BYTES_MIN {
            self.advanced_at = now;
            self.advanced_bytes = counters.bytes;
        }

        if now.saturating_sub(self.advanced_at) >= self.timeouts.computing {
            return Verdict::TooLong;
        }

        // Between two tries a process is silent but not stuck.
        if let Some((since, last)) = self.retries
            && now.saturating_sub(last) < RETRY_GAP_MAX
        {
            let too_long = now.saturating_sub(since) >= self.timeouts.retrying;
            return if too_long { Verdict::Troubled } else { Verdict::Alive };
        }

        let is_stuck = now.saturating_sub(self.alive_at) >= self.timeouts.silence;
        if is_stuck { Verdict::Stuck } else { Verdict::Alive }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn detector() -> StallDetector {
        StallDetector::new(ResticTimeouts { silence: S(600), retrying: S(300), computing: S(86_400) })
    }

    fn counters(bytes: u64, cpu_ms: u64) -> ProcessCounters {
        ProcessCounters { bytes, cpu_ms }
    }

    #[test]
    fn only_a_process_without_any_activity_counts_as_stuck() {
        let mut it = detector();
        assert_eq!(it.check(S(599), counters(PROGRESS_BYTES_MIN - 1, 0)), Verdict::Alive);
        assert_eq!(it.check(S(600), counters(PROGRESS_BYTES_MIN - 1, 999)), Verdict::Stuck);
        assert_eq!(it.check(S(600), counters(PROGRESS_BYTES_MIN, 999)), Verdict::Alive);
        assert_eq!(it.check(S(1199), counters(PROGRESS_BYTES_MIN, 1000)), Verdict::Alive);
        assert_eq!(it.check(S(1200), counters(PROGRESS_BYTES_MIN, 1000)), Verdict::Stuck);
        assert_eq!(it.check(S(1200), counters(PROGRESS_BYTES_MIN, 2000)), Verdict::Alive);

        it.report_progress(S(1900));
        assert_eq!(it.check(S(2499), counters(PROGRESS_BYTES_MIN, 2000)), Verdict::Alive);
        assert_eq!(it.check(S(2500), counters(PROGRESS_BYTES_MIN, 2000)), Verdict::Stuck);
    }

    #[test]
    fn retries_without_progress_count_as_trouble() {
        let mut it = detector();
        for n in 0..5 {
            it.report_retry(S(100 + n * 60));
            assert_eq!(it.check(S(100 + n * 60), counters(n << 24, 0)), Verdict::Alive);
        }
        assert_eq!(it.check(S(400), counters(5 << 24, 0)), Verdict::Troubled);

        // A report ends the trouble, and so does a while without an error.
        it.report_progress(S(400));
        it.report_retry(S(410));
        assert_eq!(it.check(S(420), counters(5 << 24, 0)), Verdict::Alive);
        it.report_retry(S(410 + 121));
        assert_eq!(it.check(S(410 + 301), counters(6 << 24, 0)), Verdict::Alive);
    }

    #[test]
    fn a_process_that_gets_on_has_no_time_limit_and_one_that_only_computes_has() {
        let mut it = detector();
        // Three weeks at 1 Mbit/s.
        let end = 21 * 86_400;
        let sent = 21 * 86_400 * 125_000;
        for second in (0..=end).step_by(300) {
            assert_eq!(
                it.check(S(second), counters(second * 125_000, 0)),
                Verdict::Alive,
                "after {second} s"
            );
        }

        assert_eq!(it.check(S(end + 86_399), counters(sent, 1 << 20)), Verdict::Alive);
        assert_eq!(it.check(S(end + 86_400), counters(sent + PROGRESS_BYTES_MIN, 1 << 21)), Verdict::TooLong);
    }
}
