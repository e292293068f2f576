//! kill -9 of each process of a radiator, one by one and all together: nothing acknowledged is lost, and the home heals
//! automatically.

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::command::until;
use thermidor_lab::held_mounts::Loop;
use thermidor_machine::guard::REGISTRY_FILE;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};
use thermidor_tests::silent_engine::EngineProxy;

fn kill(pids: &[u32]) -> Result<()> {
    ensure!(!pids.is_empty(), "there is nothing to kill");
    for pid in pids {
        let pid = Pid::from_raw(i32::try_from(*pid)?).ok_or_else(|| anyhow::anyhow!("pid 0"))?;
        match kill_process(pid, Signal::KILL) {
            // It has ended already: a container ends with its first process.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

fn kill_unit(radiator: &Radiator, unit: &str) -> Result<()> {
    ensure!(radiator.unit(unit, |u| u.kill9())?, "{unit} did not run");
    Ok(())
}

fn is_record(args: &[String]) -> bool {
    args.iter().any(|word| word == "/usr/local/bin/record")
}

fn container(radiator: &Radiator) -> Vec<u32> {
    radiator.pids_where(is_record)
}

/// The daemon may be down for a while: the service keeps running, and no connection ends.
#[test]
fn the_actives_daemon_killed_interrupts_nothing() {
    RecordHome::test_in(RecordHome::form_patient("daemon").unwrap(), |home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let delivered = home.audit_during(|home| kill_unit(home.radiator(&active)?, "run")).unwrap();
        assert_eq!(home.active().unwrap(), active, "no move");
        assert!(delivered.resent.is_empty(), "no connection was lost: {delivered:?}");
    });
}

#[test]
fn a_leader_that_is_asked_to_stop_passes_the_leadership_on() {
    RecordHome::test(|home| {
        let leader = home.leader().unwrap();
        home.run_commands_away_from(&[&leader]).unwrap();

        let radiator = home.radiator(&leader).unwrap();
        radiator.unit("run", |unit| unit.down()).unwrap().unwrap();
        let log = std::fs::read_to_string(radiator.dir().join("logs/run.log")).unwrap();
        radiator.unit("run", |unit| unit.up()).unwrap();

        let last_stop = log.rsplit("the daemon was asked to stop").next().unwrap();
        assert!(last_stop.contains("passed the leadership on"), "{last_stop}");
        home.wait_until_healed().unwrap();
    });
}

/// On a busy disk the engine answers a new daemon sooner than a volume's process does.
#[test]
fn a_new_daemon_waits_for_a_slow_volume_process_and_kills_nothing() {
    RecordHome::test_in(RecordHome::form_patient("slow-volume").unwrap(), |home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let radiator = home.radiator(&active).unwrap();
        let before = container(radiator);
        let volume = radiator.pids_of("volume-process")[0].to_string();

        radiator.run("kill", &["-STOP", &volume]).unwrap();
        let killed = kill_unit(radiator, "run");
        std::thread::sleep(Duration::from_secs(3));
        radiator.run("kill", &["-CONT", &volume]).unwrap();
        killed.unwrap();

        home.wait_until_healed().unwrap();
        let after = container(radiator);
        assert!(before.iter().any(|pid| after.contains(pid)), "it was {before:?}, and is {after:?}");
    });
}

#[test]
fn any_other_process_of_the_active_killed_loses_nothing() {
    RecordHome::test(|home| {
        for part in ["guard", "ingress", "volume-process", "container"] {
            let active = home.active().unwrap();
            home.run_commands_away_from(&[&active]).unwrap();
            let result = home.audit_during(|home| {
                let radiator = home.radiator(&active)?;
                match part {
                    "volume-process" => kill(&radiator.pids_of(part)),
                    "container" => kill(&container(radiator)),
                    unit => kill_unit(radiator, unit),
                }
            });
            let delivered: DeliveryReport = result.unwrap_or_else(|error| panic!("{part} killed: {error:#}"));
            println!("{part} killed on {active}: longest gap {} ms", delivered.longest_gap_ms);
        }
    });
}

#[test]
fn an_ingress_that_hangs_is_replaced_and_the_others_are_not() {
    RecordHome::test(|home| {
        let status = home.home.wait(60, "the address", |s| s.address_holder().is_some()).unwrap();
        let holder = status.address_holder().unwrap();
        let starts = |home: &RecordHome| {
            RADIATORS.map(|name| home.radiator(name).unwrap().unit("ingress", |unit| unit.starts()).unwrap())
        };
        let before = starts(home);

        let hang = |home: &RecordHome| {
            let began = Instant::now();
            ensure!(home.radiator(holder)?.unit("ingress", |u| u.signal(Signal::STOP))?, "no ingress ran");
            until(Duration::from_secs(120), "the next ingress", || {
                Ok((starts(home) != before).then_some(()))
            })?;
            println!("the ingress was replaced after {} ms", began.elapsed().as_millis());
            Ok(())
        };
        home.audit_during(hang).unwrap();

        for ((name, before), after) in RADIATORS.into_iter().zip(before).zip(starts(home)) {
            assert_eq!(after - before, u64::from(name == holder), "{name}");
        }
    });
}

#[test]
fn all_processes_of_the_active_killed_at_once_lose_nothing() {
    let mut home = RecordHome::form("kill-all").unwrap();
    let active = home.active().unwrap();
    home.run_commands_away_from(&[&active]).unwrap();

    let all = |home: &RecordHome| {
        let radiator = home.radiator(&active)?;
        let mut pids = container(radiator);
        for verb in ["run", "guard", "ingress", "volume-process"] {
            pids.extend(radiator.pids_of(verb));
        }
        kill(&pids)
    };
    home.audit_during(all).unwrap();

    let pids: Vec<u32> = home.home.lab.radiators().iter().flat_map(|r| r.pids_where(|_| true)).collect();
    let loops = Loop::of(&pids).unwrap();
    assert_eq!(loops.len(), 1, "one is active: {loops:?}");
    drop(home);
    assert!(!loops.iter().any(Loop::is_attached), "the lab leaves {loops:?}");
}

#[test]
fn leader_and_standbys_killed_stall_the_service_at_most() {
    RecordHome::test(|home| {
        let leader = home.leader().unwrap();
        home.run_commands_away_from(&[&leader]).unwrap();
        home.audit_during(|home| kill_unit(home.radiator(&leader)?, "run")).unwrap();

        let first = home.active().unwrap();
        for standby in RADIATORS.iter().filter(|r| **r != first) {
            home.run_commands_away_from(&[standby]).unwrap();
            let active = home.active().unwrap();
            let leader = home.leader().unwrap();
            let everything = |home: &RecordHome| {
                let radiator = home.radiator(standby)?;
                radiator.power_off()?;
                std::thread::sleep(std::time::Duration::from_secs(2));
                Ok(radiator.power_on()?)
            };

            let delivered = home.audit_during(everything).unwrap();
            println!("standby {standby} unplugged: longest stall {} ms", delivered.longest_gap_ms);
            // If the killed member led, the election on a slow test machine may take longer than a lease.
            if leader != **standby && active != **standby {
                assert_eq!(home.active().unwrap(), active, "a standby's loss moves nothing");
            }
        }
    });
}

/// The engine starts the container but its answer is withheld, so the daemon can't register the container. Then the
/// daemon is frozen and the lease runs out: only the guard can freeze the container.
#[test]
fn a_lease_lost_between_start_and_registration_freezes_the_container() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let timeout = Duration::from_secs(30);

        let fault = |home: &RecordHome| {
            let radiator = home.radiator(&active)?;
            let proxy = EngineProxy::start(radiator)?;
            kill(&container(radiator))?;
            let started =
                || Ok((proxy.start_requests() > 0 && !container(radiator).is_empty()).then_some(()));
            until(timeout, "the container to be started again", started)?;

            let known = std::fs::read_to_string(radiator.paths()?.run.join(REGISTRY_FILE))?;
            ensure!(
                known.contains("\"container\"") && !known.contains("\"cgroup\""),
                "not registered: {known}"
            );

            ensure!(radiator.unit("run", |u| u.signal(Signal::STOP))?, "the daemon did not run");
            home.home.lab.cut_all(&active)?;
            let cut = Instant::now();
            let is_frozen = || Ok((!radiator.runs_any(is_record)?).then_some(()));
            let frozen = until(Duration::from_secs(5), "the guard to freeze the container", is_frozen);
            println!(
                "frozen {} ms after the cut, {} starts unanswered",
                cut.elapsed().as_millis(),
                proxy.start_requests()
            );

            ensure!(radiator.unit("run", |u| u.signal(Signal::CONT))?, "the daemon is gone");
            drop(proxy);
            home.home.lab.heal()?;
            frozen.context("its lease has run out")
        };

        home.audit_during(fault).unwrap();
    });
}
