//! Stages a program: records that this machine is to switch to it, and starts its switcher. Nothing else changes.

use super::record::{self, InstallOrder, ProgramLocations, SwitchRecord};
use super::{boot_unit, home, programs, rolling_installer, switcher};
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_api::upgrade::{Phase, Progress, Release};
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched_less;
use thermidor_model::state::FORMAT;
use thermidor_raft::version;

/// How long the services may take to stop, in seconds, unless `thermidor upgrade` was given a limit.
pub const STOP_TIMEOUT_S: u64 = 300;

/// How long a newly arrived program waits for a switch that is under way. A stuck switch may need that very program.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a switcher may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A program that has arrived on this machine.
#[derive(Debug, Clone)]
pub struct Arrival {
    pub release: Release,
    pub locations: ProgramLocations,
    /// The version of the package that it has replaced.
    pub replaced_package: Option<String>,
}

/// Stages a program. Returns whether it differs from the program that runs.
pub fn stage(paths: &Paths, arrival: Arrival) -> Result<bool> {
    withdraw(paths)?;
    let record = new_record(paths, arrival)?;
    record.write(paths)?;
    rolling_installer::publish(paths, &record)?;
    start_switcher(paths, &record.locations.staged)?;
    Ok(!record.runs_already)
}

/// Records that a program can't be staged, so that the command and a notification say so.
pub fn reject(paths: &Paths, arrival: Arrival, reason: String) -> Result<()> {
    withdraw(paths)?;
    let mut record = new_record(paths, arrival)?;
    record.progress.phase = Phase::Failed { reason };
    record.write(paths)
}

fn new_record(paths: &Paths, arrival: Arrival) -> Result<SwitchRecord> {
    let Arrival { release, locations, replaced_package } = arrival;
    let from = version::committed_version(&paths.data).context("can't read the home's log")?;
    let last = SwitchRecord::read(paths)?;
    let previous = match &last {
        Some(last) => last.package_at(from).cloned(),
        None => replaced_package,
    };
    let runs_already =
        release.package == previous && programs::are_equal(&locations.staged, &locations.installed)?;

    // The services of a switch that was cut short must still be started.
    let (participants, services) = last.map(|last| (last.participants, last.services)).unwrap_or_default();

    let order = InstallOrder::read(paths)?.filter(|order| Some(&order.version) == release.package.as_ref());
    let (stop_timeout_s, left_out) = match order {
        Some(order) => (order.stop_timeout_s, order.left_out),
        None => (STOP_TIMEOUT_S, BTreeSet::new()),
    };

    Ok(SwitchRecord {
        progress: Progress { release, phase: Phase::Rehearsing, left_out, obstacle: None },
        locations,
        previous,
        runs_already,
        from,
        to: from.next(FORMAT),
        stop_timeout_s,
        participants,
        names: BTreeMap::new(),
        services,
        reported: false,
    })
}

/// Ends the switcher, before the staged program is replaced or removed.
pub fn withdraw(paths: &Paths) -> Result<()> {
    let is_switching = || {
        let is_under_way =
            SwitchRecord::read(paths)?.is_some_and(|record| record.progress.phase.is_under_way());
        anyhow::Ok(is_under_way && switcher::runs(paths))
    };
    let began = Instant::now();
    while is_switching()? && began.elapsed() < stretched_less(SWITCH_TIMEOUT) {
        std::thread::sleep(POLL_INTERVAL);
    }

    boot_unit::remove(Path::new(boot_unit::UNIT_DIR)).context("can't remove the switcher's unit")?;
    programs::end(programs::lock_holders(paths, switcher::LOCK));

    // The other members must not take this one for ready, and the daemon must not start that switcher again.
    if let Some(mut record) = SwitchRecord::read(paths)?.filter(|record| !record.progress.phase.is_over()) {
        if record.progress.phase == Phase::Stopping {
            start_stopped_services(paths, &record);
        }
        record.progress.phase = Phase::Failed { reason: "it was replaced by another one".into() };
        record.reported = true;
        record.write(paths)?;
        rolling_installer::publish(paths, &record)?;
    }
    Ok(())
}

/// Starts the services that a withdrawn switch has stopped, since in a home of one nobody else does. They stay in the
/// record for the next switcher.
fn start_stopped_services(paths: &Paths, record: &SwitchRecord) {
    for (service, paused) in &record.services {
        if let Err(e) = home::start(paths, service, paused.parts.as_ref()) {
            tracing::warn!("can't start {service} again, so run `thermidor start {service}`: {e}");
        }
    }
}

/// Returns once the switcher runs on its own, or has ended.
pub fn start_switcher(paths: &Paths, staged: &Path) -> Result<()> {
    if Path::new("/run/systemd/system").exists() {
        boot_unit::add(Path::new(boot_unit::UNIT_DIR), paths, staged)
            .context("can't write the switcher's unit")?;
        return boot_unit::start().context("can't start the switcher");
    }

    let log = OpenOptions::new().create(true).append(true).open(record::log(paths))?;
    let mut command = Command::new(staged);
    command.arg("switch").arg("--data").arg(&paths.data).env("THERMIDOR_RUN", &paths.run);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let mut child = command.spawn().context("can't start the switcher")?;

    // Until the switcher has its lock, the end of apt's terminal would end it too.
    let began = Instant::now();
    while !switcher::runs(paths)
        && child.try_wait()?.is_none()
        && began.elapsed() < stretched_less(START_TIMEOUT)
    {
        std::thread::sleep(POLL_INTERVAL);
    }
    std::thread::spawn(move || child.wait());
    Ok(())
}
