//! What the kernel says of a process in `/proc/PID/stat` (proc(5)).

use std::time::Duration;
use thermidor_host::clock::boottime_ns;

/// A clock tick of user space on Linux, ms.
const TICK_MS: u64 = 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProcessStat {
    /// By a signal.
    pub is_stopped: bool,
    /// Of all its threads.
    pub cpu: Duration,
    /// Since the machine's start.
    started: Duration,
}

impl ProcessStat {
    /// `None` once it has ended.
    pub fn of(pid: u32) -> Option<Self> {
        Self::parse(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The name before the state may contain blanks and brackets.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let time = |at: usize| Some(Duration::from_millis(fields.get(at)?.parse::<u64>().ok()? * TICK_MS));
        Some(Self { is_stopped: *fields.first()? == "T", cpu: time(11)? + time(12)?, started: time(19)? })
    }

    pub fn age(&self) -> Duration {
        Duration::from_nanos(boottime_ns()).saturating_sub(self.started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_and_times_are_found_behind_any_name() {
        let stat = ProcessStat::parse("42 (odd) (name) T 7 42 42 0 -1 0 1 0 0 0 150 50 9 9 20 0 1 0 700 0\n");
        let (cpu, started) = (Duration::from_secs(2), Duration::from_secs(7));
        assert_eq!(stat, Some(ProcessStat { is_stopped: true, cpu, started }));
        assert_eq!(ProcessStat::parse("42 (cut) S 7"), None);
    }
}
