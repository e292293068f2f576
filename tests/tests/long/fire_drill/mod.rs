//! The fire drill: a house burns down during an upload, while the friend with the newest backup is away. Machines whose
//! clocks are wrong by months recover the home from its 24 words, with every message that was in a finished backup.

mod inbox;

use anyhow::{Context, Result, ensure};
use inbox::Inbox;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use thermidor_api::recovery::RestoreLine;
use thermidor_lab::home_images;
use thermidor_tests::homes::friends::{
    FriendHomes, MAISON, files, form_maison, radiators_yaml, wait_until_in_sync, without_backups,
};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};
use thermidor_tests::homes::recovery::{confirm_on, json_output, wrap_restic};

/// The friend that has the newest backup and is away.
const AWAY: &str = "alpes";
/// The friend that has an older backup, and a part of the last upload.
const REACHED: &str = "plaine";

/// How wrong the clocks of the new machines are.
const MONTHS_S: i64 = 200 * 24 * 3600;
/// The last upload has 3 MiB of random data, which takes this line 24 seconds.
const SLOW_LINE: &str = "backup: { up: 128k }\n";
const LARGE_MESSAGES: usize = 12;
const LARGE_BYTES: usize = 256 << 10;
/// How much of the last upload has arrived when the fire begins.
const ARRIVED_BYTES: u64 = 256 << 10;

/// restic is written in Go, which a machine's own clock does not reach. An option of ours comes later, and counts.
/// With the lab's one host name it would take the burnt house's lock for that of a dead process, and remove it.
const RESTIC_ON_A_NEW_MACHINE: &str = r#"
if [ "$1" = backup ]; then
  shift
  set -- backup --time "$(date -d "$(cat /run/clock) seconds" '+%F %T')" "$@"
fi
exec unshare --uts sh -ec 'hostname neuf; exec "$@"' sh "$restic" "$@""#;

fn maison_yaml() -> String {
    format!(
        "{}services:\n{MAIL_SERVICE}    backup: {{ every: 12h, to: [{AWAY}, {REACHED}], drill: never, retry: 5s }}\n\
         volumes:\n{MAIL_VOLUME}",
        radiators_yaml()
    )
}

/// Prints past the test runner, which shows nothing of a test that passes.
fn report(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "\nfire drill: {text}")?)
}

#[test]
fn every_message_of_a_finished_backup_survives_a_fire_during_an_upload() -> Result<()> {
    let mut homes = form()?;
    let words = homes.home.run_here(&["kit", "print", "-o", "words"])?;
    let backed_up = back_up(&homes)?;
    burn_during_an_upload(&homes)?;

    recover(&mut homes, "ahead", MONTHS_S, &words)?;
    wait_for_the_friend(&homes, &backed_up)?;
    // No friend has confirmed this machine, so it has stored nothing.
    homes.home.lab.radiator("ahead")?.power_off()?;

    homes.radiator(AWAY)?.power_off()?;
    recover(&mut homes, "behind", -MONTHS_S, &words)?;
    wait_for_the_friend(&homes, &backed_up)?;
    back_up_again(&homes)
}

fn form() -> Result<FriendHomes> {
    let mut options = thermidor_tests::options(&home_images())?;
    options.own_clocks = true;
    let home = form_maison("fire", options)?;

    set_password(&home)?;
    home.apply(&without_backups(&maison_yaml()))?;
    wait_until_in_sync(&home, "mail")?;
    let homes = FriendHomes::befriend(home)?;
    homes.home.apply(&maison_yaml())?;
    Ok(homes)
}

/// Makes a backup at both friends, and one with more mail at the friend that will be away. Returns what that one has.
fn back_up(homes: &FriendHomes) -> Result<Inbox> {
    let older = Inbox::receive(homes, "both", 60, 2_000)?;
    homes.run_ok(&["backup", "run"])?;
    let newest = Inbox::receive(homes, "newest", 40, 2_000)?;
    homes.run_ok(&["backup", "run", "mail", "--to", AWAY])?;
    report(&format!("{} messages are at {REACHED}, {} at {AWAY}", older.count(), newest.count()))?;
    Ok(newest)
}

/// The files of one kind in mail's repository at the friend that is reached.
fn stored(homes: &FriendHomes, kind: &str) -> Result<BTreeSet<PathBuf>> {
    let folder = homes.stored_backups(REACHED)?.join("repo/mail").join(kind);
    Ok(files(&folder)?.into_iter().map(|(path, _)| path).collect())
}

