//! A home is recovered while the old one still runs, by a thief or by a person who did not unplug it. Both serve until
//! a person at the friend's has confirmed the new one. From then on the friend accepts nothing from the old home,
//! which learns that at its next contact and stops.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::{Duration, Instant};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::friends::files;
use thermidor_tests::homes::recovery::{
    confirm, form, in_notes, json_output, wait_for_backup, wait_until_backups_allowed,
};

/// How long the old home may take to stop, even if the new one has not sent its claim to the friend yet.
const STAND_DOWN_TIMEOUT: Duration = Duration::from_secs(90);
/// How long to check that only one home serves.
const WATCH_TIME: Duration = Duration::from_secs(20);
/// An upload of this many bytes is a pack, since locks and indexes are smaller.
const PACK_BYTES_MIN: u64 = 256 << 10;

#[test]
fn an_old_home_that_runs_beside_the_recovered_one_is_refused_and_stops_at_its_next_contact() {
    let mut home = form(
        "recover-beside",
        "every: 12h, drill: never, retry: 5s",
        "lend: 64m, friends: { maison: { lend: 64m, up: 512k } }",
    )
    .unwrap();

    let sum = recover_beside(&mut home).context("both live").unwrap();
    let late = confirm_during_upload(&home).context("the friend's person has decided").unwrap();
    wait_for_stand_down(&home).context("the old home stops").unwrap();
    ensure_only_recovered_serves(&home, &sum).context("the recovered home goes on").unwrap();
    resume_old_home(&home, &late).context("the old home's data").unwrap();
}

/// Recovers maison on the empty machine while salon keeps running. Returns the checksum of the notes in the backup.
fn recover_beside(home: &mut Home) -> Result<String> {
    let words = home.run_on("salon", &["kit", "print", "-o", "words"])?;
    let sum = in_notes(home, "salon", "sha256sum /data/it")?;
    home.run_on("salon", &["backup", "run"])?;
    wait_for_backup(home, "salon", "notes")?;
    wait_for_backup(home, "salon", "home-itself")?;

    let paper = home.lab.radiator("neuf")?.dir().join("paper");
    std::fs::write(&paper, words)?;
    let paper = paper.to_string_lossy().into_owned();
    let listen = home.listener("neuf")?;
    let chalet = home.lab.radiator("chalet")?.address().to_string();
    let args = [
        "recover",
        "--yes",
        "--kit",
        &paper,
        "--friend",
        &chalet,
        "--radiator",
        "salon",
        "--listen",
        &listen,
    ];
    home.run_on("neuf", &[&args[..], &["--others-are-unplugged"]].concat())?;

    home.start_units("neuf", true)?;
    home.switch_to("neuf");
    home.wait(180, "the notes with their data", |s| s.runs_on("notes") == Some("salon"))?;
    ensure!(in_notes(home, "neuf", "sha256sum /data/it")? == sum, "other notes came back");

    // Before the confirmation the friend accepts backups only from the old home.
    in_notes(home, "salon", "echo before > /data/before; sync -f /data")?;
    home.run_on("salon", &["backup", "run", "notes"])?;
    let printed = home.expect_refusal_on("neuf", &["backup", "run", "notes"])?;
    ensure!(printed.contains("until somebody there confirms the recovery"), "{printed}");
    let status = json_output(home, "salon", &["status", "-o", "json"])?;
    ensure!(status["outlived"].is_null(), "nothing that was not confirmed stops a home: {status}");
    Ok(sum)
}

/// The number of the notes' snapshots in the friend's vault.
fn snapshots(home: &Home) -> Result<usize> {
    let kept = home.lab.radiator("chalet")?.paths()?.volume("vault").join("mnt/friends/maison");
    Ok(files(&kept.join("repo/notes/snapshots"))?.len())
}

