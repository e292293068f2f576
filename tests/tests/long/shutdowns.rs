//! Radiators that run nothing are shut down while a service writes. Its volume must go on without them.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

/// The number of shutdowns, unless the variable `SHUTDOWNS` is set.
const SHUTDOWNS_DEFAULT: usize = 6;
const TIMEOUT_S: u64 = 120;

fn epoch(home: &RecordHome) -> Result<u64> {
    let status = home.wait_until_healed()?;
    Ok(status.service(SERVICE).context("the service")?.epoch)
}

/// Restarts the daemon of the active radiator while it leads, so that it passes the leadership on.
fn let_another_lead(home: &RecordHome, active: &str) -> Result<String> {
    while home.leader()? == active {
        let radiator = home.radiator(active)?;
        radiator.unit("run", |daemon| daemon.down())??;
        radiator.unit("run", |daemon| daemon.up())?;
        home.wait_until_healed()?;
    }
    home.leader()
}

/// Has a standby leave the in-sync set and join it again. The active's volume process then knows who leads.
fn change_in_sync_set(home: &RecordHome, standby: &str) -> Result<()> {
    let pids = home.radiator(standby)?.pids_of("volume-process");
    let pid = Pid::from_raw(i32::try_from(*pids.first().context("its volume process")?)?).context("a pid")?;

    kill_process(pid, Signal::STOP)?;
    home.home.wait(TIMEOUT_S, "the standby to leave the in-sync set", |status| !status.in_sync(standby))?;
    kill_process(pid, Signal::CONT)?;
    home.wait_until_healed().map(drop)
}

/// Shuts a radiator down, and switches it on again once the service has stored more lines without it.
fn shut_down_for_a_while(home: &RecordHome, name: &str) -> Result<()> {
    home.radiator(name)?.shut_down()?;
    let is_dropped = |status: &Status| status.runs_on(SERVICE).is_some() && !status.in_sync(name);
    home.home.wait(TIMEOUT_S, "the volume to go on without it", is_dropped)?;
    home.wait_for_lines(&home.service_address(), &home.round_prefix(), 20)?;
    Ok(home.radiator(name)?.power_on()?)
}

fn third_radiator(one: &str, other: &str) -> Result<&'static str> {
    RADIATORS.into_iter().find(|name| ![one, other].contains(name)).context("a third radiator")
}

/// The times are those of the machines in qemu, where the volume process gives the leader that it knows two seconds.
#[test]
fn a_slow_home_goes_on_writing_after_its_leader_has_shut_down() {
    let mut home = RecordHome::form_on("slow-shutdown", &|_| {}, &["--slow=20"]).unwrap();
    let active = home.active().unwrap();
    home.home.switch_to(&active);
    let leader = let_another_lead(&home, &active).unwrap();
    change_in_sync_set(&home, third_radiator(&active, &leader).unwrap()).unwrap();
    let before = epoch(&home).unwrap();

    home.audit_during(|home| shut_down_for_a_while(home, &leader)).unwrap();

    assert_eq!(epoch(&home).unwrap(), before, "the service has restarted");
}

#[test]
fn the_leader_and_a_standby_shut_down_in_turn_and_the_service_keeps_running() {
    let count = std::env::var("SHUTDOWNS").map_or(SHUTDOWNS_DEFAULT, |count| count.parse().unwrap());
    let mut home = RecordHome::form_patient("shutdown-turns").unwrap();
    let active = home.active().unwrap();
    home.home.switch_to(&active);
    let before = epoch(&home).unwrap();

    for number in 1..=count {
        let round = |home: &RecordHome| {
            let leader = let_another_lead(home, &active)?;
            let standby = third_radiator(&active, &leader)?;
            let name = if number % 2 == 1 { leader.as_str() } else { standby };
            if name == leader {
                change_in_sync_set(home, standby)?;
            }
            shut_down_for_a_while(home, name)?;
            ensure!(epoch(home)? == before, "the service has restarted");
            Ok(())
        };
        let delivered = home.audit_during(round).unwrap_or_else(|e| panic!("shutdown {number}: {e:#}"));
        println!("shutdown {number}: the longest pause was {} ms", delivered.longest_gap_ms);
    }

    home.check_replicas().unwrap();
}
