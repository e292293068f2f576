//! Faults of a friend's vault, and missing space for a restore: a quota, the friend's full disk, a rolled-back vault,
//! a full volume here. All tests share one lab.

mod upkeep;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::Path;
use thermidor_api::states::BackupState;
use thermidor_lab::Radiator;
use thermidor_tests::homes::friends::{DEFAULT_TERMS, FriendHomes, NOTES, check_packs, files, fill_script};

/// A backup of the notes to all friends.
const BACKUP_RUN: [&str; 3] = ["backup", "run", NOTES];

#[test]
fn a_friend_without_room_or_with_an_old_state_is_named_and_the_other_is_used() {
    let homes = FriendHomes::new("friends-vaults").unwrap();
    upkeep::rotten_pack(&homes).context("a pack is damaged").unwrap();
    upkeep::service_of_several_volumes(&homes)
        .context("a service comes, is held for backups, and goes")
        .unwrap();
    out_of_quota(&homes).context("a friend lends too little").unwrap();
    disk_full_there(&homes).context("a friend's disk is full").unwrap();
    frozen(&homes).context("a friend's vault does not answer").unwrap();
    an_old_state(&homes).context("a friend shows an old state").unwrap();
    no_room_here(&homes).context("there is no room for a restore").unwrap();
    full_meanwhile(&homes).context("the volume becomes full during a restore").unwrap();
}

/// A backup to both friends succeeds at alpes and is refused by plaine. The message contains these words, and asks a
/// person to act.
fn refused_by_plaine(homes: &FriendHomes, phrases: &[&str]) -> Result<()> {
    let before = homes.backup_line("plaine")?;
    let text = homes.run_failing(&BACKUP_RUN)?;
    ensure!(text.contains("notes at alpes: done") && text.contains("failed: notes at plaine"), "{text}");
    for phrase in phrases {
        ensure!(text.contains(phrase), "no `{phrase}` in {text}");
    }

    let line = homes.backup_line("plaine")?;
    ensure!(line.state == BackupState::Failing && line.person && line.made_ms == before.made_ms, "{line:?}");
    let alpes = homes.backup_line("alpes")?;
    ensure!(alpes.state == BackupState::Proved && alpes.made_ms > before.made_ms, "{alpes:?}");

    // There is a warning although alpes has a current backup.
    let warnings = homes.warnings()?;
    ensure!(blames_plaine(&warnings) && warnings.contains(phrases[0]), "{warnings}");
    Ok(())
}

/// A lack of room is one problem for all backups at a friend. Any other failure is a problem of one backup.
fn blames_plaine(warnings: &str) -> bool {
    warnings.contains("can't be backed up to plaine") || warnings.contains("plaine has failed")
}

/// The next backup to plaine succeeds, and the warning disappears.
fn taken_by_plaine(homes: &FriendHomes) -> Result<()> {
    homes.run_ok(&["backup", "run", NOTES, "--to", "plaine"])?;
    let line = homes.backup_line("plaine")?;
    ensure!(line.state == BackupState::Proved && line.failure.is_none(), "{line:?}");
    let warnings = homes.warnings()?;
    ensure!(!blames_plaine(&warnings), "{warnings}");
    Ok(())
}

fn out_of_quota(homes: &FriendHomes) -> Result<()> {
    homes.set_terms("plaine", "lend: 2m")?;
    homes.write("quota", 2)?;
    refused_by_plaine(homes, &["of its quota of 2 MiB", "Ask its admin to raise `lend`"])?;
    check_packs(homes, "plaine")?;
    homes.set_terms("plaine", DEFAULT_TERMS)?;
    taken_by_plaine(homes)
}

