//! The example home with nothing to do: what its standbys and its active radiator use.

use super::example_home::{self, STAND_INS, wait_until_healthy};
use super::idle_writes;
use super::usage::{self, Usage};
use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;
use thermidor_tests::homes::provider::MAIL;
use thermidor_tests::setting;

/// The time from the last move until the home counts as idle.
const SETTLE_DELAY: Duration = Duration::from_secs(15);
/// How long all windows last together; `THERMIDOR_BENCH_IDLE_S` overrides it.
const IDLE_S: u64 = 60;
const WINDOWS: u32 = 5;
/// The aim for the memory of all processes on a radiator.
const MEMORY_MAX_MIB: f64 = 20.0;

pub fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let window = Duration::from_secs(setting("THERMIDOR_BENCH_IDLE_S", IDLE_S)?) / WINDOWS;
    ensure!(!window.is_zero(), "THERMIDOR_BENCH_IDLE_S must be at least 1");

    drop_from_cache(&environment.thermidor).context("drop the program from the page cache")?;
    let provider = example_home::form()?;
    let home = &provider.home;
    environment.log(format!("the home of examples/home-mail.yaml: {STAND_INS}"));

    std::thread::sleep(SETTLE_DELAY);
    let before = wait_until_healthy(home)?;
    let radiators = home.lab.radiators();
    let active = radiators.iter().position(|radiator| before.runs_on(MAIL) == Some(radiator.name()));
    let active = active.context("mail runs")?;

    let mut windows = Vec::new();
    for number in 1..=WINDOWS {
        let usages = usage::watch(radiators, &usage::ALL, window)?;
        for (index, (radiator, usage)) in radiators.iter().zip(&usages).enumerate() {
            let role = if index == active { "active" } else { "standby" };
            let leads = if before.leader.as_deref() == Some(radiator.name()) { ", leader" } else { "" };
            usage.log(
                environment,
                &format!("idle {number} of {WINDOWS}, {} ({role}{leads})", radiator.name()),
            );
        }
        windows.push(usages);
    }

    let after = wait_until_healthy(home)?;
    let is_same = after.leader == before.leader && after.runs_on(MAIL) == before.runs_on(MAIL);
    ensure!(is_same, "the home was not at rest: mail has moved, or another radiator leads");

    let mut figures = figures(&windows, active);
    if super::GROUP.wanted_figures()?.contains(&"idle_disk_writes") {
        figures.push(idle_writes::measure(environment, &provider)?);
    }
    Ok(figures)
}

/// Makes the program come from the disk, as after a boot. The kernel holds a file that was just written in large
/// chunks, and maps them whole.
pub fn drop_from_cache(program: &Path) -> io::Result<()> {
    let file = File::open(program)?;
    file.sync_all()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// `windows` has the usage of each radiator in each window; `active` is the index of the one that runs mail.
fn figures(windows: &[Vec<Usage>], active: usize) -> Vec<Figure> {
    let maxima = |is_chosen: &dyn Fn(usize) -> bool, value_of: fn(&Usage) -> f64| -> Vec<f64> {
        let of_window = |usages: &Vec<Usage>| {
            let chosen = usages.iter().enumerate().filter(|(index, _)| is_chosen(*index));
            chosen.map(|(_, usage)| value_of(usage)).fold(0.0, f64::max)
        };
        windows.iter().map(of_window).collect()
    };

    let median = |name, unit, samples: Vec<f64>| Figure::new(name, unit, quantile(&samples, 0.5), samples);
    let is_standby = |index: usize| index != active;
    let is_active = |index: usize| index == active;
    vec![
        median("idle_cpu", "% of a core", maxima(&is_standby, |usage| usage.cpu_percent))
            .with_goal(Bound::AtMost(1.0)),
        median("idle_rss", "MiB", maxima(&is_standby, |usage| usage.memory_mib))
            .with_goal(Bound::AtMost(MEMORY_MAX_MIB)),
        median("idle_active_cpu", "% of a core", maxima(&is_active, |usage| usage.cpu_percent)),
        median("idle_active_rss", "MiB", maxima(&is_active, |usage| usage.memory_mib))
            .with_goal(Bound::AtMost(MEMORY_MAX_MIB)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busier_standby_counts_and_the_active_radiator_apart() {
        let window = |values: [f64; 3]| {
            let usage = |value| Usage { memory_mib: value, cpu_percent: value, ..Usage::default() };
            values.map(usage).to_vec()
        };
        let windows = [window([1.0, 9.0, 2.0]), window([3.0, 5.0, 1.0]), window([4.0, 4.0, 1.0])];
        let values: Vec<f64> = figures(&windows, 1).iter().map(|figure| figure.value).collect();
        assert_eq!(values, [3.0, 3.0, 5.0, 5.0]);
    }
}
