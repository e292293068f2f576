//! Decides whether a child process still makes progress, by its reports, its I/O and its repeated errors. Pure: times
//! are arguments.

use std::time::Duration;

/// Time limits of a child process. One that gets on has none: a first upload may take weeks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResticTimeouts {
    /// Without any progress.
    pub silence: Duration,
    /// With repeated errors and nothing done in between.
    pub trouble: Duration,
    /// With nothing but processor time as a sign of progress.
    pub longest: Duration,
}

impl Default for ResticTimeouts {
    /// Ten minutes without progress, five with repeated errors, a day of mere computing.
    fn default() -> Self {
        let minutes = |m: u64| Duration::from_secs(m * 60);
        Self { silence: minutes(10), trouble: minutes(5), longest: minutes(24 * 60) }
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
const BYTES_LEAST: u64 = 256 << 10;
/// Bytes that count as progress in the long run: more than a day of renewed locks and of wake-ups needs.
const ADVANCE_LEAST: u64 = 16 << 20;
/// Processor time that counts as progress, in ms: a waiting process needs less in many minutes.
const CPU_LEAST_MS: u64 = 1000;
/// Errors further apart than this are unrelated. restic waits at most a minute before it tries again.
const APART: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Alive,
    /// No progress for too long.
    Stuck,
    Troubled,
    /// It has only computed for too long.
    TooLong,
}

/// Tracks one child process. All times count from its start.
#[derive(Debug)]
pub struct StallDetector {
    patience: ResticTimeouts,
    /// The last sign of life.
    alive: Duration,
    /// The last one that was more than processor time.
    advanced: Duration,
    advanced_bytes: u64,
    seen: ProcessCounters,
    /// Time of the first and of the last repeated error.
    trouble: Option<(Duration, Duration)>,
}

impl StallDetector {
    pub fn new(patience: ResticTimeouts) -> Self {
        let alive = Duration::ZERO;
        let advanced = Duration::ZERO;
        Self { patience, alive, advanced, advanced_bytes: 0, seen: ProcessCounters::default(), trouble: None }
    }

    /// The process reported progress.
    pub fn report_progress(&mut self, now: Duration) {
        (self.alive, self.advanced) = (now, now);
        self.trouble = None;
    }

    /// The process reported an error after which it tries again.
    pub fn report_retry(&mut self, now: Duration) {
        let since = match self.trouble {
            Some((since, last)) if now.saturating_sub(last) < APART => since,
            _ => now,
        };
        self.trouble = Some((since, now));
    }

    /// Decides by the present counters.
    pub fn check(&mut self, now: Duration, sign: ProcessCounters) -> Verdict {
        let bytes = sign.bytes.saturating_sub(self.seen.bytes);
        if bytes >= BYTES_LEAST || sign.cpu_ms.saturating_sub(self.seen.cpu_ms) >= CPU_LEAST_MS {
            self.seen = sign;
            self.alive = now;
        }
        if sign.bytes.saturating_sub(self.advanced_bytes) >= ADVANCE_LEAST {
            (self.advanced, self.advanced_bytes) = (now, sign.bytes);
        }
        if now.saturating_sub(self.advanced) >= self.patience.longest {
            return Verdict::TooLong;
        }
        // Between two tries a process is silent but not stuck.
        if let Some((since, last)) = self.trouble
            && now.saturating_sub(last) < APART
        {
            let too_long = now.saturating_sub(since) >= self.patience.trouble;
            return if too_long { Verdict::Troubled } else { Verdict::Alive };
        }
        let is_stuck = now.saturating_sub(self.alive) >= self.patience.silence;
        if is_stuck { Verdict::Stuck } else { Verdict::Alive }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn detector() -> StallDetector {
        StallDetector::new(ResticTimeouts { silence: S(600), trouble: S(300), longest: S(86_400) })
    }

    fn sign(bytes: u64, cpu_ms: u64) -> ProcessCounters {
        ProcessCounters { bytes, cpu_ms }
    }

    #[test]
    fn only_a_process_without_any_activity_counts_as_stuck() {
        let mut it = detector();
        assert_eq!(it.check(S(599), sign(BYTES_LEAST - 1, 0)), Verdict::Alive);
        assert_eq!(it.check(S(600), sign(BYTES_LEAST - 1, 999)), Verdict::Stuck);
        assert_eq!(it.check(S(600), sign(BYTES_LEAST, 999)), Verdict::Alive);
        assert_eq!(it.check(S(1199), sign(BYTES_LEAST, 1000)), Verdict::Alive);
        assert_eq!(it.check(S(1200), sign(BYTES_LEAST, 1000)), Verdict::Stuck);
        assert_eq!(it.check(S(1200), sign(BYTES_LEAST, 2000)), Verdict::Alive);
        it.report_progress(S(1900));
        assert_eq!(it.check(S(2499), sign(BYTES_LEAST, 2000)), Verdict::Alive);
        assert_eq!(it.check(S(2500), sign(BYTES_LEAST, 2000)), Verdict::Stuck);
    }

    #[test]
    fn retries_without_progress_count_as_trouble() {
        let mut it = detector();
        for n in 0..5 {
            it.report_retry(S(100 + n * 60));
            assert_eq!(it.check(S(100 + n * 60), sign(n << 24, 0)), Verdict::Alive);
        }
        assert_eq!(it.check(S(400), sign(5 << 24, 0)), Verdict::Troubled);
        // A report ends the trouble, and so does a while without an error.
        it.report_progress(S(400));
        it.report_retry(S(410));
        assert_eq!(it.check(S(420), sign(5 << 24, 0)), Verdict::Alive);
        it.report_retry(S(410 + 121));
        assert_eq!(it.check(S(410 + 301), sign(6 << 24, 0)), Verdict::Alive);
    }

    #[test]
    fn a_process_that_gets_on_has_no_time_limit_and_one_that_only_computes_has() {
        let mut it = detector();
        // Three weeks at 1 Mbit/s.
        let end = 21 * 86_400;
        let sent = 21 * 86_400 * 125_000;
        for second in (0..=end).step_by(300) {
            assert_eq!(it.check(S(second), sign(second * 125_000, 0)), Verdict::Alive, "after {second} s");
        }
        assert_eq!(it.check(S(end + 86_399), sign(sent, 1 << 20)), Verdict::Alive);
        assert_eq!(it.check(S(end + 86_400), sign(sent + BYTES_LEAST, 1 << 21)), Verdict::TooLong);
    }
}
