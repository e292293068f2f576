//! The demo's step in which a real job warms a room.

use super::filler::{ONLY_IDLE, WARM_C, WORK_W, given, temperature_c};
use super::steps::{Demo, SERVICE, ms, title};
use crate::home::Status;
use crate::jobs::{JOBS_SERVICE, JOBS_VOLUME};
use anyhow::{Context, Result};
use std::time::Instant;

/// Each task counts the primes among this many numbers.
const NUMBERS_PER_TASK: u64 = 2_500_000;
const TASKS: u64 = 8;
/// The number of primes up to 20 million.
const PRIMES: u64 = 1_270_607;

impl Demo {
    pub(super) fn heat_by_job(&mut self) -> Result<()> {
        title("The cold room again: this time a job warms it, and counts the primes up to 20 million");
        let status = self.home.wait(30, "mail to run", |s| s.runs_on(SERVICE).is_some())?;
        let room = self.other_radiator(status.runs_on(SERVICE).context("mail runs")?)?;

        let yaml =
            self.with_cold_room(&room).replace("\nservices:\n", &format!("\nservices:\n{JOBS_SERVICE}"));
        self.home.apply(&yaml.replace("\nvolumes:\n", &format!("\nvolumes:\n{JOBS_VOLUME}")))?;
        self.home.make_small_image()?;
        self.home.wait(90, "the service jobs to run", |s| s.runs_on("jobs").is_some())?;
        let cold_c = temperature_c(
            &self.home.wait(30, "the room to be cold", |s| temperature_c(s, &room) < WARM_C)?,
            &room,
        );

        let began = Instant::now();
        let count = format!(
            "seq $((TASK * {NUMBERS_PER_TASK} + 1)) $((TASK * {NUMBERS_PER_TASK} + {NUMBERS_PER_TASK})) | factor | grep -c ': [0-9]*$' >out/primes"
        );
        let job = self.home.run_job(&["--tasks", &format!("0-{}", TASKS - 1)], &count)?;
        self.home
            .wait(60, "the job to heat the cold room", |s| given(s, &room).useful_work > WORK_W)
            .context(ONLY_IDLE)?;
        self.home.run_here(&["job", "ls"])?;

        let is_warmer = |s: &Status| temperature_c(s, &room) >= cold_c + 0.5;
        let warmer = self.home.wait(120, "the room to be warmer", is_warmer).context(ONLY_IDLE)?;
        let observed = format!("{room} went from {cold_c:.1} to {:.1} °C", temperature_c(&warmer, &room));
        self.ledger.claim(
            "a job warms a room, without plain load",
            given(&warmer, &room).plain_load == 0.0,
            observed,
        );

        // The job would slow down as the room gets warm.
        self.home.run_here(&["target", &room, "28"])?;
        self.home
            .wait_for_job(240, &job, "to end", |line| line.done + line.failed == TASKS)
            .context(ONLY_IDLE)?;
        self.ledger.time("until the job is done", ms(began));

        let folder = self.home.lab.radiator(self.home.current_radiator())?.dir().join("primes");
        self.home.run_here(&["job", "get", &job, &folder.to_string_lossy()])?;
        let primes_of_task = |task| {
            anyhow::Ok(std::fs::read_to_string(folder.join(format!("{task}/primes")))?.trim().parse::<u64>()?)
        };
        let primes = (0..TASKS).map(primes_of_task).sum::<Result<u64>>()?;
        self.ledger.claim("the job's result is right", primes == PRIMES, format!("{primes} primes"));

        self.home.run_here(&["target", &room, "auto"])?;
        self.home.apply(&self.yaml())?;
        self.home.wait(60, "the service jobs to end", |s| s.service("jobs").is_none())?;
        self.home.run_here(&["volume", "rm", "jobs", "--yes"]).map(drop)
    }
}
