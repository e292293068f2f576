//! `jobs`: what the queue costs beside `xargs -P`, how it scales, how soon a warm room slows tasks, and how exact the
//! ledger is.

use super::figures::{Bound, Figure};
use super::{BenchEnvironment, Group};
use anyhow::Result;
use std::time::{Duration, Instant};
use thermidor_lab::home::Home;
use thermidor_lab::jobs::SMALL_IMAGE;
use thermidor_tests::homes::jobs::{form_with_jobs, group_of_sandboxes, set_cold, wait_until_slow};

pub const GROUP: Group = Group {
    name: "jobs",
    about: "batch jobs on two radiators, compared with the same containers under xargs",
    figures: &["jobs_60_tasks", "jobs_6000_empty_tasks", "jobs_slow_down", "jobs_ledger_error"],
    chosen_by: None,
    run: measure,
};

const RADIATORS: [&str; 2] = ["salon", "bureau"];
const TASKS: usize = 60;
/// The radiators share this machine's cores, so tasks that computed would only measure those.
const TASK: &str = "sleep 10";

/// Returns the seconds from the command until all tasks are done.
fn seconds_of(home: &Home, tasks: usize, line: &str) -> Result<f64> {
    let began = Instant::now();
    let job = home.run_job(&["--tasks", &tasks.to_string()], line)?;
    home.wait_for_job(3600, &job, "to be done", |line| line.done == line.tasks)?;
    let took = began.elapsed().as_secs_f64();
    home.run_here(&["job", "rm", &job, "--yes"])?;
    Ok(took)
}

fn seconds_of_xargs(home: &Home) -> Result<f64> {
    let began = Instant::now();
    let slots = RADIATORS.len() * std::thread::available_parallelism()?.get();
    let script = format!(
        "seq {TASKS} | xargs -P {slots} -I N docker run --rm --network none {SMALL_IMAGE} sh -c '{TASK}'"
    );
    home.lab.radiator(RADIATORS[0])?.run("sh", &["-c", &script])?;
    Ok(began.elapsed().as_secs_f64())
}

/// Returns the seconds until tasks take less than 0.05 cores in a warm room, and the percentage by which the ledger
/// then differs from the kernel.
fn warm_room(home: &Home) -> Result<(f64, f64)> {
    set_cold(home, RADIATORS[0], true)?;
    let job = home.run_job(&["--tasks", "8"], "while :; do :; done")?;
    home.wait_for_job(120, &job, "to compute", |line| line.energy.core_s > 30.0)?;
    let group = group_of_sandboxes(home.lab.radiator(RADIATORS[0])?)?;

    let began = Instant::now();
    set_cold(home, RADIATORS[0], false)?;
    let slowed = wait_until_slow(&group)?.saturating_duration_since(began);

    // A radiator reports every five seconds.
    std::thread::sleep(Duration::from_secs(6));
    let counted_ns = home.job(&job)?.energy.core_s * 1e9;
    let error = (counted_ns / group.cpu_ns()? as f64 - 1.0).abs();
    home.run_here(&["job", "rm", &job, "--yes"])?;
    Ok((slowed.as_secs_f64(), 100.0 * error))
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let home = form_with_jobs("bench-jobs", &RADIATORS, |_| Default::default())?;
    let (slowed, error) = warm_room(&home)?;

    RADIATORS.iter().try_for_each(|name| set_cold(&home, name, true))?;
    let ours = seconds_of(&home, TASKS, TASK)?;
    let xargs = seconds_of_xargs(&home)?;
    environment.log(format!("{TASKS} tasks took {ours:.1} s, and {xargs:.1} s under xargs"));
    let few = seconds_of(&home, 600, ":")?;
    let many = seconds_of(&home, 6000, ":")?;

    let once = |name, unit, value| Figure::new(name, unit, value, vec![value]);
    Ok(vec![
        once("jobs_60_tasks", "s", ours)
            .with_baseline("xargs -P", xargs, vec![xargs])
            .with_goal(Bound::RatioAtMost(1.15)),
        once("jobs_6000_empty_tasks", "s", many)
            .with_baseline("600 tasks", few, vec![few])
            .with_goal(Bound::RatioAtMost(10.0)),
        once("jobs_slow_down", "s", slowed).with_goal(Bound::AtMost(5.0)),
        once("jobs_ledger_error", "%", error).with_goal(Bound::AtMost(5.0)),
    ])
}
