//! Kills an ingress that hangs; systemd starts the next one. Its heartbeat alone does not tell a hang from a busy
//! machine, which is why this is not left to systemd's watchdog: the kernel is asked what keeps its threads.

use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_ingress::LastBeat;
use thermidor_machine::replaced_program::running_process;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

/// The ingress beats about once a second.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The ingress hangs if all its threads have slept in this many polls without a heartbeat. Polls are counted, not
/// seconds, because the whole machine may have been frozen.
const ASLEEP_POLLS_MAX: u32 = 4;

/// How much processor time the ingress may use without a heartbeat.
const CPU_TIME_MAX: Duration = Duration::from_secs(5);

/// What a thread does; a process does the last of these that any of its threads does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// The thread sleeps, or was stopped.
    Asleep,
    /// The thread has a processor, or waits for one.
    Runnable,
    /// The thread waits for the disk or the kernel, as the next ingress would.
    Blocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Usage {
    activity: Activity,
    /// The processor time since the process has started.
    computed: Duration,
}

impl Usage {
    /// Returns the usage of a process, or `None` if it has ended.
    fn of(pid: Pid) -> Option<Self> {
        let process = Process::new(pid.as_raw_nonzero().get()).ok()?;
        let stat = process.stat().ok()?;
        let computed = Duration::from_millis((stat.utime + stat.stime) * 1000 / procfs::ticks_per_second());

        let threads = process.tasks().ok()?.flatten().flat_map(|thread| thread.stat());
        let activities = threads.map(|thread| match thread.state {
            'R' => Activity::Runnable,
            'D' => Activity::Blocked,
            _ => Activity::Asleep,
        });
        Some(Self { activity: activities.max()?, computed })
    }
}

/// What an ingress has done since its last beat.
#[derive(Debug, Default)]
struct Silence {
    asleep_looks: u32,
    computed_before: Option<Duration>,
}

impl Silence {
    /// Records one more poll without a new heartbeat. Returns whether the ingress hangs.
    fn is_hang(&mut self, usage: Usage, computed_max: Duration) -> bool {
        let computed = usage.computed.saturating_sub(*self.computed_before.get_or_insert(usage.computed));
        self.asleep_looks += u32::from(usage.activity == Activity::Asleep);
        usage.activity != Activity::Blocked
            && (self.asleep_looks >= ASLEEP_POLLS_MAX || computed >= computed_max)
    }
}

/// Kills an ingress that hangs, and says whether it has been silent for a while.
pub struct IngressWatchdog {
    paths: Paths,
    is_silent: watch::Sender<bool>,
    last_seen: Option<(Pid, LastBeat)>,
    silence: Silence,
}

impl IngressWatchdog {
    pub fn new(paths: Paths, is_silent: watch::Sender<bool>) -> Self {
        Self { last_seen: None, silence: Silence::default(), paths, is_silent }
    }
}

impl Worker for IngressWatchdog {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "ingress-watchdog"
    }

    fn interval(&self) -> Option<Duration> {
        Some(slowness::stretched_less(POLL_INTERVAL))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let paths = &self.paths;
        let seen = running_process(paths, "ingress")
            .and_then(|pid| Some((pid, LastBeat::of(&paths.run, pid.as_raw_nonzero().get())?)));
        let before = std::mem::replace(&mut self.last_seen, seen);
        let unchanged = if before == seen { seen } else { None };
        let is_overdue = unchanged.is_some_and(|(_, beat)| beat.is_overdue());
        self.is_silent.send_if_modified(|was| std::mem::replace(was, is_overdue) != is_overdue);

        let Some((pid, _)) = unchanged else {
            self.silence = Silence::default();
            return Ok(());
        };
        let silence = &mut self.silence;
        if Usage::of(pid).is_some_and(|usage| silence.is_hang(usage, slowness::stretched_less(CPU_TIME_MAX)))
        {
            match kill_process(pid, Signal::KILL) {
                Ok(()) => warn!(?silence, "killed the ingress, because it hangs"),
                Err(e) => warn!("the ingress hangs, and can't be killed: {e}"),
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        // The writer of the routes shares this worker's task, which must end when that has stopped.
        self.is_silent.closed().await;
        Err(Stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many polls an ingress is killed that has these activities, and computes for so long between two
    /// polls.
    fn killed_after(activities: &[Activity], computed_ms: u64) -> Option<u64> {
        let mut silence = Silence::default();
        let mut activities = activities.iter().cycle();
        (1..=300_u64).find(|poll| {
            let computed = Duration::from_millis(3_600_000 + poll * computed_ms);
            silence.is_hang(Usage { activity: *activities.next().unwrap(), computed }, CPU_TIME_MAX)
        })
    }

    #[test]
    fn an_ingress_that_sleeps_or_spins_hangs_and_one_that_the_machine_keeps_waiting_does_not() {
        use Activity::{Asleep, Blocked, Runnable};
        assert_eq!(killed_after(&[Asleep], 0), Some(4), "stopped, or in a deadlock");
        assert_eq!(killed_after(&[Runnable, Asleep], 10), Some(8), "its other threads still work");
        assert_eq!(killed_after(&[Runnable], 2_000), Some(4), "in an endless loop");
        assert_eq!(killed_after(&[Runnable], 10), None, "it hardly gets a processor");
        assert_eq!(killed_after(&[Runnable, Blocked], 0), None, "memory is short");
        assert_eq!(killed_after(&[Blocked], 2_000), None, "one thread waits for the disk");
    }

    #[test]
    fn the_kernel_tells_a_process_that_computes_from_one_that_is_stopped() {
        let mut child = std::process::Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let pid = Pid::from_child(&child);
        let becomes = |wanted: fn(Usage) -> bool| {
            (0..6_000).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                Usage::of(pid).is_some_and(wanted)
            })
        };

        let computes = becomes(|usage| usage.activity == Activity::Runnable && !usage.computed.is_zero());
        kill_process(pid, Signal::STOP).unwrap();
        let sleeps = becomes(|usage| usage.activity == Activity::Asleep);
        child.kill().unwrap();
        child.wait().unwrap();

        assert_eq!((computes, sleeps, Usage::of(pid)), (true, true, None));
    }
}
