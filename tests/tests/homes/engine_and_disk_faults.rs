//! Faults on one machine: a container that exits at once, a killed container engine, a full disk. Each is reported,
//! nothing acknowledged is lost, and the home heals.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use thermidor_api::states::{RadiatorState, ServiceState};
use thermidor_lab::command::until;
use thermidor_lab::home::{Member, Status};
use thermidor_lab::radiator::ENGINE;
use thermidor_model::telemetry::ENGINE_RESTART_TIMEOUT_MS;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

/// A service that exits with code 3 at once.
const DIES: &str = "  lamp:\n    image: thermidor/record:1\n    command: [\"sh\", \"-c\", \"exit 3\"]\n";
const LIVES: &str = "  lamp:\n    image: thermidor/record:1\n    command: [\"sleep\", \"infinity\"]\n";

/// The times at which the engine started the lamp's container on a radiator, in nanoseconds.
fn starts(home: &RecordHome, radiator: &str) -> Result<Vec<u128>> {
    let events = home.radiator(radiator)?.run(
        "sh",
        &[
            "-c",
            "docker events --since 24h --until $(date +%s) --filter event=start \
             --filter container=thermidor.maison.lamp --format '{{.TimeNano}}'",
        ],
    )?;
    events.lines().map(|line| Ok(line.trim().parse()?)).collect()
}

#[test]
fn a_container_that_exits_at_once_pauses_then_fails_over_and_is_reported() {
    let mut home = RecordHome::form("dies").unwrap();
    let dies = |home: &RecordHome| -> Result<()> {
        home.declare(DIES)?;
        let is_reported = |s: &Status| {
            let lamp = s.service("lamp").map(|l| l.reason.clone()).unwrap_or_default();
            lamp.contains("it keeps crashing (ended with code 3), and no other radiator is suitable")
        };
        home.home.wait(180, "the lamp to have failed on every radiator", is_reported)?;

        let explained = home.home.run_here(&["explain", "lamp"])?;
        ensure!(explained.contains("kept crashing there: avoided for another"), "{explained}");
        let events = home.home.run_here(&["events"])?;
        let has_left =
            |name: &&str| events.contains(&format!("it keeps crashing on {name} (ended with code 3)"));
        ensure!(
            RADIATORS.iter().filter(|name| has_left(name)).count() == 2,
            "it left two radiators: {events}"
        );

        for name in RADIATORS {
            let at = starts(home, name)?;
            let delays: Vec<u128> = at.windows(2).map(|pair| pair[1] - pair[0]).collect();
            ensure!(delays.len() >= 3, "{name} tried it {} times", at.len());
            // Later starts may belong to another placement.
            // The engine needs additional time for each start, which varies.
            const LEAST_MS: [u128; 3] = [500, 1000, 2000];
            ensure!(
                delays.iter().zip(LEAST_MS).all(|(delay, least)| *delay >= least * 1_000_000),
                "{name} rests longer each time: {delays:?}"
            );
        }

        // Correcting the declaration is enough.
        home.declare(LIVES)?;
        home.home.wait(60, "the corrected lamp", |s| s.runs_on("lamp").is_some())?;
        Ok(())
    };

    let delivered = home.audit_during(dies).unwrap();
    assert!(delivered.resent.is_empty(), "the other service took no notice: {delivered:?}");
}

