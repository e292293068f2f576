//! Faults between a home and its friends: a friend is unreachable or slow, the network is cut during a transfer, the
//! service moves during its backup. All tests share one lab.

use anyhow::{Context, Result, ensure};
use std::thread::{scope, sleep};
use std::time::Duration;
use thermidor_api::states::BackupState;
use thermidor_tests::homes::friends::{FriendHomes, LONG_INTERVAL, MAISON, NOTES, files};

/// Terms of a friend that is slow enough to interrupt an upload.
const SLOW: &str = "lend: 64m, up: 512k";
/// An upload of this many bytes is a pack, since locks and indexes are smaller.
const PACK_BEGUN_BYTES: u64 = 256 << 10;
/// How long the network is cut: too long for a delayed packet, too short for any timeout.
const CUT_DURATION: Duration = Duration::from_secs(5);

#[test]
fn a_friend_that_is_away_slow_or_cut_off_and_a_move_cost_nothing_but_time() {
    let homes = FriendHomes::new("friends-faults").unwrap();
    away(&homes).context("a friend can't be reached").unwrap();
    slow(&homes).context("a friend is slow").unwrap();
    own_line(&homes).context("the home limits its own line").unwrap();
    cut_while_backing_up(&homes).context("a cable is cut in the middle of a pack").unwrap();
    moved(&homes).context("the service moves in the middle of its backup").unwrap();
    backing_up_radiator_dies(&homes).context("the radiator that backs up loses its power").unwrap();
    cut_while_restoring(&homes).context("a cable is cut in the middle of a restore").unwrap();
    one_file_comes_back(&homes).context("a person asks for one file").unwrap();
}

/// Scheduled backups while one friend is away: the other one gets its backup, `status` reports the absence, and the
/// missing backup is made when the friend is back.
fn away(homes: &FriendHomes) -> Result<()> {
    homes.write("away", 1)?;
    let before = [homes.backup_line("alpes")?, homes.backup_line("plaine")?].map(|line| line.made_ms);

    homes.home.lab.cut_all(homes.radiator("plaine")?.name())?;
    homes.set_backup_interval("1m")?;
    let failed = homes.wait_for("plaine's absence to be noticed", || {
        Ok(Some(homes.backup_line("plaine")?).filter(|line| line.failure.is_some()))
    })?;
    let reason = failed.failure.clone().unwrap_or_default();
    let address = homes.radiator("plaine")?.address().to_string();
    ensure!(reason.contains(&address), "{reason}");
    ensure!(reason.contains("can't be reached") || reason.contains("has not answered"), "{reason}");
    ensure!(!failed.person && failed.made_ms == before[1], "the failure is temporary: {failed:?}");

    homes.wait_for("alpes to be served meanwhile", || {
        let line = homes.backup_line("alpes")?;
        Ok((line.made_ms > before[0] && line.proved_ms >= line.made_ms).then_some(()))
    })?;
    let status = homes.run_json(&["status", "-o", "json"])?["backups"].to_string();
    ensure!(status.contains("plaine has failed for") && status.contains(&address), "{status}");

    homes.home.lab.heal()?;
    let line = homes.wait_for("an automatic backup to plaine", || {
        let line = homes.backup_line("plaine")?;
        Ok(Some(line).filter(|line| line.state == BackupState::Proved && line.made_ms > before[1]))
    })?;
    ensure!(line.failure.is_none() && line.failures == 0, "{line:?}");
    homes.set_backup_interval(LONG_INTERVAL)
}

/// A slow backup continues until it is finished, and shows its progress. The other friend gets a later one meanwhile.
fn slow(homes: &FriendHomes) -> Result<()> {
    homes.set_terms("alpes", "lend: 64m, up: 64k")?;
    homes.write("slow", 4)?;

    scope(|scope| {
        let backup = homes.back_up(scope, "alpes");
        let begun = homes.wait_for_upload("alpes", 64 << 10)?;
        homes.run_ok(&["backup", "run", NOTES, "--to", "plaine"])?;
        let (processed, all) = homes.wait_for("progress to be shown", || {
            let line = homes.backup_line("alpes")?;
            ensure!(line.state == BackupState::Runs, "{line:?}");
            Ok(line.progress.filter(|(processed, _)| *processed > 0))
        })?;
        ensure!(all >= processed, "{processed} of {all} bytes");
        homes.set_terms("alpes", SLOW)?;
        homes.wait_for_upload("alpes", begun + PACK_BEGUN_BYTES)?;
        wait_until_verified(homes, backup)
    })
}