/// The friend lends more space than the vault's volume has.
fn disk_full_there(homes: &FriendHomes) -> Result<()> {
    let vault = homes.vault("plaine")?.display().to_string();
    let ferme = homes.radiator("plaine")?;
    ferme.run("sh", &["-c", &fill_script(&vault)])?;
    homes.write("full", 2)?;
    refused_by_plaine(homes, &["its disk is full", "make room"])?;
    check_packs(homes, "plaine")?;

    // Existing backups can still be restored.
    let dir = homes.home.lab.radiator(homes.home.current_radiator())?.dir().join("from-plaine");
    homes.run_ok(&["restore", NOTES, "--from", "plaine", "--to", &dir.to_string_lossy()])?;
    let contents = std::fs::read(dir.join(NOTES).join("1")).context("a file from the full vault")?;
    ensure!(contents.len() == 1 << 20, "{} bytes", contents.len());

    ferme.run("sh", &["-c", &format!("rm -f '{vault}'/filler.*; sync -f '{vault}'")])?;
    taken_by_plaine(homes)
}

fn signal(friends: &Radiator, signal: Signal) -> Result<()> {
    let pids = friends.pids_of("vault-process");
    ensure!(!pids.is_empty(), "no vault runs");
    for pid in pids {
        kill_process(Pid::from_raw(i32::try_from(pid)?).context("a process")?, signal)?;
    }
    Ok(())
}

/// A frozen vault does not answer: its own home reports that automatically, and also when it answers again.
fn frozen(homes: &FriendHomes) -> Result<()> {
    let ferme = homes.radiator("plaine")?;
    let status = || -> Result<Value> {
        Ok(serde_json::from_slice(&ferme.thermidor(&["status", "-o", "json"], 60)?.stdout)?)
    };
    let events = || -> Result<String> { Ok(String::from_utf8(ferme.thermidor(&["events"], 60)?.stdout)?) };

    homes.wait_for("the vault to be well", || {
        Ok((vault_line(&status()?)["probe"]["healthy"] == true).then_some(()))
    })?;

    signal(ferme, Signal::STOP)?;
    let warning_text = homes.wait_for("a warning about the silent vault", || {
        let warnings = status()?["warnings"].to_string();
        let is_recorded = events()?.contains("vault is unhealthy on ferme");
        Ok((is_recorded && warnings.contains("vault runs on ferme but is unhealthy")).then_some(warnings))
    });
    signal(ferme, Signal::CONT)?;
    let warning_text = warning_text?;
    ensure!(
        warning_text.contains("no friend can connect") && warning_text.contains("has not answered"),
        "{warning_text}"
    );

    homes.wait_for("the vault to work again", || {
        let status = status()?;
        let is_calm = !status["warnings"].to_string().contains("but is unhealthy");
        Ok((is_calm && vault_line(&status)["probe"]["healthy"] == true).then_some(()))
    })?;
    homes.wait_for("the all-clear", || {
        let is_all_clear =
            |line: &str| line.contains("solved after") && line.ends_with("vault is not working properly");
        Ok(events()?.lines().any(is_all_clear).then_some(()))
    })?;
    taken_by_plaine(homes)
}

fn vault_line(status: &Value) -> Value {
    let services = status["services"].as_array().cloned().unwrap_or_default();
    services.into_iter().find(|service| service["name"] == "vault").unwrap_or_default()
}

/// Plaine's vault is rolled back to before the last backup: this is reported, no more backups go there, and alpes is
/// used.
fn an_old_state(homes: &FriendHomes) -> Result<()> {
    let kept = homes.stored_backups("plaine")?;
    let ferme = homes.radiator("plaine")?;
    let old = ferme.dir().join("old");
    copy(homes, &kept, &old)?;
    homes.write("newest", 2)?;
    homes.run_ok(&BACKUP_RUN)?;
    let newest = homes.checksums()?;

    ferme.run("rm", &["-rf", &kept.display().to_string()])?;
    copy(homes, &old, &kept)?;
    // The vault's process restarts too, so it does not remember the newer state.
    signal(ferme, Signal::KILL)?;
    homes.wait_until_accepted("plaine")?;

    refused_by_plaine(homes, &["has lost something", "it was rolled back", "thermidor friend rm plaine"])?;
    let checked = homes.run_failing(&["backup", "check", NOTES, "--from", "plaine"])?;
    ensure!(checked.contains("it was rolled back"), "{checked}");
    homes.run_ok(&["backup", "check", NOTES, "--from", "alpes"])?;

    // A restore uses the newest backup of any friend, which is now alpes'.
    homes.in_notes("rm /data/newest; echo changed > /data/1; sync -f /data")?;
    homes.run_ok(&["restore", NOTES, "--yes"])?;
    homes.wait_for_checksums(&newest)?;
    homes.run_ok(&["restore", NOTES, "--yes", "--keep"])?;

    homes.run_ok(&["friend", "rm", "plaine", "--yes"])?;
    homes.pair_with("plaine")?;
    // The home's own backup may have been tried before plaine confirmed the pairing.
    homes.run_ok(&["backup", "run", "--to", "plaine"])?;
    taken_by_plaine(homes)
}

