//! Resources of processes, from the kernel: memory, processor time and wake-ups.

use super::breakdown::Breakdown;
use super::threads::{Scheduled, ThreadCounts};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;

/// The commands of daemon, guard and ingress.
pub const UNITS: [&str; 3] = ["run", "guard", "ingress"];
/// All that may run on a radiator at rest.
pub const ALL: [&str; 8] = [
    "run",
    "guard",
    "ingress",
    "volume-process",
    "volume-watchdog",
    "write-back-process",
    "filler",
    "page-process",
];

/// Clock ticks per second in `/proc`; the same on every Linux machine.
pub const TICKS: f64 = 100.0;

/// The resources of one process, since its start.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct ProcessSample {
    /// Resident private memory.
    own_kib: u64,
    /// The program's pages that the process has locked. The kernel can drop all others.
    locked_kib: u64,
    threads: Scheduled,
    ticks: u64,
    /// The time of the process's children that have ended. The kernel has this only in ticks.
    children_ticks: u64,
}

/// The resources of a radiator during a measurement.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Usage {
    /// Anonymous and locked memory.
    pub memory_mib: f64,
    /// Processor time, in percent of a core.
    pub cpu_percent: f64,
    pub wakeups_per_s: f64,
    /// A line with the values of each process.
    pub each: Vec<String>,
}

impl Usage {
    /// Prints the usage under a heading.
    pub fn log(&self, environment: &BenchEnvironment, heading: &str) {
        let Self { memory_mib, cpu_percent, wakeups_per_s, each } = self;
        environment.log(format!(
            "{heading}: {memory_mib:.1} MiB, {cpu_percent:.2} % of a core, {wakeups_per_s:.0} wake-ups/s"
        ));
        for line in each {
            environment.log(format!("  {line}"));
        }
    }
}

impl ProcessSample {
    /// The seconds of processor time since `before`, including the time of ended children.
    fn cpu_s_since(&self, before: &Self) -> f64 {
        let of_threads = self.threads.cpu_ns.saturating_sub(before.threads.cpu_ns) as f64 / 1e9;
        // A thread that lives between two samples shows only in the ticks.
        // User and kernel time may each be one too high.
        let at_least = (self.ticks - before.ticks).saturating_sub(2) as f64 / TICKS;
        of_threads.max(at_least) + (self.children_ticks - before.children_ticks) as f64 / TICKS
    }
}

/// The first number of a field in `/proc/PID/status` or `/proc/PID/io`.
pub fn field(text: &str, name: &str) -> Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let word = line.and_then(|rest| rest.split_whitespace().next());
    word.and_then(|word| word.parse().ok()).with_context(|| format!("no number at {name}"))
}

/// Time in user and kernel mode, from fields 14 and 15 of `/proc/PID/stat`.
pub fn ticks(stat: &str) -> Result<u64> {
    ticks_from(stat, 14)
}

/// The sum of that field and the next. The second field may contain spaces and parentheses.
pub fn ticks_from(stat: &str, field: usize) -> Result<u64> {
    let (_, rest) = stat.rsplit_once(')').context("no name in stat")?;
    let number =
        |field: usize| rest.split_whitespace().nth(field - 3).and_then(|word| word.parse::<u64>().ok());
    Ok(number(field).context("no user time in stat")?
        + number(field + 1).context("no kernel time in stat")?)
}

/// A process, and the samples that were taken of it.
struct WatchedProcess {
    verb: &'static str,
    pid: u32,
    threads: ThreadCounts,
    samples: Vec<ProcessSample>,
    /// The breakdown of its memory after the last sample.
    breakdown: Breakdown,
}

impl WatchedProcess {
    fn new(verb: &'static str, pid: u32) -> Self {
        Self {
            verb,
            pid,
            threads: ThreadCounts::default(),
            samples: Vec::new(),
            breakdown: Breakdown::default(),
        }
    }

    fn sample(&mut self) -> Result<()> {
        let verb = self.verb;
        let pid = self.pid;
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).with_context(|| format!("read {path}: has `{verb}` ended?"))
        };
        let status = read("status")?;
        let stat = read("stat")?;

        self.samples.push(ProcessSample {
            own_kib: field(&status, "RssAnon")? + field(&status, "RssShmem")?,
            locked_kib: if field(&status, "VmLck")? > 0 { field(&status, "RssFile")? } else { 0 },
            threads: self.threads.read(pid)?,
            ticks: ticks(&stat)?,
            children_ticks: ticks_from(&stat, 16)?,
        });
        Ok(())
    }
}

