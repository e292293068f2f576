//! A storm: all machines are busy, lose packets and freeze for short times. No radiator is away for long, so there
//! must be no failover.

use crate::group::BenchEnvironment;
use crate::processes::busy_loops;
use anyhow::{Context, Result};
use rand::RngExt;
use rustix::process::{getpriority_process, setpriority_process};
use std::time::{Duration, Instant};
use thermidor_api::{client, request};
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State};
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const BUSY_LOOPS_PER_CORE: usize = 8;
/// Percentage of the packets from each radiator and the client that are lost.
const LOST_PERCENT: u8 = 10;

const FREEZE_MAX_MS: u64 = 400;
const FREEZE_MIN_MS: u64 = 50;
/// The priority of the thread that freezes machines, so that the load does not make freezes longer than intended.
const PRIORITY: i32 = -15;
/// The delay between two freezes.
const FREEZE_DELAY: Duration = Duration::from_millis(1000);

/// The effects of a storm.
#[derive(Debug)]
pub struct StormEffects {
    /// For each freeze, the number of failovers of the service and the address until the next freeze.
    pub failovers: Vec<f64>,
    /// The longest time without an acknowledged line.
    pub gap_s: f64,
}

/// Runs a storm while lines are written; every acknowledged line must be there afterwards.
pub fn run_storm(
    environment: &BenchEnvironment,
    home: &mut RecordHome,
    time: Duration,
) -> Result<StormEffects> {
    let mut counts = Vec::new();
    let mut longest = Duration::ZERO;
    let storm = |home: &RecordHome| -> Result<()> {
        let _busy = busy_loops(environment, BUSY_LOOPS_PER_CORE)?;
        for name in RADIATORS.into_iter().chain(["client"]) {
            home.home.lab.drop_percent(name, LOST_PERCENT)?;
        }

        let priority = getpriority_process(None).context("its own priority")?;
        setpriority_process(None, PRIORITY).context("raise its own priority")?;

        let end = Instant::now() + time;
        let mut before = epochs(home)?;
        while Instant::now() < end {
            longest = longest.max(freeze_one(home)?);
            std::thread::sleep(FREEZE_DELAY);
            let now = epochs(home)?;
            counts.push((now - before) as f64);
            before = now;
        }

        setpriority_process(None, priority).context("lower its own priority")?;
        Ok(home.home.lab.heal()?)
    };

    let delivered = home.audit_during(storm)?;
    environment.log(format!(
        "storm of {} s: {} freezes, the longest {} ms; {} lines acknowledged, longest gap {} ms",
        time.as_secs(),
        counts.len(),
        longest.as_millis(),
        delivered.acknowledged.len(),
        delivered.longest_gap_ms
    ));
    Ok(StormEffects { failovers: counts, gap_s: delivered.longest_gap_ms as f64 / 1000.0 })
}

/// Freezes a random radiator for a random time; returns that time.
fn freeze_one(home: &RecordHome) -> Result<Duration> {
    let mut random = rand::rng();
    let radiator = home.radiator(RADIATORS[random.random_range(0..RADIATORS.len())])?;
    let time = Duration::from_millis(random.random_range(FREEZE_MIN_MS..=FREEZE_MAX_MS));
    let began = Instant::now();
    radiator.freeze()?;
    std::thread::sleep(time);
    radiator.thaw()?;
    Ok(began.elapsed())
}

/// The number of failovers and moves so far: the sum of the epochs of service and address, from the member with the
/// newest state.
fn epochs(home: &RecordHome) -> Result<u64> {
    let service = ServiceName::new(SERVICE).map_err(|e| anyhow::anyhow!("{e}"))?;
    let mut newest = None;
    for radiator in home.home.lab.radiators() {
        let paths = Paths { data: radiator.dir().join("data"), run: radiator.dir().join("run") };
        let state: State = client::call(&paths, request::State)
            .with_context(|| format!("ask {} for its state", radiator.name()))?;
        let epoch = state.services.get(&service).context("the service is declared")?.epoch;
        newest = newest.max(Some(epoch + state.address.epoch));
    }
    newest.context("a home without radiators")
}
