//! The web page's buttons for backups and mail, on the same home.

use super::{SALON, TIMEOUT, run};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;
use thermidor_lab::client::imap::Imap;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_tests::homes::page::{PageClient, link_path, page_command};

fn logged_in<'h>(home: &'h Home, arguments: &[&str]) -> Result<PageClient<'h>> {
    let link = link_path(&page_command(home, arguments)?, "https")?;
    PageClient::secure(home, home.lab.radiator(SALON)?.address())?.logged_in(&link)
}

fn wait_until(what: &str, is_so: impl Fn() -> bool) -> Result<()> {
    let poll = || {
        std::thread::sleep(Duration::from_millis(500));
        Ok(is_so().then_some(()))
    };
    Ok(until(TIMEOUT, what, poll)?)
}

pub fn backs_up_restores_and_undoes(home: &Home) -> Result<()> {
    let admin = logged_in(home, &[])?;
    let in_notes = |script: &str| run(home, &format!("docker exec thermidor.maison.notes sh -ec '{script}'"));
    let has = |text: &str| in_notes("cat /data/list").is_ok_and(|list| list == text);
    let shows = |expected: &str| admin.get("/backups").is_ok_and(|page| page.body.contains(expected));
    let press = |action: serde_json::Value| {
        let response = admin.form("/do", &[("deed", &action.to_string())])?;
        ensure!(response.status == 200, "{response:?}");
        Ok(response.body)
    };

    in_notes("echo old >/data/list; sync /data/list")?;
    let before = super::listed(home, "notes")?["snapshot"].clone();
    ensure!(press(json!({ "do": "back-up", "service": "notes" }))?.contains("thermidor backup run notes"));
    wait_until("the backup", || super::listed(home, "notes").is_ok_and(|line| line["snapshot"] != before))?;
    ensure!(shows("Test restore of mail") && shows("Days with a backup: "), "{:?}", admin.get("/backups"));

    in_notes("echo new >/data/list; sync /data/list")?;
    press(json!({ "do": "restore", "service": "notes", "path": "/data/list" }))?;
    wait_until("the old file beside the new one", || {
        in_notes("cat /data/list /data/list.restored-*").is_ok_and(|both| both == "new\nold")
    })?;

    // Until the merge has ended, the home refuses another restore.
    let nothing_deleted =
        json!({ "do": "restore", "service": "notes", "path": "/data", "deleted_since": "1d" });
    wait_until("the end of the merge", || !shows("Restore of notes") && !shows("Restore of Notes"))?;
    let body = press(nothing_deleted)?;
    let is_a_success = body.contains("nothing was missing") || body.contains("still working on it");
    ensure!(is_a_success && !body.contains("did not work") && !body.contains("Ctrl-C"), "{body}");

    wait_until("a whole restore to begin", || {
        home.run_here(&["restore", "notes", "--yes", "--no-wait"]).is_ok()
    })?;
    wait_until("the old file, and the button", || has("old") && shows("Undo the restore"))?;
    press(json!({ "do": "undo-restore", "service": "notes" }))?;
    wait_until("the new file again", || has("new"))
}

pub fn changes_passwords(home: &Home, (account, password): (&str, &str)) -> Result<()> {
    let person = logged_in(home, &["invite", account])?;
    let address = format!("{account}@maison.example");
    let screen = person.get("/mail")?.body;
    ensure!(screen.contains(&address) && !screen.contains("marie@"), "{screen}");

    let send = |password: &str, more: &[(&str, &str)]| {
        person.form(
            "/mailbox",
            &[&[("service", "mail"), ("login", &address), ("password", password)], more].concat(),
        )
    };
    let imap = (home.lab.radiator(SALON)?.address(), 993).into();
    let opens = |password: &str| {
        home.lab.as_client(|| Imap::open(imap, &address, password).is_ok()).is_ok_and(|is| is)
    };

    ensure!(send("a-wrong-password", &[("label", "phone")])?.status == 403);

    let made = send(password, &[("label", "phone")])?.body;
    let app_password =
        made.split("<code>").nth(1).and_then(|rest| rest.split('<').next()).context(made.clone())?;
    wait_until("the app password to open the mailbox", || opens(app_password))?;

    let new = "basilic-et-menthe-9";
    ensure!(send(password, &[("new", new), ("again", "another")])?.status == 400);
    ensure!(send(password, &[("new", new), ("again", new)])?.status == 200);
    wait_until("the new password to open the mailbox", || opens(new))?;

    let admins = logged_in(home, &[])?.get("/mail")?.body;
    ensure!(
        admins.contains("marie@maison.example") && admins.contains("Queue") && !admins.contains("shown now"),
        "{admins}"
    );
    Ok(())
}
