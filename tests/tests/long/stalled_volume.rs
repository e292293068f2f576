//! A volume stops answering, for causes that no lease shows. The home notices that, and the service goes on.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RecordHome, SERVICE};

const TIMEOUT_S: u64 = 180;
const MOUNT: &str = "$THERMIDOR_DATA/volumes/record/mnt";

fn fsfreeze(radiator: &Radiator, option: &str, path: &str) -> Result<()> {
    radiator.run("sh", &["-c", &format!("fsfreeze {option} {path}")])?;
    Ok(())
}

/// Causes a stall on the active radiator, and returns where the service then stores lines again.
fn stall(home: &RecordHome, cause: impl FnOnce(&Radiator) -> Result<()>) -> Result<String> {
    let epoch = |status: &Status| status.service(SERVICE).map(|service| service.epoch);
    let before = epoch(&home.wait_until_healed()?);
    cause(home.radiator(&home.active()?)?)?;

    let runs_again = |status: &Status| epoch(status) > before && status.runs_on(SERVICE).is_some();
    home.home.wait(TIMEOUT_S, "the service to start again", runs_again)?;
    home.wait_for_lines(&home.service_address(), &home.round_prefix(), 20)?;
    home.active()
}

/// Returns the active radiator. Commands run on another one from now on.
fn active(home: &mut RecordHome) -> String {
    let active = home.active().unwrap();
    home.run_commands_away_from(&[&active]).unwrap();
    active
}

#[test]
fn a_frozen_file_system_restarts_its_service_and_the_second_time_moves_it() {
    let mut home = RecordHome::form("frozen-volume").unwrap();
    let first = active(&mut home);
    // A service that stalls soon after its start is moved at once.
    std::thread::sleep(Duration::from_secs(60));

    let twice = |home: &RecordHome| {
        let freeze = |radiator: &Radiator| fsfreeze(radiator, "--freeze", MOUNT);
        stall(home, freeze)?;
        let events = home.home.run_here(&["events"])?;
        ensure!(events.contains(&format!("volume record has stalled on {first}")), "{events}");

        // On a busy machine, the first restart can lose its lease and move the service already.
        if home.active()? == first {
            println!("the service has restarted on {first}");
            ensure!(stall(home, freeze)? != first, "the service has stayed");
        }
        Ok(())
    };
    home.audit_during(twice).unwrap();
    home.check_replicas().unwrap();
}

#[test]
fn a_volume_process_that_keeps_hanging_is_replaced() {
    let mut home = RecordHome::form("hung-volume").unwrap();
    active(&mut home);

    let hang = |radiator: &Radiator| {
        let pid = *radiator.pids_of("volume-process").first().context("its volume process")?;
        Ok(kill_process(Pid::from_raw(i32::try_from(pid)?).context("a pid")?, Signal::STOP)?)
    };
    home.audit_during(|home| stall(home, hang).map(drop)).unwrap();
    home.check_replicas().unwrap();
}

#[test]
fn a_service_leaves_a_radiator_whose_disk_hangs() {
    let mut home = RecordHome::form_on("hung-disk", &|options| options.disk_mib = Some(480), &[]).unwrap();
    let first = active(&mut home);

    let hang = |home: &RecordHome| {
        let moved = stall(home, |radiator| fsfreeze(radiator, "--freeze", "$THERMIDOR_DATA"));
        fsfreeze(home.radiator(&first)?, "--unfreeze", "$THERMIDOR_DATA")?;
        ensure!(moved? != first, "the service has stayed");
        Ok(())
    };
    home.audit_during(hang).unwrap();
    home.check_replicas().unwrap();
}
