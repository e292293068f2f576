//! Mail accounts, deleted mail, ntfy and a place for backups, on the page of a real home. The steps are in
//! tests/page/admin.js.

use super::page_browser::run_script;
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::apps::write_project_file;
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};
use thermidor_tests::homes::mail_with_friend::{deliver, imap};
use thermidor_tests::homes::places::{UsbDisk, add_backup, check_with_restic, expect, typed, write_words};
use thermidor_tests::lab;

const MOUNTED: &str = "/run/disk";

const NOTES: &str = r#"
services:
  main:
    image: thermidor/record:1
    command: [sh, -c, "echo milk >/data/list; exec sleep 9999"]
    volumes: ["data:/data"]
volumes: { data: {} }
"#;

/// A server on the radiator itself. It prints a line when it listens and one for each caller, and ends with its input.
const LOCAL_SERVER: &str = "
    const server = require('node:http').createServer((_, answer) => answer.end());
    server.on('connection', () => console.log('called')).listen(8099, () => console.log('ready'));
    process.stdin.on('end', () => process.exit()).resume();";

/// Marie has deleted one of two messages, which only an older backup has. The app notes has no backup.
fn home_with_deleted_mail() -> Result<Home> {
    let home = Home::new(lab("page-admin", &["salon"], &home_images())?, "salon");
    home.form()?;
    set_password(&home)?;
    let address = home.lab.floating();
    let salon = home.lab.radiator("salon")?;
    home.apply(&format!(
        "home: maison\naddress: {address}/24\nradiators: {{ salon: {{ heats: room, power: 50 }} }}\n\
         services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}"
    ))?;

    ["deleted", "kept"].into_iter().try_for_each(|subject| deliver(&home, subject, "\\Seen"))?;
    UsbDisk::formatted(&home, "usb", "ext4")?.plug(salon, MOUNTED)?;
    expect(add_backup(salon, &[MOUNTED], "")?, true, "mail at disk: done")?;
    imap(&home, &["SELECT INBOX", "STORE 1 +FLAGS (\\Deleted)", "EXPUNGE"])?;
    expect(typed(salon, &["backup", "run", "mail"], "")?, true, "done")?;

    write_project_file(&home, "notes/compose.yaml", NOTES)?;
    let text = std::fs::read_to_string(salon.dir().join("home.yaml"))?;
    home.apply(&format!("{text}apps:\n  notes: {{ compose: apps/notes, size: 256m, backup: none }}\n"))?;
    home.wait(240, "the app and the floating address", |status| {
        status.runs_on("notes").is_some() && status.address_holder().is_some()
    })?;
    Ok(home)
}

#[test]
fn an_admin_looks_after_mail_notifications_and_backups_without_a_shell() -> Result<()> {
    let home = home_with_deleted_mail()?;
    let salon = home.lab.radiator("salon")?;
    let mut local = salon
        .command("node")?
        .args(["-e", LOCAL_SERVER])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut server_lines = BufReader::new(local.stdout.take().context("it has no output")?).lines();
    server_lines.next().context("the server on the radiator has not started")??;

    run_script(&home, "admin");

    // Waiting closes its input.
    ensure!(
        local.wait()?.success() && server_lines.next().is_none(),
        "the page has called the radiator itself"
    );
    expect(typed(salon, &["backup", "run", "notes"], "")?, true, "notes at disk: done")?;
    check_with_restic(salon, &write_words(&home)?, MOUNTED, &format!("{MOUNTED}/thermidor/notes"))
}
