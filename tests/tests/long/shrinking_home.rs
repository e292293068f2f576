//! A home that shrinks and grows: radiators are switched off for the summer, one is unreachable for long, one was away
//! for long, and a majority is lost for good.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_api::{client, request};
use thermidor_host::paths::Paths;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_model::timing::Timing;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

/// More entries than the log keeps after a snapshot.
const ENTRIES: usize = 5_600;
/// The number of commands that run in parallel.
const PARALLEL: usize = 16;

fn others(home: &RecordHome, than: &str) -> Vec<&'static str> {
    assert!(home.radiator(than).is_ok());
    RADIATORS.into_iter().filter(|r| *r != than).collect()
}

fn votes(status: &Status, name: &str) -> bool {
    status.member(name).is_some_and(|m| m.votes)
}

#[test]
fn a_home_shrinks_to_one_radiator_and_grows_back_serving_all_the_while() {
    let mut home = RecordHome::form("shrink").unwrap();
    let stays = home.active().unwrap();
    let leaving = others(&home, &stays);
    home.run_commands_away_from(&leaving).unwrap();

    let lease_end_ms = Timing::default().lease_ms + Timing::default().margin_ms;
    let shrink = |home: &RecordHome| -> Result<()> {
        for name in &leaving {
            home.home.run_here(&["off", name, "--power-off", "--yes"])?;
            let free = |s: &Status| !votes(s, name) && s.runs_on(SERVICE) == Some(&stays);
            let status = home.home.status()?.context("no status")?;
            ensure!(free(&status), "`off` has returned before {name} had nothing to do: {status:?}");
            ensure!(status.voters() != 2, "a home never has two voters: {status:?}");
            home.radiator(name)?.power_off()?;
            // The service must outlast every lease that this radiator helped to grant.
            let is_missed =
                |s: &Status| s.member(name).and_then(|m| m.silent_ms).is_none_or(|ms| ms > lease_end_ms);
            home.home.wait(30, &format!("{name} to be silent"), is_missed)?;
            home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50)?;
        }

        let status =
            home.home.wait(30, "a home of one", |s| s.voters() == 1 && s.runs_on(SERVICE).is_some())?;
        ensure!(!status.warnings.is_empty(), "`status` warns that there is no failover: {status:?}");
        home.audit()?;

        for name in leaving.iter().rev() {
            home.radiator(name)?.power_on()?;
            home.home.run_here(&["on", name])?;
            home.home.wait(60, &format!("{name} to be on"), |s| s.in_sync(name))?;
        }
        Ok(())
    };

    let delivered = home.audit_during(shrink).unwrap();
    assert!(delivered.resent.is_empty(), "no connection was lost: {delivered:?}");
    assert_eq!(home.active().unwrap(), stays);
}

/// Writes enough entries that the log is cut after a snapshot.
fn fill_log(paths: &Paths) -> Result<()> {
    let put = || -> Result<()> {
        for _ in 0..ENTRIES / PARALLEL {
            client::call(paths, request::Put { value: "x".repeat(100) })?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PARALLEL).map(|_| scope.spawn(put)).collect();
        threads.into_iter().try_for_each(|t| t.join().map_err(|_| anyhow::anyhow!("a thread panicked"))?)
    })
}

#[test]
fn a_silent_voter_is_replaced_and_a_member_that_was_away_for_long_returns_by_snapshot() {
    let mut home = RecordHome::form_on("forget", &|_| {}, &["--forget-after", "8s"]).unwrap();
    home.home.lab.add_witness("grenier").unwrap();
    home.home.join("grenier", &["--witness"]).unwrap();
    home.home.start_units("grenier", false).unwrap();

    let active = home.active().unwrap();
    let silent = others(&home, &active)[0];
    home.run_commands_away_from(&[silent]).unwrap();

    let silence = |home: &RecordHome| -> Result<()> {
        let has_four_members =
            |s: &Status| s.member("grenier").is_some_and(|m| m.state == RadiatorState::On) && s.voters() == 3;
        let status = home.home.wait(30, "a witness that does not vote yet", has_four_members)?;
        ensure!(!votes(&status, "grenier") && votes(&status, silent), "{status:?}");
        home.radiator(silent)?.power_off()?;
        let replaced = |s: &Status| votes(s, "grenier") && !votes(s, silent) && s.voters() == 3;
        home.home.wait(60, "the silent voter to be replaced", replaced)?;

        let snapshot = home.radiator(silent)?.dir().join("data/raft/snapshot");
        // A member may have an empty snapshot, which only names its format.
        let size = || snapshot.metadata().map_or(0, |file| file.len());
        let size_before = size();
        fill_log(&home.radiator(&active)?.paths()?)?;
        home.radiator(silent)?.power_on()?;
        home.home.wait(60, "it to be back", |s| s.in_sync(silent))?;
        let has_snapshot = || Ok((size() > size_before).then_some(()));
        until(Duration::from_secs(30), "the snapshot that brought it back", has_snapshot)?;

        // The member gets its vote back when another voter leaves.
        home.home.run_here(&["leave", "grenier", "--yes"])?;
        home.radiator("grenier")?.power_off()?;
        Ok(())
    };

    home.audit_during(silence).unwrap();
}