/// The friend confirms while the old home is uploading: this upload is cut off and discarded, and the next one is
/// refused. Returns the checksum of the old home's notes.
fn confirm_during_upload(home: &Home) -> Result<String> {
    in_notes(home, "salon", "head -c 8000000 /dev/urandom > /data/late; sync -f /data")?;
    let late = in_notes(home, "salon", "sha256sum /data/late")?;
    let before = snapshots(home)?;
    let tmp = home.lab.radiator("chalet")?.paths()?.volume("vault").join("mnt/friends/maison/tmp");

    std::thread::scope(|scope| -> Result<()> {
        let backup = scope.spawn(|| home.lab.radiator("salon")?.thermidor(&["backup", "run", "notes"], 120));
        until(Duration::from_secs(60), "an upload of the old home", || {
            std::thread::sleep(Duration::from_millis(100));
            let coming: u64 = files(&tmp).unwrap_or_default().iter().map(|(_, bytes)| bytes).sum();
            Ok((coming >= PACK_BYTES_MIN).then_some(()))
        })?;
        confirm(home, 2)?;
        let printed = backup.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
        let text = String::from_utf8([printed.stdout, printed.stderr].concat())?;
        ensure!(!printed.status.success() && text.contains("only that newer home is accepted"), "{text}");
        Ok(())
    })?;

    let printed = home.expect_refusal_on("salon", &["backup", "run", "notes"])?;
    ensure!(printed.contains("rescued elsewhere"), "{printed}");
    ensure!(snapshots(home)? == before, "the old home has left a snapshot");
    Ok(late)
}

/// The old home reports why, runs no service, and starts none automatically.
fn wait_for_stand_down(home: &Home) -> Result<()> {
    let status = until(STAND_DOWN_TIMEOUT, "the old home to stand down", || {
        std::thread::sleep(Duration::from_millis(500));
        let status = json_output(home, "salon", &["status", "-o", "json"]).unwrap_or_default();
        Ok((status["outlived"]["stands_down"] == true && notes(&status)["state"] == "down").then_some(status))
    })?;

    ensure!(status["generation"] == 1 && status["outlived"]["generation"] == 2, "{status}");
    let warnings = status["warnings"].to_string();
    ensure!(warnings.contains("recovered or rescued elsewhere"), "{warnings}");
    Ok(())
}

fn notes(status: &Value) -> Value {
    let all = status["services"].as_array().cloned().unwrap_or_default();
    all.into_iter().find(|service| service["name"] == "notes").unwrap_or_default()
}

fn containers(home: &Home, machine: &str) -> Result<usize> {
    Ok(home
        .lab
        .radiator(machine)?
        .run("docker", &["ps", "-q", "--filter", "label=thermidor.home"])?
        .lines()
        .count())
}

/// Only the recovered home serves, and the friend accepts its backups.
fn ensure_only_recovered_serves(home: &Home, sum: &str) -> Result<()> {
    wait_until_backups_allowed(home)?;
    let deadline = Instant::now() + WATCH_TIME;
    while Instant::now() < deadline {
        let running = (containers(home, "salon")?, containers(home, "neuf")?);
        ensure!(running == (0, 1), "{running:?} containers of the old and of the recovered home run");
        std::thread::sleep(Duration::from_millis(500));
    }

    let now = in_notes(home, "neuf", "sha256sum /data/it; ls /data")?;
    ensure!(now.starts_with(sum) && !now.contains("late"), "{now}");
    let status = json_output(home, "neuf", &["status", "-o", "json"])?;
    ensure!(status["generation"] == 2 && status["outlived"].is_null(), "{status}");

    let before = snapshots(home)?;
    in_notes(home, "neuf", "echo since > /data/since; sync -f /data")?;
    home.run_on("neuf", &["backup", "run", "notes"])?;
    ensure!(snapshots(home)? == before + 1, "{before} snapshots as before");
    home.run_on("neuf", &["backup", "check", "notes", "--from", "alpes"]).map(drop)
}

/// A person can report that the recovery kit was stolen: the old home then continues with all its data. The friend
/// still follows the decision of its own person.
fn resume_old_home(home: &Home, late: &str) -> Result<()> {
    home.run_on("salon", &["resume", "--kit-was-stolen"])?;
    let now = until(Duration::from_secs(60), "the old notes to run", || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(in_notes(home, "salon", "sha256sum /data/late").ok())
    })?;
    ensure!(now == late, "{now} is not {late}");

    let printed = home.expect_refusal_on("salon", &["backup", "run", "notes"])?;
    ensure!(printed.contains("rescued elsewhere"), "{printed}");
    Ok(())
}
