//! `footprint`: the resources of a radiator's processes, idle and under load; and whether a busy machine is mistaken
//! for a dead one.

mod breakdown;
pub(crate) mod example_home;
mod idle;
mod idle_writes;
mod storm;
mod ten_apps;
pub mod threads;
pub mod usage;

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group};
use anyhow::Result;
use std::time::Duration;
use thermidor_lab::ClientProcess;
use thermidor_tests::homes::three_radiators::RecordHome;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "footprint",
    about: "resources of a radiator's processes, and false failovers in a busy home",
    figures: &[
        "idle_cpu",
        "idle_rss",
        "idle_active_cpu",
        "idle_active_rss",
        "idle_disk_writes",
        "ten_apps_wakeups",
        "ten_apps_cpu",
        "ten_apps_standby_rss",
        "ten_apps_leader_unplugged",
        "ten_apps_leader_off",
        "loaded_rss",
        "false_failovers",
        "storm_gap",
    ],
    chosen_by: Some("THERMIDOR_BENCH_FOOTPRINT"),
    run: measure,
};

/// How long the home is measured under load.
const LOAD_DURATION: Duration = Duration::from_secs(30);
/// How long the storm lasts; `THERMIDOR_BENCH_STORM_S` overrides it.
const STORM_S: u64 = 300;

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let is_idle = |name: &&str| name.starts_with("idle");
    let mut figures = if wanted.iter().any(is_idle) { idle::measure(environment)? } else { Vec::new() };

    let is_of_apps = |name: &&str| name.starts_with("ten_apps");
    if wanted.iter().any(is_of_apps) {
        figures.extend(ten_apps::measure(environment)?);
    }

    if !wanted.iter().all(|name| is_idle(name) || is_of_apps(name)) {
        let mut home = RecordHome::form("bench-footprint")?;
        if wanted.contains(&"loaded_rss") {
            figures.push(measure_under_load(environment, &mut home)?);
        }
        if wanted.contains(&"false_failovers") || wanted.contains(&"storm_gap") {
            figures.extend(measure_in_storm(environment, &mut home)?);
        }
    }

    figures.retain(|figure| wanted.contains(&figure.name));
    Ok(figures)
}

/// Measures under load: lines are written, each fsynced on all three radiators before it is acknowledged, and fifty new
/// connections per second arrive at the floating address. The radiator that uses the most counts.
fn measure_under_load(environment: &BenchEnvironment, home: &mut RecordHome) -> Result<Figure> {
    let mut usages = Vec::new();
    let load = |home: &RecordHome| -> Result<()> {
        let to = home.service_address();
        let connecting =
            ClientProcess::start(&home.home.lab, &["connect", "--to", &to, "--every-ms", "20"], &[])?;
        usages = usage::watch(home.home.lab.radiators(), &usage::UNITS, LOAD_DURATION)?;
        drop(connecting);
        Ok(())
    };
    home.audit_during(load)?;

    for (radiator, usage) in home.home.lab.radiators().iter().zip(&usages) {
        usage.log(environment, &format!("loaded, {}", radiator.name()));
    }
    let samples: Vec<f64> = usages.iter().map(|usage| usage.memory_mib).collect();
    Ok(Figure::new("loaded_rss", "MiB", quantile(&samples, 1.0), samples).with_goal(Bound::AtMost(50.0)))
}

fn measure_in_storm(environment: &BenchEnvironment, home: &mut RecordHome) -> Result<[Figure; 2]> {
    let time = Duration::from_secs(setting("THERMIDOR_BENCH_STORM_S", STORM_S)?);
    let storm = storm::run_storm(environment, home, time)?;
    let false_failovers = Figure::new("false_failovers", "", storm.failovers.iter().sum(), storm.failovers);
    let storm_gap = Figure::new("storm_gap", "s", storm.gap_s, vec![storm.gap_s]);
    Ok([false_failovers.with_requirement(Bound::AtMost(0.0)), storm_gap.with_goal(Bound::AtMost(10.0))])
}