/// The home's running containers on a radiator.
fn running(home: &RecordHome, name: &str) -> Result<String> {
    let list = ["ps", "--filter", "label=thermidor.home", "--format", "{{.Names}}"];
    Ok(home.radiator(name)?.run("docker", &list)?)
}

/// Lets a machine that a rescue left out join again. Under load its image may have a later flush, and must then
/// stay as it is.
fn join_again(home: &RecordHome, name: &str) -> Result<()> {
    let radiator = home.radiator(name)?;
    radiator.power_on()?;
    radiator.engine_ready()?;
    let token = home.home.run_here(&["invite"])?;
    home.home.run_on(name, &["join", token.trim()])?;

    let kept = radiator.paths()?.data.join("volumes/former.1/record/image");
    let changed = || kept.metadata().and_then(|file| file.modified()).context("the earlier image");
    let before = changed();
    home.home.wait(60, &format!("{name} to be in sync"), |s| s.in_sync(name))?;

    let log = std::fs::read_to_string(radiator.dir().join("logs/run.log"))?;
    if log.contains("begins with the earlier image") {
        ensure!(!kept.exists(), "the earlier image is there twice");
        return Ok(());
    }
    ensure!(changed()? == before?, "the earlier image was changed");
    ensure!(log.contains("begins with a copy of the earlier image"), "the earlier image was not used");
    Ok(())
}

#[test]
fn when_the_majority_is_gone_for_good_one_radiator_is_the_home_and_the_old_ones_must_join_again() {
    let mut home = RecordHome::form("rescue").unwrap();
    let active = home.active().unwrap();
    let alone = others(&home, &active)[0];
    let lost = others(&home, alone);
    home.run_commands_away_from(&lost).unwrap();

    let rescue = |home: &RecordHome| -> Result<()> {
        for name in &lost {
            home.radiator(name)?.power_off()?;
        }
        home.home.wait(30, "the majority to be missed", |s| !s.quorum)?;
        let refusal = home.home.expect_refusal_on(alone, &["move", SERVICE, alone])?;
        ensure!(
            refusal.contains("no majority")
                || refusal.contains("no majority")
                || refusal.contains("leader")
                || refusal.contains("may have taken effect"),
            "{refusal}"
        );

        home.radiator(alone)?.unit("run", |u| u.down())??;
        let refusal = home.home.expect_refusal_on(alone, &["rescue"])?;
        ensure!(lost.iter().all(|name| refusal.contains(name)), "it names whom to unplug: {refusal}");
        ensure!(refusal.contains("--others-are-unplugged"), "it names the command: {refusal}");
        home.home.run_on(alone, &["rescue", "--others-are-unplugged"])?;
        home.radiator(alone)?.unit("run", |u| u.up())?;
        let saved = |s: &Status| s.generation == 2 && s.runs_on(SERVICE) == Some(alone);
        home.home.wait(60, "the home of one", saved)?;

        // An old radiator returns with its old disk: it serves nothing, and logs why.
        let old = lost[0];
        home.radiator(old)?.power_on()?;
        let log = home.radiator(old)?.dir().join("logs/run.log");
        let has_logged = || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            Ok(text.contains("the home was rescued or recovered without it").then_some(()))
        };
        until(Duration::from_secs(60), "the old member to log that it was left behind", has_logged)?;
        home.radiator(old)?.engine_ready()?;
        ensure!(running(home, old)?.trim().is_empty(), "it serves in the old generation");

        for name in &lost {
            join_again(home, name)?;
        }
        Ok(())
    };

    home.audit_during(rescue).unwrap();
    home.check_replicas().unwrap();
}
