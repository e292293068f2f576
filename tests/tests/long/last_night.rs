//! The morning after: an app's log, its crashes and what it uses, across an update, a move and a failover.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs::{self, File};
use std::time::{Duration, Instant};
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{
    declare_apps, eventually, form_patient_with_examples, in_part, move_app, radiator_of, wait_until_whole,
    write_project_file,
};
use thermidor_tests::homes::three_radiators::RADIATORS;

const APP: &str = "diary";

/// Declares an app that numbers its starts in its volume, and crashes when it finds the file `crash`.
fn declare(home: &Home, version: u32) -> Result<()> {
    let script = format!(
        "trap exit TERM; echo >>/data/starts; sync /data/starts; echo start $$(wc -l </data/starts) v{version}; \
         until rm /data/crash 2>/dev/null; do sleep 0.2; done; exit 3"
    );
    let part = format!(
        "image: 'python:3.11-slim', restart: always, volumes: [ 'data:/data' ], command: [ sh, -c, '{script}' ]"
    );

    write_project_file(
        home,
        "diary/compose.yaml",
        &format!("services: {{ web: {{ {part} }} }}\nvolumes: {{ data: {{}} }}"),
    )?;
    declare_apps(home, &["diary: { compose: ./apps/diary, size: 64m }"])
}

/// Waits until the log ends with a start of this version, after more than `earlier` ones. Returns their number.
fn wait_for_starts(home: &Home, earlier: usize, version: u32) -> Result<usize> {
    eventually("the next start in the log", || {
        let log = home.run_here(&["logs", APP])?;
        let is_complete =
            log.lines().zip(1..).all(|(line, number)| line.starts_with(&format!("web | start {number} ")));
        let count = log.lines().count();
        ensure!(is_complete && count > earlier && log.trim_end().ends_with(&format!("v{version}")), "{log}");
        Ok(count)
    })
}

fn json(home: &Home, command: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&home.run_here(&[command, &["-o", "json"]].concat())?)?)
}

fn usage_is_shown(home: &Home) -> Result<()> {
    in_part(home, APP, "web", "head -c 20M /dev/urandom >/data/photo; sync /data/photo")?;
    let usage = eventually("the app's usage", || {
        let usage = json(home, &["top"])?["usage"]["services"][APP].clone();
        ensure!(usage["cpu_percent"].is_f64(), "{usage}");
        Ok(usage)
    })?;
    ensure!(usage["memory_bytes"].as_u64() > Some(100 << 10), "{usage}");

    let used =
        json(home, &["volume", "ls"])?["items"][0]["used_bytes"].as_u64().context("no use is known")?;
    ensure!((20..30).contains(&(used >> 20)), "{used} bytes");

    let disk = home.run_here(&["radiator", "disk", "bureau"])?;
    println!("{disk}\n{}", home.run_here(&["top"])?);
    ensure!(["volume diary", "image python:3.11-slim"].iter().all(|what| disk.contains(what)), "{disk}");
    Ok(())
}

/// Makes the app print many lines at once, while a reader follows.
fn a_burst_is_followed_whole_and_earlier_lines_can_be_asked_for(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let file = home.lab.dir().join("followed");
    let mut follow = salon.thermidor_command(&["logs", APP, "-f", "-n", "1"], 300)?;
    let mut reader = follow.stdout(File::create(&file)?).spawn()?;
    let wait_for_lines = |count: usize| {
        eventually("the followed lines", || {
            let lines_seen = fs::read_to_string(&file)?.lines().count();
            ensure!(lines_seen == count, "there are {lines_seen}");
            Ok(())
        })
    };

    let followed = wait_for_lines(1).and_then(|()| {
        std::thread::sleep(Duration::from_secs(3));
        let burst = Instant::now();
        in_part(home, APP, "web", "seq 20000 >/proc/1/fd/1")?;
        wait_for_lines(20_001).map(|()| burst)
    });
    reader.kill()?;
    reader.wait()?;

    let before_burst = format!("{}s", followed?.elapsed().as_secs() + 2);
    let earlier = home.run_here(&["logs", APP, "--since", "1h", "--until", &before_burst])?;
    ensure!(earlier.contains("start 1 ") && earlier.lines().all(|line| line.contains("start")), "{earlier}");
    Ok(())
}

#[test]
fn the_log_and_the_crashes_of_an_app_outlive_its_containers() -> Result<()> {
    let home = form_patient_with_examples("last-night", &RADIATORS)?;
    let salon = home.lab.radiator("salon")?;
    declare(&home, 1)?;
    move_app(&home, APP, "salon")?;
    let mut starts = wait_for_starts(&home, 0, 1)?;

    // The log outlives a crash, an update and a move.
    in_part(&home, APP, "web", "touch /data/crash")?;
    starts = wait_for_starts(&home, starts, 1)?;
    declare(&home, 2)?;
    starts = wait_for_starts(&home, starts, 2)?;
    usage_is_shown(&home)?;
    move_app(&home, APP, "bureau")?;
    starts = wait_for_starts(&home, starts, 2)?;

    let stamped = home.run_here(&["logs", APP, "-t", "--since", "1h"])?;
    let times = stamped.lines().map(|line| line.split(' ').next().unwrap_or_default().parse());
    let times: Vec<jiff::Timestamp> = times.collect::<Result<_, _>>()?;
    ensure!(times.len() == starts && times.is_sorted(), "{stamped}");

    // The lines of a radiator without power are missing, and are back with it.
    wait_until_whole(&home, APP)?;
    let bureau = radiator_of(&home, APP)?;
    bureau.power_off()?;
    eventually("the start after the failover", || {
        let printed = salon.thermidor(&["logs", APP], 60)?;
        let log = String::from_utf8_lossy_owned(printed.stdout);
        let warnings = String::from_utf8_lossy_owned(printed.stderr);
        ensure!(log.contains("start 1 ") && log.contains(&format!("start {} ", starts + 1)), "{log}");
        ensure!(warnings.contains("warning: no answer from bureau"), "{warnings}");
        Ok(())
    })?;
    bureau.power_on()?;
    wait_for_starts(&home, starts, 2)?;

    // Neither the update nor the move nor the power cut was a crash.
    let events = home.run_here(&["events"])?;
    ensure!(events.contains("diary/web has crashed on salon with exit code 3"), "{events}");
    ensure!(events.matches("has crashed").count() == 1, "{events}");

    a_burst_is_followed_whole_and_earlier_lines_can_be_asked_for(&home)?;

    let kept = salon.dir().join("data/logs").join(APP);
    ensure!(kept.exists());
    declare_apps(&home, &["{}"])?;
    eventually("the logs to go with the app", || {
        let containers =
            salon.run("docker", &["ps", "--all", "--quiet", "--filter", "label=thermidor.service=diary"])?;
        ensure!(containers.is_empty() && !kept.exists(), "{containers}");
        Ok(())
    })
}