/// `backup.up` holds an upload back, and an `apply` without it frees the one that is under way.
fn own_line(homes: &FriendHomes) -> Result<()> {
    homes.set_terms("alpes", "lend: 64m")?;
    let file = homes.home.lab.radiator(MAISON[0])?.dir().join("home.yaml");
    let limit = "\nbackup: { up: { \"00:00-12:00\": 64k, \"12:00-00:00\": 64k } }\n";
    std::fs::write(&file, std::fs::read_to_string(&file)? + limit)?;
    homes.run_ok(&["apply", &file.to_string_lossy(), "--yes"])?;

    homes.write("limited", 4)?;
    scope(|scope| {
        let backup = homes.back_up(scope, "alpes");
        homes.wait_for_upload("alpes", PACK_BEGUN_BYTES)?;
        sleep(Duration::from_secs(2));
        let arrived = homes.unfinished_upload_bytes("alpes")?;
        ensure!(
            (PACK_BEGUN_BYTES..2 << 20).contains(&arrived),
            "{arrived} bytes of the pack are on their way"
        );
        homes.set_backup_interval(LONG_INTERVAL)?;
        wait_until_verified(homes, backup)
    })?;

    homes.in_notes("rm /data/limited; sync -f /data")?;
    homes.set_terms("alpes", SLOW)
}

/// Waits for a backup to alpes that was started meanwhile; it must succeed.
fn wait_until_verified(
    homes: &FriendHomes,
    backup: std::thread::ScopedJoinHandle<'_, Result<thermidor_tests::homes::friends::CommandResult>>,
) -> Result<()> {
    let output = backup.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
    ensure!(output.done, "{}", output.text);
    let line = homes.backup_line("alpes")?;
    ensure!(line.state == BackupState::Proved && line.failure.is_none(), "{line:?}");
    homes.wait_for_no_upload("alpes")?;
    ensure_no_lock(homes)
}

fn cut_while_backing_up(homes: &FriendHomes) -> Result<()> {
    homes.write("cut", 4)?;
    scope(|scope| {
        let backup = homes.back_up(scope, "alpes");
        homes.wait_for_upload("alpes", PACK_BEGUN_BYTES)?;
        homes.home.lab.cut_all(homes.radiator("alpes")?.name())?;
        sleep(CUT_DURATION);
        let line = homes.backup_line("alpes")?;
        homes.home.lab.heal()?;
        ensure!(line.state == BackupState::Runs, "a blink ends nothing: {line:?}");
        wait_until_verified(homes, backup)
    })
}

/// The standby that makes the backup becomes the active. Its snapshot stays, and it finishes the backup.
fn moved(homes: &FriendHomes) -> Result<()> {
    let active = homes.active()?;
    let standby = MAISON.into_iter().find(|radiator| *radiator != active).context("a standby")?;
    homes.write("moved", 4)?;
    let sums = homes.checksums()?;

    scope(|scope| {
        let backup = homes.back_up(scope, "alpes");
        homes.wait_for_upload("alpes", PACK_BEGUN_BYTES)?;
        homes.run_ok(&["move", NOTES, standby])?;
        homes.home.wait(120, "the notes to have moved", |s| s.runs_on(NOTES) == Some(standby))?;
        wait_until_verified(homes, backup)
    })?;

    let by = homes.backup_line("alpes")?.by;
    ensure!(by.as_deref() == Some(standby), "{by:?} backed it up, and {standby} was the standby");
    homes.wait_for_checksums(&sums)?;

    // Later backups are made by the other radiator, once that is in sync.
    homes.home.wait(120, "the earlier active to be in sync", |s| s.in_sync(&active))?;
    homes.write("since", 1)?;
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"])?;
    let line = homes.backup_line("alpes")?;
    ensure!(line.by.as_deref() == Some(active.as_str()) && line.state == BackupState::Proved, "{line:?}");
    Ok(())
}

