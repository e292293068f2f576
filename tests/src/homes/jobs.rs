//! A home with the service `jobs`, whose rooms are warm or cold by command.

use anyhow::{Context, Result};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::jobs::{JOBS_SERVICE, JOBS_VOLUME};
use thermidor_lab::{Radiator, home_images};
use thermidor_services::docker::{Cgroup, cgroup_of};

/// A room that stays at 15 °C, and wants no heat until it gets a higher target. As a simulated one it counts only its own
/// radiator's work as heat.
pub fn hall(name: &str) -> String {
    format!(
        "  {name}: {{ heats: room, power: 250, comfort: {{ target: 10 }}, \
         sensor: {{ simulated: {{ start: 15, loss_w_per_k: 0.1, capacity_kj_per_k: 1000000, outdoor: 15 }} }} }}\n"
    )
}

pub fn set_cold(home: &Home, radiator: &str, is_cold: bool) -> Result<()> {
    home.run_on(radiator, &["target", radiator, if is_cold { "20" } else { "10" }]).map(drop)
}

/// Forms a home that runs jobs. `more` returns further lines for `services:` and `volumes:`.
pub fn form_with_jobs(test: &str, radiators: &[&str], more: impl Fn(&Home) -> [String; 2]) -> Result<Home> {
    let home = Home::new(crate::lab(test, radiators, &home_images())?, radiators[0]);
    home.form()?;

    let rooms = radiators.iter().map(|name| hall(name)).collect::<String>();
    let [services, volumes] = more(&home);
    home.apply(&format!(
        "home: maison\nradiators:\n{rooms}services:\n{JOBS_SERVICE}{services}volumes:\n{JOBS_VOLUME}{volumes}"
    ))?;

    home.make_small_image()?;
    home.wait(120, "jobs to run", |s| {
        s.runs_on("jobs").is_some() && radiators.iter().all(|it| s.in_sync(it))
    })?;
    Ok(home)
}

/// The control group of the sandboxes that run on a radiator.
pub fn group_of_sandboxes(radiator: &Radiator) -> Result<Cgroup> {
    let is_worker = |words: &[String]| words.iter().any(|word| word.ends_with("work_queue_worker"));
    Ok(cgroup_of(radiator.pids_where(is_worker).pop().context("no sandbox runs")?)?)
}

/// Waits until a group has used less than 0.05 cores for two seconds. Returns when these seconds began.
pub fn wait_until_slow(group: &Cgroup) -> Result<std::time::Instant> {
    let mut samples = Vec::new();
    Ok(until(Duration::from_secs(60), "the tasks to slow down", || {
        std::thread::sleep(Duration::from_millis(250));
        samples.push((std::time::Instant::now(), group.cpu_ns().unwrap_or(u64::MAX)));
        let before = samples.len().checked_sub(9).map(|at| samples[at]);
        Ok(before
            .filter(|(_, ns)| samples[samples.len() - 1].1.abs_diff(*ns) < 100_000_000)
            .map(|(at, _)| at))
    })?)
}