/// Copies a vault, including the files' times, since the vault reads the arrival times from them.
fn copy(homes: &FriendHomes, from: &Path, to: &Path) -> Result<()> {
    let ferme = homes.radiator("plaine")?;
    ferme.run("cp", &["-a", &from.display().to_string(), &to.display().to_string()])?;
    ferme.run("sync", &["-f", &to.display().to_string()])?;
    Ok(())
}

/// Too little space is free for the restore: it is refused before it transfers anything.
fn no_room_here(homes: &FriendHomes) -> Result<()> {
    homes.run_ok(&BACKUP_RUN)?;
    let now = homes.checksums()?;
    homes.in_notes(
        "free=$(df -B1 --output=avail /data | tail -1); fallocate -l $((free - 8388608)) /data/filler; sync -f /data",
    )?;

    let text = homes.run_failing(&["restore", NOTES, "--yes", "--from", "alpes"])?;
    ensure!(text.contains("has no room for both") && text.contains("Raise its `size`"), "{text}");
    ensure!(text.contains("--cancel` stops it"), "{text}");
    let staging = homes.volume()?.join(".thermidor-restore");
    ensure!(files(&staging)?.is_empty(), "something was brought");

    homes.run_ok(&["restore", NOTES, "--yes", "--cancel"])?;
    homes.wait_for("nothing to be left beside the data", || Ok((!staging.exists()).then_some(())))?;
    homes.in_notes("rm /data/filler; sync -f /data")?;
    homes.wait_for_checksums(&now)
}

/// There was enough space, but the service uses it during the restore. The service gets the space back at once, and
/// the restore continues when there is enough again.
fn full_meanwhile(homes: &FriendHomes) -> Result<()> {
    homes.set_terms("alpes", "lend: 64m, down: 1m")?;
    let backed_up = homes.checksums()?;
    homes.in_notes("echo changed > /data/1; sync -f /data")?;
    let now = homes.checksums()?;
    let staging = homes.volume()?.join(".thermidor-restore");

    homes.run_ok(&["restore", NOTES, "--yes", "--from", "alpes", "--no-wait"])?;
    homes.wait_for("files to be brought", || Ok((!files(&staging)?.is_empty()).then_some(())))?;
    homes.in_notes(&fill_script("/data"))?;
    let restore = homes.wait_for("a warning about the full volume", || {
        Ok(Some(homes.restore()?)
            .filter(|r| r["trouble"].as_str().is_some_and(|problem| !problem.is_empty())))
    })?;
    let problem = restore["trouble"].as_str().unwrap_or_default();
    ensure!(problem.contains("notes became full") && problem.contains("`size`"), "{problem}");
    ensure!(files(&staging)?.is_empty(), "what was brought takes the service's room");
    ensure!(homes.checksums()? == now, "the service's data were touched");

    homes.in_notes("rm /data/filler.*; sync -f /data")?;
    homes.wait_for("the restore to finish automatically", || {
        Ok((homes.restore()?["waits_for_a_person"] == true).then_some(()))
    })?;
    homes.wait_for_checksums(&backed_up)?;
    homes.run_ok(&["restore", NOTES, "--yes", "--keep"])?;
    homes.wait_for_checksums(&backed_up)
}