/// If the radiator that makes a backup dies, the other one starts it again, and the dead one's lock does not prevent
/// that.
fn backing_up_radiator_dies(homes: &FriendHomes) -> Result<()> {
    let [salon, bureau] = MAISON;
    if homes.active()? != salon {
        homes.run_ok(&["move", NOTES, salon])?;
    }
    // Of two radiators only the active one votes.
    homes.home.wait(120, "salon to be active, to vote and to lead, bureau to be in sync", |s| {
        let votes = s.voters() == 1 && s.member(salon).is_some_and(|m| m.votes);
        votes && s.leader.as_deref() == Some(salon) && s.runs_on(NOTES) == Some(salon) && s.in_sync(bureau)
    })?;

    homes.write("dies", 4)?;
    scope(|scope| {
        let backup = homes.back_up(scope, "alpes");
        homes.wait_for_upload("alpes", PACK_BEGUN_BYTES)?;
        homes.home.lab.radiator(bureau)?.power_off()?;
        let output = backup.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
        ensure!(
            !output.done && output.text.contains("the radiator that worked on it is off"),
            "{}",
            output.text
        );
        Ok(())
    })?;

    // Nothing was written since bureau lost its power, so it still counts as in sync.
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"])?;
    let line = homes.backup_line("alpes")?;
    ensure!(line.by.as_deref() == Some(salon) && line.state == BackupState::Proved, "{line:?}");
    ensure_no_lock(homes)?;

    homes.home.lab.radiator(bureau)?.power_on()?;
    homes.home.wait(120, "bureau to be in sync again", |s| s.in_sync(bureau)).map(drop)
}

fn ensure_no_lock(homes: &FriendHomes) -> Result<()> {
    let locks = files(&homes.stored_backups("alpes")?.join("repo").join(NOTES).join("locks"))?;
    ensure!(locks.is_empty(), "locks are left: {locks:?}");
    Ok(())
}

/// The current data stays unchanged until the backup has arrived completely, and nothing that has arrived is lost.
fn cut_while_restoring(homes: &FriendHomes) -> Result<()> {
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"])?;
    homes.set_terms("alpes", "lend: 64m, down: 1m")?;
    let backed_up = homes.checksums()?;
    homes.in_notes("echo changed > /data/1; rm /data/2; echo new > /data/new; sync -f /data")?;
    let now = homes.checksums()?;
    ensure!(now != backed_up, "nothing has changed");

    let staging = homes.volume()?.join(".thermidor-restore");
    homes.run_ok(&["restore", NOTES, "--yes", "--from", "alpes", "--no-wait"])?;
    homes.wait_for("files to be brought", || Ok((!files(&staging)?.is_empty()).then_some(())))?;
    ensure_hidden(homes, ".thermidor-restore")?;

    homes.home.lab.cut_all(homes.radiator("alpes")?.name())?;
    sleep(CUT_DURATION);
    let restore = homes.restore()?;
    let meanwhile = homes.checksums()?;
    homes.home.lab.heal()?;
    ensure!(restore["waits_for_a_person"] == false && restore["held"] == false, "{restore}");
    ensure!(meanwhile == now, "{meanwhile} instead of {now}");

    restarted_and_moved(homes)?;
    homes.wait_for("the restore to be done", || {
        Ok((homes.restore()?["waits_for_a_person"] == true).then_some(()))
    })?;
    homes.wait_for_checksums(&backed_up)?;
    ensure_hidden(homes, ".thermidor-before")?;

    homes.run_ok(&["restore", NOTES, "--yes", "--undo"])?;
    homes.wait_for_checksums(&now)?;
    homes.run_ok(&["restore", NOTES, "--yes", "--keep"])?;
    homes.wait_for_checksums(&now)
}

