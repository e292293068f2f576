//! Memory and processor time of all `thermidor` processes of a home: daemons, guards, ingresses and those of volumes.

use super::home::SizedHome;
use crate::footprint::threads::ThreadCounts;
use crate::footprint::usage::field;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long one round watches the idle homes.
const IDLE_DURATION: Duration = Duration::from_secs(3);

fn pids(home: &SizedHome) -> Result<Vec<u32>> {
    let is_ours =
        |args: &[String]| args.first().is_some_and(|program| Path::new(program).ends_with("thermidor"));
    let pids: Vec<u32> = home.radiators().iter().flat_map(|radiator| radiator.pids_where(is_ours)).collect();
    ensure!(pids.len() > 3 * home.radiators().len(), "only {} processes run in the home", pids.len());
    Ok(pids)
}

/// The sum of a number in a file of `/proc/PID`.
fn sum(pids: &[u32], file: &str, number: impl Fn(&str) -> Result<u64>) -> Result<u64> {
    let of = |pid: &u32| -> Result<u64> {
        let path = format!("/proc/{pid}/{file}");
        number(&std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?)
    };
    pids.iter().map(of).sum()
}

/// Resident memory without the program's pages, which all of them share.
pub fn memory_mib(home: &SizedHome) -> Result<f64> {
    let kib =
        sum(&pids(home)?, "status", |status| Ok(field(status, "RssAnon")? + field(status, "RssShmem")?))?;
    Ok(kib as f64 / 1024.0)
}

/// Watches both homes during the same seconds.
pub fn idle_cpu_percent([small, large]: &[SizedHome; 2]) -> Result<[f64; 2]> {
    let small = pids(small)?;
    let large = pids(large)?;
    let mut counts: BTreeMap<u32, ThreadCounts> = BTreeMap::new();
    let mut cpu_ns = |pids: &[u32]| -> Result<u64> {
        pids.iter().map(|pid| Ok(counts.entry(*pid).or_default().read(*pid)?.cpu_ns)).sum()
    };
    let mut so_far = || -> Result<[u64; 2]> { Ok([cpu_ns(&small)?, cpu_ns(&large)?]) };

    let began = Instant::now();
    let before = so_far()?;
    std::thread::sleep(IDLE_DURATION);
    let seconds = began.elapsed().as_secs_f64();
    let after = so_far()?;
    Ok([0, 1].map(|home: usize| (after[home] - before[home]) as f64 / 1e9 / seconds * 100.0))
}
