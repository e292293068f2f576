//! The clocks of the machine: one that nobody can set, and the wall clock.

use rustix::time::{ClockId, clock_gettime};
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns CLOCK_BOOTTIME, which also runs while the machine sleeps, and never jumps with the wall clock.
pub fn boottime_ns() -> u64 {
    nanoseconds(ClockId::Boottime)
}

/// How long the machine has slept since its start. The clock that stands still during sleep is read last, so that a
/// delay between the two readings makes the result smaller, never larger.
pub fn suspended_ns() -> u64 {
    let boot = boottime_ns();
    boot.saturating_sub(nanoseconds(ClockId::Monotonic))
}

/// Returns the wall clock's time since 1970, or 0 if it is set to an earlier date. Use it only for times that people
/// read, and for intervals of minutes and more.
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The processor time that this thread has used.
pub fn thread_cpu_ns() -> u64 {
    nanoseconds(ClockId::ThreadCPUTime)
}

fn nanoseconds(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    // These clocks start at 0 and have no negative times.
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn each_clock_has_its_own_zero_and_unit() {
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime_s: f64 = uptime.split_whitespace().next().unwrap().parse().unwrap();
        let before = boottime_ns();
        let slept = suspended_ns();
        assert!((before as f64 / 1e9 - uptime_s).abs() < 60.0, "{before} ns, and an uptime of {uptime_s} s");

        std::thread::sleep(Duration::from_millis(20));
        assert!(boottime_ns() - before >= 20_000_000);
        assert!(suspended_ns().abs_diff(slept) < 1_000_000_000, "the machine did not sleep");

        // The bounds are the years 2020 and 2200.
        assert!((1_577_836_800_000..7_258_118_400_000).contains(&unix_ms()));
    }
}
