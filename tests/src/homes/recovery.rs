//! The home maison with one radiator, its friend alpes, and an empty machine on which maison can be recovered.

use anyhow::{Context, Result};
use serde_json::Value;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options, Radiator};

/// Maison's radiator, alpes' radiator, and an empty machine.
pub const MACHINES: [&str; 3] = ["salon", "chalet", "neuf"];
/// How long any single step may take.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const NOTES_CONTAINER: &str = "thermidor.maison.notes";

pub fn form(test: &str, backup: &str, terms: &str) -> Result<Home> {
    let mut home = create_homes(test, terms)?;
    pair_homes(&mut home)?;
    declare_backups(&home, backup)?;
    Ok(home)
}

/// Founds both homes and writes 2 MB of random data to `/data/it` in the notes. `terms` are alpes' terms for the
/// space that it lends.
pub fn create_homes(test: &str, terms: &str) -> Result<Home> {
    create_homes_with_lender(test, terms, "alpes")
}

/// Like [`create_homes`], but the home that maison's home.yaml calls alpes calls itself `lender`.
pub fn create_homes_with_lender(test: &str, terms: &str, lender: &str) -> Result<Home> {
    let name = format!("{test}-{}", std::process::id());
    let options =
        Options::beside(&crate::program("thermidor")?).with_images(&[], &|text| eprintln!("{text}"))?;
    let lab = Lab::new(&name, &MACHINES, options)?;
    lab.engines_ready()?;
    let mut home = Home::new(lab, "salon");

    let chalet = home.lab.radiator("chalet")?.address();
    let fill =
        "test -e /data/it || head -c 2000000 /dev/urandom > /data/it; sync -f /data; exec sleep infinity";
    let maison = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  notes:\n    \
         image: debian:trixie-slim\n    command: [ sh, -c, \"{fill}\" ]\n    volumes: [ \"notes:/data\" ]\n    \
         stop_grace_period: 1s\nvolumes: {{ notes: {{ size: 64m }} }}\n"
    );
    let alpes = format!(
        "home: {lender}\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{chalet}\"], {terms} }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 128m }} }}\n"
    );

    home.create_and_apply("maison", "salon", &maison, "notes")?;
    home.create_and_apply(lender, "chalet", &alpes, "vault")?;
    Ok(home)
}

/// Backs maison up to alpes, once that is a friend. `schedule` has further keys of `backup:`.
pub fn declare_backups(home: &Home, schedule: &str) -> Result<()> {
    let file = home.lab.radiator("salon")?.dir().join("home.yaml");
    let yaml = std::fs::read_to_string(&file)?;
    std::fs::write(&file, format!("{yaml}backup: {{ {schedule}, to: [alpes] }}\n"))?;
    home.run_on("salon", &["apply", &file.to_string_lossy(), "--yes"]).map(drop)
}

/// Makes both homes friends and waits until each can reach the other.
pub fn pair_homes(home: &mut Home) -> Result<()> {
    home.befriend("chalet", "salon", "maison")?;
    home.wait_for_only_friend(WAIT_TIMEOUT.as_secs(), "salon")?;
    home.switch_to("salon");
    Ok(())
}

/// Runs a shell script in the notes' container.
pub fn in_notes(home: &Home, machine: &str, script: &str) -> Result<String> {
    Ok(home
        .lab
        .radiator(machine)?
        .run("docker", &["exec", NOTES_CONTAINER, "sh", "-c", script])?
        .trim()
        .to_owned())
}

/// Puts a shell script in the place of restic on a machine. It finds the real program in `$restic`.
pub fn wrap_restic(machine: &Radiator, script: &str) -> Result<()> {
    let real = machine.dir().join("restic").display().to_string();
    let wrapper = machine.dir().join("wrapper").display().to_string();
    std::fs::write(&wrapper, format!("#!/bin/sh\nrestic='{real}'\n{script}\n"))?;

    let replace = r#"at=$(command -v restic); cp "$at" "$1"; chmod +x "$2"; mount --bind "$2" "$at""#;
    machine.run("sh", &["-ec", replace, "sh", &real, &wrapper])?;
    Ok(())
}

/// The JSON output of a command.
pub fn json_output(home: &Home, machine: &str, args: &[&str]) -> Result<Value> {
    let output = home.lab.radiator(machine)?.thermidor(args, 60)?;
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Waits for a verified backup of a subject that contains its current data.
pub fn wait_for_backup(home: &Home, machine: &str, subject: &str) -> Result<()> {
    until(WAIT_TIMEOUT, &format!("a proved backup of {subject}"), || {
        std::thread::sleep(Duration::from_millis(500));
        let Ok(all) = json_output(home, machine, &["backup", "ls", "-o", "json"]) else { return Ok(None) };
        let lines = all["items"].as_array().cloned().unwrap_or_default();
        Ok(lines.iter().any(|l| l["subject"] == subject && l["state"] == "proved").then_some(()))
    })
    .map_err(Into::into)
}

/// Confirms at alpes that maison was recovered, once alpes knows the new generation.
pub fn confirm(home: &Home, generation: u64) -> Result<()> {
    confirm_on(home, "chalet", generation)
}

/// Like [`confirm`], on the radiator of any friend.
pub fn confirm_on(home: &Home, radiator: &str, generation: u64) -> Result<()> {
    until(WAIT_TIMEOUT, &format!("{radiator} to have heard of the new generation"), || {
        std::thread::sleep(Duration::from_millis(500));
        let all = json_output(home, radiator, &["friend", "ls", "-o", "json"]).unwrap_or_default();
        Ok((all["items"][0]["claims"] == generation).then_some(()))
    })?;
    home.run_on(radiator, &["friend", "confirm", "maison", "--yes"]).map(drop)
}

/// Waits until the recovered home may back up. The vault learns of the confirmation within a second or two.
pub fn wait_until_backups_allowed(home: &Home) -> Result<()> {
    until(WAIT_TIMEOUT, "a backup in the new generation", || {
        std::thread::sleep(Duration::from_secs(1));
        let output = home.lab.radiator("neuf")?.thermidor(&["backup", "run", "notes"], 60)?;
        Ok(output.status.success().then_some(()))
    })
    .context("neuf")
}
