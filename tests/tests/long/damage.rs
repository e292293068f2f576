//! The images of real mail are damaged, and a person does what the home says.

use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_tests::homes::mail_with_friend::{WAIT_TIMEOUT, form, imap, output_of, yaml};
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::places::{expect, typed};
use thermidor_tests::homes::recovery::wait_for_backup;

const MIB: u64 = 1 << 20;
const BOTH: [&str; 2] = ["salon", "neuf"];
const READ_ALL: [&str; 2] = ["SELECT INBOX", "FETCH 1:* BODY[]"];

fn image(home: &Home, radiator: &str) -> Result<PathBuf> {
    Ok(home.lab.radiator(radiator)?.paths()?.volume("mail").join("image"))
}

/// Overwrites a place in the images while mail is stopped, so that nothing is cached.
fn damage(home: &Home, on: &[&str], place: impl Fn() -> Result<u64>, bytes: &[u8]) -> Result<()> {
    home.run_here(&["service", "stop", "mail"])?;
    await_output(home, "salon", &["explain", "mail"], "mail was stopped by command")?;

    let at = place()?;
    for radiator in on {
        let file = File::options().write(true).open(image(home, radiator)?)?;
        file.write_all_at(bytes, at)?;
        file.sync_all()?;
    }
    home.run_here(&["service", "start", "mail"]).map(drop)
}

fn await_inbox(home: &Home, text: &str) -> Result<()> {
    let has_them = || Ok(imap(home, &READ_ALL).ok().filter(|all| all.contains(text)));
    Ok(until(WAIT_TIMEOUT, text, has_them).map(drop)?)
}

fn rotten_message(home: &Home) -> Result<()> {
    let active =
        home.wait(60, "mail", |s| s.runs_on("mail").is_some())?.runs_on("mail").context("mail")?.to_owned();
    let place = || -> Result<u64> {
        let bytes = std::fs::read(image(home, &active)?)?;
        let block = bytes.chunks(1024).position(|block| block.starts_with(b"Message-ID: <pay1000"));
        Ok(block.context("the message")? as u64 * 1024)
    };
    let compare = || output_of(home, &["volume", "check", "mail"]);

    for _ in 0..2 {
        await_inbox(home, "<pay1000")?;
        compare()?;

        let file = File::options().write(true).open(image(home, &active)?)?;
        file.write_all_at(b"9", place()? + MIB + 512)?;
        file.sync_all()?;
        let forget = r#"for f in "$THERMIDOR_DATA"/volumes/mail/mnt/boxes/marie/Maildir/cur/*; do dd if="$f" iflag=nocache count=0; done"#;
        home.lab.radiator(&active)?.run("sh", &["-ec", forget])?;
        let is_rotten = |all: String| all.contains("z9") || all.contains("9z");
        ensure!(is_rotten(imap(home, &READ_ALL)?), "the damage has missed the message");

        compare()?;
        until(WAIT_TIMEOUT, "the repaired message", || {
            Ok(imap(home, &READ_ALL).is_ok_and(|all| !is_rotten(all)).then_some(()))
        })?;
    }

    await_output(home, "salon", &["status"], &format!("the disk of {active} keeps damaging data")).map(drop)
}

/// Mail runs on the damaged volume meanwhile.
fn export_saves_the_rest(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let folder = salon.dir().join("exported");
    let exported = typed(salon, &["export", "mail", &folder.display().to_string()], "")?;
    expect(exported, false, "has all that is readable of mail")?;
    let list = std::fs::read_to_string(folder.join("unreadable-files.txt"))?;
    ensure!(list.starts_with("data/mail/boxes/marie/Maildir") && list.lines().count() == 1, "{list}");
    ensure!(folder.join("data/mail/queue").is_dir());
    Ok(())
}

fn damaged_inbox(home: &Home) -> Result<()> {
    let block = || -> Result<u64> {
        let image = format!("{}?offset={MIB}", image(home, "salon")?.display());
        let printed = output(Command::new("debugfs").args(["-R", "bmap /boxes/marie/Maildir 0", &image]))?;
        Ok(MIB + 1024 * printed.trim().parse::<u64>()?)
    };

    damage(home, &BOTH, || Ok(block()? + 1000), b"x")?;
    let printed = await_output(home, "salon", &["status"], "was taken before a repair")?;
    await_inbox(home, "<pay1000")?;
    let hint = printed
        .split('`')
        .find(|it| it.starts_with("thermidor volume rm-snapshot"))
        .context(printed.clone())?;
    output_of(home, &hint.split_whitespace().skip(1).collect::<Vec<_>>())?;

    damage(home, &BOTH, block, &[7; 1024])?;
    await_output(home, "salon", &["status"], "`thermidor volume repair mail`")?;
    export_saves_the_rest(home)?;

    let (is_done, printed) = typed(home.lab.radiator("salon")?, &["volume", "repair", "mail"], "")?;
    ensure!(
        is_done && printed.contains("is repaired now") && printed.contains("mnt/lost+found on "),
        "{printed}"
    );
    ensure!(printed.contains("boxes/marie/Maildir/ (may lack files)"), "{printed}");
    await_output(home, "salon", &["events"], "is repaired now")?;

    // The newest backup lacks the message, and the advice must not lead to it.
    output_of(home, &["backup", "run", "mail"])?;
    let hint = printed.split('`').find(|it| it.starts_with("thermidor restore")).context(printed.clone())?;
    output_of(home, &hint.split_whitespace().skip(1).collect::<Vec<_>>())?;
    await_inbox(home, "<pay1000")?;
    output_of(home, &["backup", "run", "mail"]).map(drop)
}

fn destroyed_file_system(home: &Home) -> Result<()> {
    damage(home, &BOTH, || Ok(MIB), &vec![0; 256 << 20])?;
    await_output(home, "salon", &["status"], "`thermidor volume repair mail`")?;
    let printed = home.expect_refusal_on("salon", &["volume", "repair", "mail"])?;
    ensure!(printed.contains("into an empty volume"), "{printed}");

    let whole = yaml(&BOTH);
    home.apply(whole.split("services:").next().context("the radiators")?)?;
    until(WAIT_TIMEOUT, "its removal", || Ok(home.run_here(&["volume", "rm", "mail", "--yes"]).ok()))?;
    until(WAIT_TIMEOUT, "an empty volume", || Ok(home.apply(&whole).ok()))?;

    imap(home, &[])?;
    output_of(home, &["restore", "mail", "--yes"])?;
    await_inbox(home, "<pay1000")
}

#[test]
fn damaged_mail_is_repaired_by_the_home_or_by_following_its_advice() -> Result<()> {
    let home = form("damage", &BOTH)?;
    // The message is so long that it has an extent to itself, whose checksum lasts.
    let text =
        format!("Message-ID: <pay1000@test>\r\n\r\n{}", format!("{}\r\n", "z".repeat(900)).repeat(3500));
    imap(&home, &[&format!("APPEND INBOX (\\Seen) {{{}+}}\r\n{text}", text.len())])?;

    output_of(&home, &["backup", "run"])?;
    wait_for_backup(&home, "salon", "mail")?;
    home.wait(120, "two replicas", |s| BOTH.iter().all(|name| s.in_sync(name)))?;

    rotten_message(&home)?;
    damaged_inbox(&home)?;
    destroyed_file_system(&home)
}
