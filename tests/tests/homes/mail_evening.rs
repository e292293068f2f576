//! A household leaves its provider in one evening. `tests/mail/evening.py` has what other people's programs do.

use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{eventually, radiator_of};
use thermidor_tests::homes::provider::{ProviderHome, TestSteps};

const RELAY: &str = "relay: { host: \"relay.example.com:587\", user: maison, password: \"secret:mail/relay\", \
                     for: refused, root: root.crt }";

fn client(home: &ProviderHome, args: &[&str]) -> Result<()> {
    home.client("evening.py", args)
}

fn add_relay(home: &ProviderHome) -> Result<()> {
    home.home.set_secret("mail/relay", "the-relay-password")?;
    home.add_setting(RELAY)?;

    // Until the container has read the setting, a refusal would return the message.
    let active = radiator_of(&home.home, "mail")?;
    let taken = "test -e /run/thermidor/current/relays && readlink /run/thermidor/current";
    eventually("the relay in the container", || {
        let folder = active.run("docker", &["exec", "thermidor.maison.mail", "sh", "-c", taken])?;
        let version = folder.trim().trim_start_matches("/run/thermidor/v-");
        let line = format!("docker logs thermidor.maison.mail 2>&1 | grep -F 'took configuration {version}'");
        Ok(active.run("sh", &["-c", &line])?)
    })
    .map(drop)
}

fn quota_and_alias(home: &ProviderHome) -> Result<()> {
    home.run(&["mail", "account", "quota", "paul", "1g"], "")?;
    let accounts = home.run(&["mail", "account", "ls"], "")?;
    ensure!(accounts.contains("USED") && !accounts.contains("Fatal"), "{accounts}");

    home.run(&["mail", "alias", "add", "contact", "marie"], "")?;
    home.run(&["mail", "alias", "rm", "contact", "marie"], "")?;
    let aliases = home.run(&["mail", "alias", "ls"], "")?;
    let is_pauls = |line: &str| line.split_whitespace().eq(["contact", "paul", "command", "line"]);
    ensure!(aliases.lines().any(is_pauls), "{aliases}");
    Ok(())
}

/// The second import must bring nothing.
fn import_from_server(home: &ProviderHome) -> Result<()> {
    client(home, &["fill_old_provider"])?;
    for _ in 0..2 {
        home.import_from("old.example.com")?;
        client(home, &["imported"])?;
        home.run(&["mail", "import", "marie", "--stop"], "")?;
    }
    Ok(())
}

fn import_mbox(home: &ProviderHome) -> Result<()> {
    let mbox = home.file("Letters.mbox")?.display().to_string();
    client(home, &["write_mbox", &mbox])?;
    for _ in 0..2 {
        home.run(&["mail", "import", "marie", "--from", &mbox], "")?;
    }
    client(home, &["mbox_imported", "Letters"])
}

fn test_message(home: &ProviderHome) -> Result<()> {
    let taken = home.run(&["mail", "test", "paul@post.example.com"], "")?;
    ensure!(taken.contains("250"), "it does not quote the server");
    let refused = home.home.expect_refusal_on("salon", &["mail", "test", "nobody@post.example.com"])?;
    ensure!(refused.contains("No such user"), "it does not quote the refusal");
    Ok(())
}

/// The message for the full mailbox has waited through a move and a power cut.
fn queue(home: &ProviderHome) -> Result<()> {
    let listed = eventually("the waiting message", || {
        let listed = home.run(&["mail", "queue", "ls", "-o", "json"], "")?;
        ensure!(listed.contains("paul@full.example.com") && listed.contains("Mailbox full"), "{listed}");
        Ok(listed)
    })?;

    let listed: serde_json::Value = serde_json::from_str(&listed)?;
    let messages = listed["items"].as_array().into_iter().flatten();
    let ids: Vec<&str> = messages
        .filter(|message| message.to_string().contains("paul@full.example.com"))
        .filter_map(|message| message["id"].as_str())
        .collect();
    ensure!(ids.len() == 1, "{listed}");

    home.run(&["mail", "queue", "rm", ids[0], "--yes"], "")?;
    ensure!(!home.run(&["mail", "queue"], "")?.contains("full.example.com"), "it still waits");
    Ok(())
}

/// Checks what must hold on whichever radiator runs mail.
fn all_is_there(home: &ProviderHome, steps: &mut TestSteps<'_>, after: &str) {
    let subject = format!("after {after}");
    for args in [&["certificate"][..], &["signs", &subject], &["event_is_there"], &["card_is_there"]] {
        steps.take(&format!("{} {subject}", args[0]), || client(home, args));
    }
}

#[test]
fn a_household_leaves_its_provider() -> Result<()> {
    let home = &ProviderHome::form_patient("evening")?;
    let mut steps = TestSteps::of(home);
    steps.take("mail setup", || home.set_up_at_terminal("example.org"));
    let runs = || home.home.wait(60, "mail to run", |s| s.runs_on("mail").is_some());
    if !steps.take("mail runs", runs) {
        return steps.end();
    }

    steps.take("a second account", || home.add_paul());
    steps.take("a first quota and an alias", || quota_and_alias(home));
    steps.take("a relay", || add_relay(home));

    // Messages that other servers defer are sent first, and are checked last.
    for step in ["write_out", "records", "signed", "incoming"] {
        steps.take(step, || client(home, &[step]));
    }
    steps.take("an import from a server", || import_from_server(home));
    steps.take("an import from an mbox", || import_mbox(home));

    // The last two send wrong passwords, after which logins pause.
    for step in [
        "certificate",
        "autoconfig",
        "calendar",
        "contacts",
        "sieve",
        "relayed",
        "patient",
        "password_page",
        "swaks",
    ] {
        steps.take(step, || client(home, &[step]));
    }

    steps.take("the QR code", || client(home, &["qr_code", &home.run(&["mail", "profile", "marie"], "")?]));
    steps.take("mail test", || test_message(home));
    steps.take("mail check", || home.run(&["mail", "check"], ""));

    steps.take("a move", || home.move_mail());
    all_is_there(home, &mut steps, "a move");
    steps.take("a pulled plug", || {
        client(home, &["send", "the last one"])?;
        home.pull_plug()?;
        client(home, &["is_there", "the last one"])
    });
    all_is_there(home, &mut steps, "a pulled plug");
    steps.take("mail queue", || queue(home));
    steps.end()
}
