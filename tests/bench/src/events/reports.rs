//! Events that are timed until the status reports them.

use super::home::{EventHome, run_in_volume, seconds_until};
use anyhow::{Context, Result};
use std::net::TcpListener;
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_model::timing::Timing;
use thermidor_tests::homes::three_radiators::{RADIATORS, SERVICE};
use thermidor_volume::loop_device::VolumePaths;

/// This is less than a twentieth of a disk, and less than the ledger's data.
const LITTLE_ROOM_MIB: u64 = 8;
/// So few free files are reported, but are enough for the radiator to go on.
const FEW_FILES: u64 = 500;

const WEB: &str = "  web:\n    image: thermidor/record:1\n    command: [ sleep, infinity ]\n    \
    ports: [ \"8080:7000\" ]\n    stop_grace_period: 1s\n";
const LEDGER: &str = "  ledger:\n    image: thermidor/record:1\n    volumes: [ \"ledger:/data\" ]\n    stop_grace_period: 2s\n";
/// A service that exits at once.
const LAMP: &str = "  lamp:\n    image: thermidor/record:1\n    command: [ sh, \"-c\", \"exit 3\" ]\n";

/// The file on a radiator that its sensor reads.
const TEMPERATURE: &str = "/run/temperature";
/// The age at which a reading is stale. The default of five minutes would only prolong the wait.
const STALE: &str = "2s";

/// Measures from the `thermidor apply` that declares the port.
pub fn port_taken(home: &EventHome) -> Result<f64> {
    let radiator = home.standby()?;
    // The ingress may still hold the port from the previous run.
    let bind = || radiator.on_network(|| TcpListener::bind("0.0.0.0:8080").ok());
    let other_program = until(Duration::from_secs(30), "the port to be free", bind)?;

    let began = Instant::now();
    home.record.declare(WEB)?;
    let seconds = seconds_until_problem(home, began, radiator, "port 8080")?;

    drop(other_program);
    home.wait("the port to be opened", |s| s.runs_on("web").is_some())?;
    remove_service(home, "web")?;
    Ok(seconds)
}

pub fn disk_nearly_full(home: &EventHome) -> Result<f64> {
    let radiator = home.standby()?;
    radiator.fill_disk_except(LITTLE_ROOM_MIB)?;
    let seconds = seconds_until_problem(home, Instant::now(), radiator, "the disk is nearly full")?;
    radiator.free_disk()?;
    Ok(seconds)
}

pub fn no_room_for_files(home: &EventHome) -> Result<f64> {
    let radiator = home.standby()?;
    radiator.use_up_files_except(FEW_FILES)?;
    let seconds = seconds_until_problem(home, Instant::now(), radiator, "more files")?;
    radiator.free_disk()?;
    Ok(seconds)
}

/// Measures from the `thermidor apply` that asks for a third replica.
pub fn disk_too_small(home: &EventHome) -> Result<f64> {
    let declare = |replicas: u32| {
        home.record.declare_with(LEDGER, &format!("  ledger: {{ size: 64m, replicas: {replicas} }}\n"))
    };
    declare(2)?;
    let status = home.wait("the ledger with two replicas", |s| {
        s.runs_on("ledger").is_some() && RADIATORS.iter().filter(|name| s.in_sync(name)).count() == 2
    })?;
    let writer = home.record.radiator(status.runs_on("ledger").context("the ledger runs")?)?;
    run_in_volume(writer, "ledger", "dd if=/dev/urandom of=data bs=1M count=16 conv=fsync")?;

    let small = RADIATORS.into_iter().find(|name| !status.in_sync(name)).context("one without a replica")?;
    let small = home.record.radiator(small)?;
    small.fill_disk_except(LITTLE_ROOM_MIB)?;
    seconds_until_problem(home, Instant::now(), small, "the disk is nearly full")?;
    // The number of free bytes may come one report after the warning.
    std::thread::sleep(Duration::from_millis(2 * Timing::default().report_ms));

    let began = Instant::now();
    declare(3)?;
    let warning = "disk is too small for another replica of ledger";
    let seconds =
        home.seconds_until_status(began, warning, |s| s.warnings.iter().any(|text| text.contains(warning)))?;

    remove_ledger(home)?;
    small.free_disk()?;
    Ok(seconds)
}

pub fn volume_nearly_full(home: &EventHome) -> Result<f64> {
    let radiator = home.active()?;
    run_in_volume(radiator, SERVICE, "fallocate -l $(($(df -k --output=avail . | tail -1) - 4096))k filler")?;
    let seconds = seconds_until_problem(home, Instant::now(), radiator, "volume record is nearly full")?;
    run_in_volume(radiator, SERVICE, "rm filler")?;
    Ok(seconds)
}

/// The time includes [`STALE`].
pub fn sensor_fails(home: &EventHome) -> Result<f64> {
    let radiator = home.standby()?;
    radiator.run("sh", &["-c", &format!("echo 19.5 >{TEMPERATURE}")])?;
    let plain = format!("{}: {{ ", radiator.name());
    let sensor = format!("sensor: {{ command: {{ run: [ cat, {TEMPERATURE} ], stale: {STALE} }} }}");
    home.record.declare_changed(&plain, &format!("{plain}{sensor}, "))?;
    let has_reading = |s: &Status| s.member(radiator.name()).is_some_and(|m| m.temperature_c.is_some());
    home.wait("the sensor's first reading", has_reading)?;

    let began = Instant::now();
    radiator.run("rm", &[TEMPERATURE])?;
    let seconds = seconds_until_problem(home, began, radiator, TEMPERATURE)?;

    home.record.declare("")?;
    Ok(seconds)
}

/// Measures from when the service gets its first radiator until it gets another one.
pub fn service_crashes(home: &EventHome) -> Result<f64> {
    let active = |s: &Status| s.service("lamp").and_then(|lamp| lamp.active.clone());
    home.record.declare(LAMP)?;
    let first = active(&home.wait("the lamp's first radiator", |s| active(s).is_some())?);
    let has_moved = |s: &Status| active(s).is_some() && active(s) != first;
    let seconds = home.seconds_until_status(Instant::now(), "another radiator to try the lamp", has_moved)?;
    remove_service(home, "lamp")?;
    Ok(seconds)
}

fn seconds_until_problem(
    home: &EventHome,
    began: Instant,
    radiator: &Radiator,
    text_wanted: &str,
) -> Result<f64> {
    home.seconds_until_status(began, &format!("{} to report `{text_wanted}`", radiator.name()), |s| {
        s.member(radiator.name()).is_some_and(|m| m.troubles.iter().any(|text| text.contains(text_wanted)))
    })
}

fn remove_service(home: &EventHome, name: &str) -> Result<()> {
    home.record.declare("")?;
    home.wait(&format!("{name} to be gone"), |s| s.service(name).is_none()).map(drop)
}

/// Removes the service and its volume, so that the next run begins without an image.
fn remove_ledger(home: &EventHome) -> Result<()> {
    remove_service(home, "ledger")?;
    home.record.home.run_here(&["volume", "rm", "ledger", "--yes"])?;
    for radiator in home.record.home.lab.radiators() {
        let image = VolumePaths { dir: radiator.paths()?.volume("ledger") }.image();
        seconds_until(Instant::now(), "the ledger's image to be deleted", || Ok(!image.exists()))?;
    }
    Ok(())
}
