//! The daemon probes the running mail service. Failures appear in `status` and as an event, and the service does not
//! move.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;

const RADIATORS: [&str; 2] = ["salon", "bureau"];
/// How long the probe may take to notice a change.
const NOTICE_TIMEOUT_S: u64 = 60;

/// How long `thermidor add` may take.
const ADD_TIMEOUT_S: u64 = 180;

/// The home before it has mail.
fn yaml(address: &str) -> String {
    let radiators: String =
        RADIATORS.iter().map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).collect();
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{radiators}\n\
         volumes:\n  mail: {{ size: 256m, replicas: 2, durability: 1 }}\n"
    )
}

/// Adds mail to a home as people do: one command, after which a mail program can log in.
fn add_mail(home: &Home) -> Result<()> {
    let radiator = home.lab.radiator(RADIATORS[0])?;
    let file = radiator.dir().join("home.yaml");
    let address = home.lab.floating().to_string();
    std::fs::write(&file, yaml(&address))?;

    let path = file.to_string_lossy();
    let args = ["add", "mail", "--domain", "maison.example", "--account", "marie", "--file", &path, "--yes"];
    let output = radiator.thermidor(&args, ADD_TIMEOUT_S)?;

    let text = String::from_utf8(output.stdout)?;
    let wanted =
        format!("marie@maison.example: IMAP {address} port 993 (TLS), SMTP {address} port 587 (STARTTLS)");
    let steps = String::from_utf8(output.stderr)?;
    ensure!(output.status.success() && text.lines().last() == Some(&wanted), "{text}\n{steps}");
    ensure!(text.contains("marie@maison.example has the password "), "{text}");
    let (checks, rest) = steps.split_once("✓ declared").unwrap_or_default();
    ensure!(checks.contains("✓ no firewall") && rest.matches('✓').count() == 4, "{steps}");

    let written = std::fs::read_to_string(&file)?;
    home.apply(&written.replace("    settings:\n", "    settings:\n      probe_every: 5s\n"))
}

/// A home that runs mail.
struct Mail {
    home: Home,
}

impl Mail {
    fn form(test: &str) -> Result<Self> {
        let name = format!("{test}-{}", std::process::id());
        let lab = Lab::new(&name, &RADIATORS, thermidor_tests::options(&home_images())?)?;
        let home = Home::new(lab, RADIATORS[0]);
        home.form()?;
        add_mail(&home)?;
        home.wait(120, "mail to run", |s| s.runs_on("mail").is_some())?;
        Ok(Self { home })
    }

    fn shown(&self) -> Result<Value> {
        let output = self
            .home
            .lab
            .radiator(RADIATORS[0])?
            .thermidor(&["service", "show", "mail", "-o", "json"], 10)?;
        let value: Value = serde_json::from_slice(&output.stdout).context("service show in JSON")?;
        Ok(value["items"][0].clone())
    }

    /// Waits until the service's status meets a condition.
    fn until(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut last = Value::Null;
        until(Duration::from_secs(NOTICE_TIMEOUT_S), what, || {
            std::thread::sleep(Duration::from_millis(200));
            last = self.shown().unwrap_or(Value::Null);
            Ok(wanted(&last).then(|| last.clone()))
        })
        .with_context(|| format!("the last was {last}"))
    }

    fn events(&self) -> Result<Vec<Value>> {
        let output = self.home.lab.radiator(RADIATORS[0])?.thermidor(&["events", "-o", "json"], 10)?;
        let text = String::from_utf8(output.stdout)?;
        text.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    fn wait_for_mailed_event(&self, text: &str) -> Result<()> {
        until(Duration::from_secs(60), text, || {
            let events = self.events().unwrap_or_default();
            let is_it = |e: &&Value| e["text"].as_str().is_some_and(|t| t.contains(text));
            Ok(events.iter().find(is_it).map(|e| e["mailed"] == true).filter(|mailed| *mailed))
        })?;
        Ok(())
    }
}

#[test]
fn mail_is_probed_like_by_a_client_and_a_change_of_its_health_is_reported() {
    let mail = Mail::form("probe").unwrap();
    let well = mail.until("a probe that went round", |s| s["probe"]["healthy"] == true).unwrap();
    let legs: Vec<_> = well["probe"]["legs"].as_array().unwrap().iter().map(|l| l["name"].clone()).collect();
    assert_eq!(legs, ["greet", "submit", "login", "deliver", "delete"]);
    assert_eq!((&well["state"], &well["probe"]["trouble"]), (&"runs".into(), &"".into()));
    let active = well["active"].as_str().unwrap().to_owned();
    assert!(mail.events().unwrap().iter().all(|e| !e["text"].as_str().unwrap().contains("unhealthy")));

    // Only the mailbox's owner would notice: connections and greetings still work.
    let radiator = mail.home.lab.radiator(&active).unwrap();
    let data = radiator.run("sh", &["-c", "echo $THERMIDOR_DATA"]).unwrap();
    let boxes = format!("{}/volumes/mail/mnt/boxes/thermidor-probe", data.trim());
    radiator.run("mv", &[&boxes, &format!("{boxes}.away")]).unwrap();
    radiator.run("touch", &[&boxes]).unwrap();
    let sick = mail.until("the probe to fail", |s| s["state"] == "sick").unwrap();
    assert_eq!(sick["probe"]["healthy"], false);
    assert!(!sick["probe"]["trouble"].as_str().unwrap().is_empty(), "{sick}");

    mail.wait_for_mailed_event("mail is unhealthy on").unwrap();
    assert_eq!(sick["active"], active.as_str(), "sick is no reason to move");

    radiator.run("rm", &[&boxes]).unwrap();
    radiator.run("mv", &[&format!("{boxes}.away"), &boxes]).unwrap();
    let again = mail.until("mail to work again", |s| s["probe"]["healthy"] == true).unwrap();
    mail.wait_for_mailed_event("solved after").unwrap();
    assert_eq!((&again["active"], &again["epoch"]), (&well["active"], &well["epoch"]), "nothing moved");

    // After a move the new instance is probed at once, by its own radiator.
    let other = RADIATORS.iter().find(|r| **r != active).unwrap();
    mail.home.run_here(&["move", "mail", other]).unwrap();
    let moved =
        mail.until("a probe there", |s| s["active"] == *other && s["probe"]["healthy"] == true).unwrap();
    assert!(moved["epoch"].as_u64() > well["epoch"].as_u64(), "{moved}");
    ensure_quiet(&mail).unwrap();
}

/// There is exactly one event for the failure and one for the recovery.
fn ensure_quiet(mail: &Mail) -> Result<()> {
    let events = mail.events()?;
    for text in ["is unhealthy on", "solved after"] {
        let times = events.iter().filter(|e| e["text"].as_str().is_some_and(|t| t.contains(text))).count();
        ensure!(times == 1, "there are {times} events with `{text}`: {events:?}");
    }
    Ok(())
}