#[test]
fn a_killed_engine_is_reported_and_moves_nothing() {
    RecordHome::test(|home| {
        let before = home.home.wait(10, "the service", |s| s.runs_on(SERVICE).is_some()).unwrap();
        let epoch = before.service(SERVICE).unwrap().epoch;
        let active = home.active().unwrap();
        let standby = *RADIATORS.iter().find(|r| **r != active).unwrap();
        home.run_commands_away_from(&[&active, standby]).unwrap();

        let reports_engine = |s: &Status, radiator: &str| {
            s.member(radiator)
                .is_some_and(|m| m.troubles.iter().any(|t| t.contains("engine") || t.contains("Docker")))
        };

        let mut away = Duration::ZERO;
        let gone = |home: &RecordHome| -> Result<()> {
            let began = Instant::now();
            for name in [active.as_str(), standby] {
                home.radiator(name)?.unit(ENGINE, |u| u.down9())?;
            }
            home.home.wait(30, "the engine's absence to be reported", |s| {
                reports_engine(s, &active) && reports_engine(s, standby)
            })?;

            let now = home.home.wait(10, "the service", |s| s.service(SERVICE).is_some())?;
            let service = now.service(SERVICE).context("the service")?;
            ensure!(
                service.active.as_deref() == Some(&active) && service.epoch == epoch,
                "it moved: {service:?}"
            );

            let restart = |name: &str| -> Result<()> {
                home.radiator(name)?.unit(ENGINE, |u| u.up())?;
                home.radiator(name)?.engine_ready()?;
                home.home
                    .wait(60, "the engine's return to be reported", |s| !reports_engine(s, name))
                    .map(drop)
            };
            restart(&active)?;
            away = began.elapsed();
            restart(standby)?;
            let calm = |s: &Status| s.radiators.iter().all(|m| m.troubles.is_empty());
            home.home.wait(60, "all troubles to end", calm)?;
            Ok(())
        };

        let delivered = home.audit_during(gone).unwrap();
        println!("engine killed and away for {away:?}: longest gap {} ms", delivered.longest_gap_ms);
        // An engine that starts ends the containers that it finds, and on a busy machine it may take too long.
        if home.active().unwrap() != active {
            let events = home.home.run_here(&["events"]).unwrap();
            let was_late = away >= Duration::from_millis(ENGINE_RESTART_TIMEOUT_MS);
            let reason = format!("it can't start on {active} (the container engine does not answer)");
            assert!(was_late && events.contains(&reason), "an engine's restart moves nothing: {events}");
        }
    });
}

/// An engine stays stopped after an upgrade of Docker that fails, for example.
#[test]
fn a_service_whose_engine_was_stopped_goes_elsewhere() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();

        let stopped = |home: &RecordHome| -> Result<()> {
            home.radiator(&active)?.unit(ENGINE, |u| u.down())??;
            home.home.wait(60, "another radiator", |s| s.runs_on(SERVICE).is_some_and(|on| on != active))?;
            home.radiator(&active)?.unit(ENGINE, |u| u.up())?;
            Ok(home.radiator(&active)?.engine_ready()?)
        };

        let delivered = home.audit_during(stopped).unwrap();
        println!("engine stopped: longest gap {} ms", delivered.longest_gap_ms);
    });
}

#[test]
fn a_service_can_leave_an_engine_that_hangs_and_leaves_one_that_stays_away() {
    let mut home = RecordHome::form("engine-hangs").unwrap();
    let first = home.active().unwrap();
    let second = *RADIATORS.iter().find(|r| **r != first).unwrap();
    home.run_commands_away_from(&[&first]).unwrap();

    let hangs = |home: &RecordHome| -> Result<()> {
        let engine =
            |signal| -> Result<bool> { Ok(home.radiator(&first)?.unit(ENGINE, |u| u.signal(signal))?) };
        ensure!(engine(Signal::STOP)?, "the engine did not run");
        home.home.run_here(&["move", SERVICE, second])?;
        home.home.wait(45, "the requested move", |s| s.runs_on(SERVICE) == Some(second))?;
        ensure!(engine(Signal::CONT)?, "the engine is gone");
        Ok(home.radiator(&first)?.engine_ready()?)
    };

    let delivered = home.audit_during(hangs).unwrap();
    println!("moved while the engine hung: longest gap {} ms", delivered.longest_gap_ms);

    home.run_commands_away_from(&[second]).unwrap();
    let gone = |home: &RecordHome| -> Result<()> {
        home.radiator(second)?.unit(ENGINE, |u| u.down9())?;
        // Its container runs on, so the service stays for a minute.
        home.home.wait(120, "another radiator", |s| s.runs_on(SERVICE).is_some_and(|on| on != second))?;
        home.radiator(second)?.unit(ENGINE, |u| u.up())?;
        Ok(home.radiator(second)?.engine_ready()?)
    };

    let delivered = home.audit_during(gone).unwrap();
    println!("moved because the engine stayed away: longest gap {} ms", delivered.longest_gap_ms);
    home.check_replicas().unwrap();
}

