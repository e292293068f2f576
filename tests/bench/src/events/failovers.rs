//! Events at the active radiator, timed until the service greets a client from another one.

use super::home::{EventHome, run_in_volume, seconds_until};
use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::Signal;
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::{client, request};
use thermidor_lab::Radiator;
use thermidor_lab::radiator::ENGINE;
use thermidor_model::State;
use thermidor_planner::placement::START_GRACE_MS;
use thermidor_tests::homes::three_radiators::SERVICE;

/// The delay between two writes to a full disk.
const WRITE_DELAY: Duration = Duration::from_millis(200);

pub fn cable_pulled(home: &EventHome) -> Result<f64> {
    let active = settled_active(home)?;
    let lab = &home.record.home.lab;
    let began = Instant::now();
    lab.cut_all(active.name())?;
    let seconds = seconds_until_served_elsewhere(home, began)?;
    lab.heal()?;
    Ok(seconds)
}

pub fn lid_closed(home: &EventHome) -> Result<f64> {
    let active = settled_active(home)?;
    let began = Instant::now();
    active.freeze()?;
    let seconds = seconds_until_served_elsewhere(home, began)?;
    active.thaw()?;
    Ok(seconds)
}

pub fn guard_away(home: &EventHome) -> Result<f64> {
    unit_away(home, "guard")
}

pub fn daemon_away(home: &EventHome) -> Result<f64> {
    unit_away(home, "run")
}

pub fn engine_stopped(home: &EventHome) -> Result<f64> {
    let seconds = unit_away(home, ENGINE)?;
    home.active()?.engine_ready()?;
    Ok(seconds)
}

/// Stops a unit of the active radiator, as `systemctl stop` would.
fn unit_away(home: &EventHome, name: &str) -> Result<f64> {
    let active = settled_active(home)?;
    let began = Instant::now();
    active.unit(name, |unit| unit.down())??;
    let seconds = seconds_until_served_elsewhere(home, began)?;
    active.unit(name, |unit| unit.up())?;
    Ok(seconds)
}

pub fn engine_hangs(home: &EventHome) -> Result<f64> {
    let active = settled_active(home)?;
    let began = Instant::now();
    ensure!(active.unit(ENGINE, |engine| engine.signal(Signal::STOP))?, "the engine did not run");
    let seconds = seconds_until_served_elsewhere(home, began)?;
    ensure!(active.unit(ENGINE, |engine| engine.signal(Signal::CONT))?, "the engine is gone");
    active.engine_ready()?;
    Ok(seconds)
}

/// Measures from `thermidor move` on, while the volume's folder is held open.
pub fn file_open(home: &EventHome) -> Result<f64> {
    let folder = settled_active(home)?.paths()?.volume(SERVICE).join("mnt");
    let _open = File::open(folder).context("open the volume's folder")?;
    let began = Instant::now();
    home.record.home.run_here(&["move", SERVICE, home.standby()?.name()])?;
    seconds_until_served_elsewhere(home, began)
}

/// Measures from when the disk is full and the service begins to write.
pub fn disk_full(home: &EventHome) -> Result<f64> {
    let active = settled_active(home)?;
    active.fill_disk()?;
    ensure!(!has_other_active(home)?, "the service moved while the disk was being filled");

    let began = Instant::now();
    let is_over = AtomicBool::new(false);
    let seconds = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_to_full_disk(active, &is_over));
        let seconds = seconds_until_served_elsewhere(home, began);
        is_over.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| anyhow!("the writer panicked"))?.and(seconds)
    })?;

    active.free_disk()?;
    home.record.wait_until_healed()?;
    // Otherwise the next run would write to blocks that the images have already.
    run_in_volume(home.record.radiator(&home.record.active()?)?, SERVICE, "rm -f more && sync -f .")?;
    home.record.home.run_here(&["volume", "trim", SERVICE])?;
    Ok(seconds)
}

/// Lets the service's container write, and fills the disk again: the home's log may give up its reserve.
fn write_to_full_disk(radiator: &Radiator, is_over: &AtomicBool) -> Result<()> {
    let write = format!(
        "timeout 20 docker exec thermidor.maison.{SERVICE} \
         dd if=/dev/zero of=/data/more bs=64k count=400 oflag=append conv=notrunc,fsync 2>&1 || :"
    );
    while !is_over.load(Ordering::Relaxed) {
        radiator.run("sh", &["-c", &write])?;
        radiator.fill_disk()?;
        std::thread::sleep(WRITE_DELAY);
    }
    Ok(())
}

/// The active radiator, once it has the floating address and its service no longer counts as starting, which would
/// delay a failover.
fn settled_active(home: &EventHome) -> Result<&Radiator> {
    let active = home.active()?;
    home.wait("the address to follow the service", |s| s.address_holder() == Some(active.name()))?;
    let since_ms = state(home)?.services.get(SERVICE).context("the service")?.since_ms;
    let now_ms = u64::try_from(jiff::Timestamp::now().as_millisecond())?;
    std::thread::sleep(Duration::from_millis((since_ms + START_GRACE_MS).saturating_sub(now_ms)));
    ensure!(!has_other_active(home)?, "the service moved before the event");
    Ok(active)
}

/// Another radiator becomes active only when the old one can't serve any more, so a later greeting comes from the new
/// radiator.
fn seconds_until_served_elsewhere(home: &EventHome, began: Instant) -> Result<f64> {
    seconds_until(began, "another radiator to become active", || has_other_active(home))?;
    home.seconds_until_greeted(began)
}

fn has_other_active(home: &EventHome) -> Result<bool> {
    let state = state(home)?;
    let old = home.active()?.name();
    let active = state.services.get(SERVICE).and_then(|service| service.active);
    Ok(active.is_some_and(|node| state.name_of(node) != old))
}

/// Reads the third radiator's state. Unlike the status, this does not wait for a leader that may be cut off.
fn state(home: &EventHome) -> Result<State> {
    Ok(client::call(&home.third()?.paths()?, request::State)?)
}