/// A radiator's processes with these commands.
fn processes(radiator: &Radiator, verbs: &[&'static str]) -> Result<Vec<WatchedProcess>> {
    let mut watched = Vec::new();
    for &verb in verbs {
        let pids = radiator.pids_of(verb);
        let name = radiator.name();
        let count = pids.len();
        ensure!(count == 1 || !UNITS.contains(&verb), "{name} runs {count} processes of {verb}");
        watched.extend(pids.into_iter().map(|pid| WatchedProcess::new(verb, pid)));
    }
    Ok(watched)
}

/// Returns what the processes have used together between their first sample and their last.
fn combined_usage(processes: &[WatchedProcess], seconds: f64) -> Usage {
    let resident_kib = |sample: usize| {
        let all = || processes.iter().map(|process| process.samples[sample]);
        all().map(|used| used.own_kib).sum::<u64>() + all().map(|used| used.locked_kib).max().unwrap_or(0)
    };
    let samples = processes.first().map_or(0, |process| process.samples.len());
    let memory_mib = (0..samples).map(resident_kib).max().unwrap_or(0) as f64 / 1024.0;

    let mut usage = Usage { memory_mib, ..Usage::default() };
    for process in processes {
        let from = &process.samples[0];
        let to = &process.samples[samples - 1];
        let cpu_percent = to.cpu_s_since(from) / seconds * 100.0;
        let wakeups_per_s = to.threads.wakeups.saturating_sub(from.threads.wakeups) as f64 / seconds;
        usage.wakeups_per_s += wakeups_per_s;
        usage.cpu_percent += cpu_percent;
        usage.each.push(format!(
            "{:<15} {:>4.1} MiB own ({}), {:>4.1} MiB locked, {cpu_percent:.3} %, {wakeups_per_s:.1} wake-ups/s",
            process.verb,
            to.own_kib as f64 / 1024.0,
            process.breakdown,
            to.locked_kib as f64 / 1024.0,
        ));
    }
    usage
}

/// Measures the radiators' processes with these commands for this time. Memory is the maximum of one sample a second.
pub fn watch(radiators: &[Radiator], verbs: &[&'static str], window: Duration) -> Result<Vec<Usage>> {
    let mut all = radiators.iter().map(|radiator| processes(radiator, verbs)).collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    loop {
        let passed = began.elapsed();
        all.iter_mut().flatten().try_for_each(WatchedProcess::sample)?;
        if passed > window {
            for process in all.iter_mut().flatten() {
                process.breakdown = Breakdown::of(process.pid)?;
            }
            return Ok(all.iter().map(|own| combined_usage(own, passed.as_secs_f64())).collect());
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_statistics_are_parsed() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 3 4 20 0 9 0 100 1 2";
        assert_eq!(ticks(stat).unwrap(), 300);
        assert_eq!(ticks_from(stat, 16).unwrap(), 7);
        assert!(ticks("42 nonsense").is_err());

        let status = "Name:\tx\nRssAnon:\t    4100 kB\nRssFile:\t   900 kB\n";
        assert_eq!(field(status, "RssAnon").unwrap(), 4100);
        assert!(field(status, "RssShmem").is_err());
        assert_eq!(field("write_bytes: 4096\ncancelled_write_bytes: 1\n", "write_bytes").unwrap(), 4096);
    }

    #[test]
    fn pages_of_the_program_count_once_and_the_time_of_all_adds_up() {
        let process = |last: ProcessSample| WatchedProcess {
            samples: vec![ProcessSample::default(), last],
            ..WatchedProcess::new("run", 1)
        };
        let threads = Scheduled { cpu_ns: 250_000_000, wakeups: 30 };
        let one = ProcessSample { own_kib: 1024, locked_kib: 8192, threads, ticks: 26, children_ticks: 25 };
        let with_unseen_threads =
            ProcessSample { own_kib: 2048, locked_kib: 4096, ticks: 52, ..ProcessSample::default() };

        let usage = combined_usage(&[process(one), process(with_unseen_threads)], 2.0);
        assert_eq!((usage.memory_mib, usage.cpu_percent), (11.0, 50.0));
        assert_eq!(usage.wakeups_per_s, 15.0);
        assert!(usage.each[0].ends_with("25.000 %, 15.0 wake-ups/s"), "{:?}", usage.each);
    }

    #[test]
    fn this_process_is_read() {
        let mut process = WatchedProcess::new("test", std::process::id());
        process.sample().unwrap();
        let used = process.samples[0];
        assert!(used.own_kib > 0 && used.locked_kib == 0 && used.threads.cpu_ns > 0, "{used:?}");
    }
}
