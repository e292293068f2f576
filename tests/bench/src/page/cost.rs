//! What open pages cost: memory on the radiator that serves them, and processor time on all.

use crate::footprint::threads::ThreadCounts;
use crate::footprint::usage::field;
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;

pub fn daemon(radiator: &Radiator) -> Vec<u32> {
    radiator.pids_of("run")
}

pub fn page_processes(radiator: &Radiator) -> Vec<u32> {
    radiator.pids_where(|args| args.iter().any(|arg| arg == "page-process"))
}

/// The memory of some processes, in MiB.
#[derive(Debug, Clone, Copy, Default)]
pub struct Memory {
    /// Each shared page is divided among the processes that map it.
    pub proportional: f64,
    pub anonymous: f64,
}

pub fn memory(pids: &[u32]) -> Result<Memory> {
    let mut sum = Memory::default();
    for pid in pids {
        let path = format!("/proc/{pid}/smaps_rollup");
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        sum.proportional += field(&text, "Pss")? as f64 / 1024.0;
        sum.anonymous += field(&text, "Anonymous")? as f64 / 1024.0;
    }
    Ok(sum)
}

/// Processor time, in percent of a core.
#[derive(Debug, Clone, Copy)]
pub struct Processor {
    pub daemons: f64,
    pub pages: f64,
}

pub fn processor(radiators: &[Radiator], window: Duration) -> Result<Processor> {
    let watched = |pids: fn(&Radiator) -> Vec<u32>| {
        Vec::from_iter(radiators.iter().flat_map(pids).map(|pid| (pid, ThreadCounts::default())))
    };
    let mut daemons = watched(daemon);
    let mut pages = watched(page_processes);
    let mut sample = || anyhow::Ok([used_ns(&mut daemons)?, used_ns(&mut pages)?]);

    let before = sample()?;
    let began = Instant::now();
    let mut after = before;
    // Each sample also counts threads that will have ended by the last one.
    while began.elapsed() < window {
        std::thread::sleep(Duration::from_secs(1));
        after = sample()?;
    }

    let percent =
        |at: usize| 100.0 * after[at].saturating_sub(before[at]) as f64 / began.elapsed().as_nanos() as f64;
    Ok(Processor { daemons: percent(0), pages: percent(1) })
}

fn used_ns(processes: &mut [(u32, ThreadCounts)]) -> Result<u64> {
    processes.iter_mut().map(|(pid, threads)| Ok(threads.read(*pid)?.cpu_ns)).sum()
}
