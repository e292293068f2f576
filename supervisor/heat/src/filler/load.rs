//! Plain load: threads that compute for a share of each period, at the lowest priority of the machine.

use parking_lot::Mutex;
use std::hint::black_box;
use std::io;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::clock::thread_cpu_ns;
use thermidor_host::cpu_cgroup::CpuGroup;

/// The period is no multiple of a clock tick, because the kernel samples busy time at ticks.
const PERIOD: Duration = Duration::from_millis(97);

/// The name of the load's control group, and of its unit if there is systemd.
const GROUP: &str = "thermidor-filler";

const NICEST: i32 = 19;

/// How many cores to keep busy, and until when.
type Pace = Arc<Mutex<(f64, Instant)>>;

pub(super) struct PlainLoad {
    pace: Pace,
    threads: usize,
    group: Option<CpuGroup>,
}

impl PlainLoad {
    /// Lowers the priority of this process. Call it before other threads start, because they inherit the priority.
    pub fn at_lowest_priority() -> io::Result<Self> {
        rustix::process::setpriority_process(None, NICEST)?;

        let group = CpuGroup::enter_top_level(GROUP).and_then(|group| group.make_idle().map(|()| group));
        if let Err(e) = &group {
            tracing::warn!(
                "plain load has no control group of its own, so it yields only within the daemon's: {e}"
            );
            let pid = std::process::id().to_string();
            match Command::new("chrt").args(["--idle", "--pid", "0", &pid]).status() {
                Ok(status) if status.success() => {}
                failed => tracing::warn!("can't give plain load the idle policy with chrt: {failed:?}"),
            }
        }

        Ok(Self { pace: Arc::new(Mutex::new((0.0, Instant::now()))), threads: 0, group: group.ok() })
    }

    /// Keeps so many cores busy for this time. Each thread watches the time itself.
    pub fn make(&mut self, cores: f64, time: Duration) -> io::Result<()> {
        // systemd resets the idle policy when it reloads its units.
        if let Some(group) = &self.group {
            group.make_idle()?;
        }

        *self.pace.lock() = (cores, Instant::now() + time);
        let needed = (cores.ceil() as usize).min(std::thread::available_parallelism()?.get());
        while self.threads < needed {
            let pace = self.pace.clone();
            let number = self.threads;
            std::thread::Builder::new().name("load".into()).spawn(move || keep_busy(&pace, number))?;
            self.threads += 1;
        }
        Ok(())
    }
}

/// All threads but the last are busy all the time, which leaves whole cores to others.
fn keep_busy(pace: &Pace, number: usize) {
    loop {
        let began = Instant::now();
        let cpu_before_ns = thread_cpu_ns();
        let (cores, until) = *pace.lock();
        let share = if began < until { (cores - number as f64).clamp(0.0, 1.0) } else { 0.0 };

        let busy = PERIOD.mul_f64(share);
        while Duration::from_nanos(thread_cpu_ns() - cpu_before_ns) < busy && began.elapsed() < PERIOD {
            compute();
        }
        std::thread::sleep(PERIOD.saturating_sub(began.elapsed()));
    }
}

/// Does a fraction of a millisecond of arithmetic, in a few cache lines, so that it takes no memory bandwidth.
fn compute() {
    let mut numbers = black_box([1.0_f64; 16]);
    for _ in 0..2000 {
        for number in &mut numbers {
            *number = *number * 0.999 + 0.002;
        }
    }
    black_box(numbers);
}
