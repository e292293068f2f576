//! Power cuts: data that the kernel had not written to the disk is lost, and after the boot the container engine may
//! start before our processes.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const LAMP: &str = "  lamp:\n    image: thermidor/record:1\n    command: [\"sleep\", \"infinity\"]\n";
/// Our own units, without the engine.
const OWN_UNITS: [&str; 3] = ["guard", "ingress", "run"];

/// How long a killed container must stay away. There is no event to wait for when nothing may happen.
const STAYS_AWAY: Duration = Duration::from_secs(3);

/// Names of the home's running containers on a radiator.
fn running(radiator: &Radiator) -> Result<String> {
    Ok(radiator.run("docker", &["ps", "--filter", "label=thermidor.home", "--format", "{{.Names}}"])?)
}

/// Each radiator has a disk that loses unwritten data in a power cut.
#[test]
fn radiators_unplugged_with_lost_page_caches_have_everything_acknowledged() {
    let mut home = RecordHome::form_on("blackout", &|o| o.disk_mib = Some(480), &[]).unwrap();

    // Check first that the power cut really loses data that is only in the page cache.
    let lost = |home: &RecordHome| -> Result<()> {
        let active = home.active()?;
        home.radiator(&active)?.run("sh", &["-c", "echo unwritten >$THERMIDOR_DATA/unwritten"])?;
        home.radiator(&active)?.power_off()?;
        home.home.wait(30, "a failover", |s| s.runs_on(SERVICE).is_some_and(|r| r != active))?;
        home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50)?;

        home.radiator(&active)?.power_on()?;
        let gone = "[ -s $THERMIDOR_DATA/unwritten ] || echo lost";
        let output = home.radiator(&active)?.run("sh", &["-c", gone])?;
        ensure!(output.trim() == "lost", "the page cache was kept");
        Ok(())
    };

    let active = home.active().unwrap();
    home.run_commands_away_from(&[&active]).unwrap();
    home.audit_during(lost).unwrap();

    let blackout = |home: &RecordHome| -> Result<()> {
        for name in RADIATORS {
            home.radiator(name)?.power_off()?;
        }

        for name in RADIATORS {
            let radiator = home.radiator(name)?;
            for unit in OWN_UNITS {
                let has_ended = || radiator.unit(unit, |u| u.pid().is_none().then_some(()));
                until(Duration::from_secs(30), &format!("{unit} to end on {name}"), has_ended)?;
            }
        }

        for name in RADIATORS {
            home.radiator(name)?.power_on()?;
        }
        Ok(())
    };
    home.audit_during(blackout).unwrap();
    home.check_replicas().unwrap();
}

/// The engine starts first, and restarts a container that a person has set to always restart.
#[test]
fn what_an_engine_starts_at_boot_without_a_lease_is_killed_and_has_written_nothing() {
    let mut home = RecordHome::form("boot").unwrap();
    home.declare(LAMP).unwrap();
    let status = home.home.wait(60, "the lamp", |s| s.runs_on("lamp").is_some()).unwrap();
    let rebooted = status.runs_on("lamp").unwrap().to_owned();

    home.home.run_here(&["move", SERVICE, &rebooted]).unwrap();
    home.home.wait(60, "both services on one radiator", |s| s.runs_on(SERVICE) == Some(&rebooted)).unwrap();
    home.run_commands_away_from(&[&rebooted]).unwrap();

    let boot = |home: &RecordHome| -> Result<()> {
        let radiator = home.radiator(&rebooted)?;
        let always = ["update", "--restart=always", "thermidor.maison.lamp", "thermidor.maison.record"];
        radiator.run("docker", &always)?;
        for unit in OWN_UNITS {
            radiator.unit(unit, |u| u.down9())?;
        }
        radiator.power_off()?;

        let elsewhere = |s: &thermidor_lab::home::Status| {
            [SERVICE, "lamp"].iter().all(|name| s.runs_on(name).is_some_and(|r| r != rebooted))
        };
        let status = home.home.wait(60, "both to fail over", elsewhere)?;
        let epoch = status.service("lamp").context("the lamp")?.epoch;

        radiator.power_on()?;
        radiator.engine_ready()?;
        let both = || Ok(running(radiator).is_ok_and(|names| names.contains("lamp")).then_some(()));
        until(Duration::from_secs(60), "the engine to start the lamp", both)?;

        let record = radiator
            .run("docker", &["inspect", "--format", "{{.RestartCount}}", "thermidor.maison.record"])?;
        println!("the engine started the record {} times", record.trim());
        let output = radiator.run("sh", &["-c", "ls -A $THERMIDOR_DATA/volumes/record/mnt"])?;
        ensure!(output.trim().is_empty(), "it wrote below the mountpoint: {output}");

        for unit in OWN_UNITS {
            radiator.unit(unit, |u| u.up())?;
        }
        let none = || Ok(running(radiator).is_ok_and(|names| names.trim().is_empty()).then_some(()));
        until(Duration::from_secs(60), "what has no lease to be killed", none)?;
        std::thread::sleep(STAYS_AWAY);
        ensure!(running(radiator)?.trim().is_empty(), "it came back");
        let status = home.home.wait(30, "the lamp", |s| s.runs_on("lamp").is_some())?;
        ensure!(status.service("lamp").is_some_and(|s| s.epoch == epoch), "the other lamp was not disturbed");
        Ok(())
    };

    home.audit_during(boot).unwrap();
}