fn burn_during_an_upload(homes: &FriendHomes) -> Result<()> {
    homes.radiator(AWAY)?.power_off()?;
    homes.home.apply(&format!("{}{SLOW_LINE}", maison_yaml()))?;
    Inbox::receive(homes, "unfinished", LARGE_MESSAGES, LARGE_BYTES)?;

    let snapshots = stored(homes, "snapshots")?;
    ensure!(!snapshots.is_empty(), "{REACHED} has no backup of mail");
    let arrived = std::thread::scope(|scope| -> Result<u64> {
        let upload = scope.spawn(|| homes.run(&["backup", "run", "mail", "--to", REACHED]));
        let arrived = homes.wait_for_upload(REACHED, ARRIVED_BYTES)?;
        for radiator in MAISON {
            homes.home.lab.radiator(radiator)?.power_off()?;
        }
        let ended = upload.join().ok().context("the thread of the upload has panicked")??;
        ensure!(!ended.done, "the backup was finished before the fire: {}", ended.text);
        Ok(arrived)
    })?;

    ensure!(stored(homes, "snapshots")? == snapshots, "the upload has made a snapshot");
    ensure!(!stored(homes, "locks")?.is_empty(), "the upload has left no lock");
    report(&format!("the house burnt when {arrived} bytes of {LARGE_MESSAGES} more messages had arrived"))
}

/// Recovers the home on a new machine, on which commands are run from then on.
fn recover(homes: &mut FriendHomes, machine: &str, ahead_s: i64, words: &str) -> Result<()> {
    let friend = homes.radiator(REACHED)?.address().to_string();
    let home = &mut homes.home;
    let bare = home.lab.add(machine)?;
    bare.engine_ready()?;
    bare.set_clock(ahead_s)?;
    wrap_restic(bare, RESTIC_ON_A_NEW_MACHINE)?;
    let wrong_s = bare.run("date", &["+%s"])?.trim().parse::<i64>()? - jiff::Timestamp::now().as_second();
    ensure!(wrong_s.abs_diff(ahead_s) < 600, "the clock is ahead by {wrong_s} s");

    let paper = bare.dir().join("paper").display().to_string();
    std::fs::write(&paper, words)?;

    let listen = home.listener(machine)?;
    let args = [
        "recover",
        "--yes",
        "--kit",
        &paper,
        "--friend",
        &friend,
        "--radiator",
        MAISON[0],
        "--listen",
        &listen,
    ];
    let args = [&args[..], &["--others-are-unplugged"]].concat();

    let refusal = home.run_on(machine, &args).err().context("the friend that is away was passed over")?;
    ensure!(format!("{refusal:#}").contains("--accept-older"), "{refusal:#}");
    home.run_on(machine, &[&args[..], &["--accept-older"]].concat())?;

    home.start_units(machine, true)?;
    home.switch_to(machine);
    Ok(())
}

/// Mail must not start with the older backup, and must have all of the newest one once that friend is back.
fn wait_for_the_friend(homes: &FriendHomes, backed_up: &Inbox) -> Result<()> {
    let home = &homes.home;
    let machine = home.current_radiator();
    let restore = homes.wait_for("the restore to choose a backup, or to wait", || {
        let status = json_output(home, machine, &["status", "-o", "json"])?;
        let restore: RestoreLine = serde_json::from_value(status["restores"][0].clone())?;
        let waits = restore.trouble.contains(AWAY) && restore.trouble.contains("newer backup");
        Ok((waits || restore.source.is_some()).then_some(restore))
    })?;

    ensure!(restore.held && restore.source.is_none(), "the older backup is taken: {restore:?}");
    let status = home.wait(10, "a status", |_| true)?;
    ensure!(status.runs_on("mail").is_none(), "mail runs without its data: {status:?}");
    home.run_here(&["status"])?;

    homes.radiator(AWAY)?.power_on()?;
    home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
    compare(homes, &format!("recovered with a clock that is {machine}"), backed_up)
}

/// The recovered home receives mail and backs it up, beside the burnt one's lock. A restore must choose that backup.
fn back_up_again(homes: &FriendHomes) -> Result<()> {
    let home = &homes.home;
    let backed_up = Inbox::receive(homes, "afterwards", 10, 2_000)?;
    for friend in [AWAY, REACHED] {
        confirm_on(home, homes.radiator(friend)?.name(), 2)?;
    }

    // A vault learns of the confirmation a moment later.
    homes.wait_for("a backup at both friends", || home.run_here(&["backup", "run"]).map(Some))?;
    Inbox::receive(homes, "in-no-backup", 1, 2_000)?;
    home.run_here(&["restore", "mail", "--yes"])?;
    compare(homes, "restored from the recovered home's own backup", &backed_up)
}

fn compare(homes: &FriendHomes, when: &str, backed_up: &Inbox) -> Result<()> {
    let inbox = homes.wait_for("a login", || Inbox::read(&homes.home).map(Some))?;
    let wanted = backed_up.count();
    let present = inbox.count();
    let lost = inbox.lacks(backed_up);

    report(&format!(
        "{when}: {wanted} messages were backed up, {present} are there, {lost} are lost or changed"
    ))?;
    thermidor_lab::promise::ensure_kept(lost == 0 && present == wanted, || {
        format!("{when}: the inbox differs from the last finished backup")
    })?;
    Ok(())
}