#[test]
fn a_full_disk_is_reported_loses_nothing_and_heals_when_there_is_space() {
    let mut home = RecordHome::form_on("full", &|o| o.disk_mib = Some(480), &[]).unwrap();
    let active = home.active().unwrap();
    home.run_commands_away_from(&[&active]).unwrap();
    let full = |home: &RecordHome| -> Result<()> {
        let radiator = home.radiator(&active)?;
        // The service can still write to blocks that it has already, so it must write more than those.
        let more = format!(
            "docker exec thermidor.maison.{SERVICE} dd if=/dev/zero of=/data/more bs=64k count=400 conv=fsync 2>&1 || :"
        );

        let elsewhere = || {
            radiator.fill_disk()?;
            radiator.run("sh", &["-c", &more])?;
            let Some(status) = home.home.status()? else { return Ok(None) };
            let is_reported = |s: &Status| {
                s.member(&active).is_some_and(|m| m.troubles.iter().any(|t| t.contains("the disk is full")))
            };
            let moved = status.runs_on(SERVICE).is_some_and(|on| on != active);
            Ok((is_reported(&status) && moved).then_some(status))
        };
        let status =
            until(Duration::from_secs(120), "words of the full disk and the service elsewhere", elsewhere)?;

        let member = status.member(&active).context("the radiator")?;
        println!("{:?}", member.troubles);
        // The home's log uses its reserved space, so the radiator still answers and votes.
        ensure!(member.state == RadiatorState::On, "it fell silent: {member:?}");

        // Every process starts while the disk is full.
        radiator.fill_disk()?;
        radiator.run("sh", &["-c", "sync $THERMIDOR_DATA/ballast"])?;
        radiator.power_off()?;
        home.home
            .wait(60, "its silence", |s| s.member(&active).is_some_and(|m| m.state != RadiatorState::On))?;
        radiator.power_on()?;
        home.home.wait(60, "its report of the full disk after a start", |s| {
            let is_full = |m: &Member| {
                m.state == RadiatorState::On && m.troubles.iter().any(|t| t.contains("the disk is full"))
            };
            s.member(&active).is_some_and(is_full)
        })?;

        radiator.free_disk()?;
        home.home.wait(60, "all troubles to end", |s| s.radiators.iter().all(|m| m.troubles.is_empty()))?;
        Ok(())
    };

    home.audit_during(full).unwrap();
    // The old image must not use space that the new one needs.
    until(Duration::from_secs(30), "the old image to be gone", || {
        let list = format!("ls $THERMIDOR_DATA/volumes/{SERVICE}");
        let kept = home.radiator(&active).unwrap().run("sh", &["-c", &list])?;
        Ok((!kept.contains(".aside")).then_some(()))
    })
    .unwrap();
    home.check_replicas().unwrap();
}

/// A service that must stop if it has fewer than three in-sync replicas.
const LEDGER: &str = "  ledger:\n    image: thermidor/record:1\n    ports: [ \"7001:7000\" ]\n    \
     volumes: [ \"ledger:/data\" ]\n    stop_grace_period: 2s\n";
const WHOLE_OR_STOPPED: &str = "  ledger: { size: 64m, replicas: 3, durability: 3, on_degraded: stop }\n";

#[test]
fn a_service_whose_degraded_volume_is_to_stop_it_stops_says_why_and_heals_by_itself() {
    let mut home = RecordHome::form("degraded").unwrap();
    home.declare_with(LEDGER, WHOLE_OR_STOPPED).unwrap();
    let whole = |s: &Status| s.runs_on("ledger").is_some() && RADIATORS.iter().all(|r| s.in_sync(r));
    let status = home.home.wait(90, "the ledger, in sync everywhere", whole).unwrap();

    let busy = [status.runs_on("ledger"), status.runs_on(SERVICE)];
    let standby = *RADIATORS.iter().find(|r| !busy.contains(&Some(**r))).unwrap();
    home.run_commands_away_from(&[standby]).unwrap();

    let lost = |home: &RecordHome| -> Result<()> {
        home.radiator(standby)?.power_off()?;
        // The standby may have led the home. On a busy machine the election then takes longer than a lease, and the
        // other service starts again; but it must not wait for the third replica.
        let stopped = |s: &Status| {
            s.service("ledger").is_some_and(|l| l.state == ServiceState::Waits)
                && s.runs_on(SERVICE).is_some()
        };
        let status = home.home.wait(60, "the ledger to stop and the service beside it to run", stopped)?;
        println!("{:?}", status.service("ledger"));
        let output = home.home.run_here(&["status", "--wide"])?;
        ensure!(output.contains("so ledger is stopped"), "nobody says why: {output}");

        home.radiator(standby)?.power_on()?;
        home.home.wait(90, "the ledger to run again", whole)?;
        Ok(())
    };

    let delivered = home.audit_during(lost).unwrap();
    println!("longest gap of the service beside it: {} ms", delivered.longest_gap_ms);
}
