//! What the kernel says of a process in `/proc/PID/stat` (proc(5)).

use procfs::process::Process;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProcessStat {
    /// Whether a signal has stopped the process.
    pub is_stopped: bool,
    /// The processor time of all its threads.
    pub cpu: Duration,
    /// When the process started, counted from the machine's start.
    started: Duration,
}

impl ProcessStat {
    /// Returns `None` if the process has ended.
    pub fn of(pid: u32) -> Option<Self> {
        let stat = Process::new(pid.try_into().ok()?).ok()?.stat().ok()?;
        let time = |ticks: u64| Duration::from_millis(ticks * 1000 / procfs::ticks_per_second());
        Some(Self {
            is_stopped: stat.state == 'T',
            cpu: time(stat.utime + stat.stime),
            started: time(stat.starttime),
        })
    }

    pub fn age(&self) -> Duration {
        Duration::from_nanos(boottime_ns()).saturating_sub(self.started)
    }
}