/// A folder of the restore has files, but the container can neither see them, nor add one, nor move the folder.
fn ensure_hidden(homes: &FriendHomes, name: &str) -> Result<()> {
    let folder = homes.volume()?.join(name);
    homes.wait_for("its files", || Ok((!files(&folder)?.is_empty()).then_some(())))?;
    let script =
        format!("cd /data; ls -A {name}; if touch {name}/own || mv {name} moved; then echo changed; fi");
    let seen = homes.in_notes(&format!("exec 2>/dev/null; {script}"))?;
    ensure!(seen.is_empty(), "the container has reached {name}: {seen}");
    Ok(())
}

/// The running restore loses its daemon, then its radiator. Its friend is so slow meanwhile that only what was kept can
/// explain its progress.
fn restarted_and_moved(homes: &FriendHomes) -> Result<()> {
    let done = |restore: &serde_json::Value| restore["progress"][0].as_u64().unwrap_or_default();
    let seen = homes.wait_for("the time left", || {
        Ok(Some(homes.restore()?).filter(|restore| restore["left_s"].is_u64() && done(restore) > 2 << 20))
    })?;
    homes.set_terms("alpes", "lend: 64m, down: 128k")?;
    ensure!(seen["source"]["friend"] == "alpes", "{seen}");

    let continues = |what: &str| {
        // Until something is downloaded, which gives a time left, what was kept may still be being compared.
        let is_compared = |now: &serde_json::Value| done(now) >= done(&seen) || now["left_s"].is_u64();
        let after = homes.wait_for(what, || Ok(Some(homes.restore()?).filter(is_compared)))?;
        ensure!(done(&after) >= done(&seen), "{what}: {after} after {seen}");
        Ok(())
    };

    let active = homes.active()?;
    homes.home.lab.radiator(&active)?.unit("run", |unit| unit.kill9())?;
    continues("progress after a restart")?;

    let standby = MAISON.into_iter().find(|radiator| homes.active().is_ok_and(|active| active != *radiator));
    let standby = standby.context("a standby")?;
    homes.home.wait(120, "the standby to be in sync", |s| s.in_sync(standby))?;
    homes.run_ok(&["move", NOTES, standby])?;
    homes.home.wait(120, "the notes to have moved", |s| s.runs_on(NOTES) == Some(standby))?;
    continues("progress after a move")?;
    ensure_hidden(homes, ".thermidor-restore")?;
    homes.set_terms("alpes", "lend: 64m")
}

/// A file is named as the container sees it, and the output names the backup as `backup ls` lists it.
fn one_file_comes_back(homes: &FriendHomes) -> Result<()> {
    let listed = homes.run_json(&["backup", "ls", NOTES, "-o", "json"])?;
    let last = listed["items"].as_array().and_then(|all| all.last()).context("a backup")?;
    ensure!(last["friend"] == "alpes" && last["complete"] == true && last["files"].is_u64(), "{listed}");
    let id = last["snapshot"].as_str().and_then(|id| id.get(..8)).context("its id")?;
    ensure!(homes.run_ok(&["backup", "ls", NOTES])?.contains(id), "the table lacks {id}");

    let refused = homes.run_failing(&["restore", NOTES, "/data/nothing"])?;
    ensure!(refused.contains("has nothing at /data/nothing. In /data it has: 1, 2"), "{refused}");
    ensure!(homes.restore()?.is_null(), "a restore has begun");

    let output = homes.run_ok(&["restore", NOTES, "/data", "--deleted-since", "yesterday"])?;
    let names_it =
        |line: Option<&str>| line.is_some_and(|line| line.contains(&format!("alpes's backup {id} of 20")));
    ensure!(names_it(output.lines().next()) && names_it(output.lines().last()), "{output}");
    homes
        .in_notes("test -s /data/2; test $(cat /data/1) = changed; test -z \"$(ls /data | grep restored)\"")
        .map(drop)
}
