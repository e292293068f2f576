//! A released program backs up to each kind of place. The current one recovers the home from each, and goes on there.

use super::home::{COMMAND_TIMEOUT_S, NOTES, container, in_container, lab};
use anyhow::{Context, Result, ensure};
use std::path::Path;
use thermidor_lab::home::Home;
use thermidor_lab::images::BASE;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::places::{
    BackupServer, LOGIN_PASSWORD, UsbDisk, add_backup, expect, recover, shell, typed, write_words,
};
use thermidor_tests::program;

const MOUNTED: &str = "/run/disk";

pub fn places_are_recovered(released: &Path) -> Result<()> {
    for server in [None, Some(BackupServer::Sftp), Some(BackupServer::S3), Some(BackupServer::Rest)] {
        is_recovered(released, server).with_context(|| format!("with the server {server:?}"))?;
    }
    Ok(())
}

fn in_notes(home: &Home, script: &str) -> Result<String> {
    eventually(script, || in_container(home, &[home.current_radiator()], &container(NOTES), script))
}

/// Without a server, the place is a USB disk.
fn is_recovered(released: &Path, server: Option<BackupServer>) -> Result<()> {
    let lab = lab("released-place", &["salon", "nas", "neuf"], program("thermidor")?, &[])?;
    lab.radiator("salon")?.install(released);
    let mut home = Home::new(lab, "salon");
    let yaml = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nvolumes: {{ notes: {{ size: 32m }} }}\n\
         services:\n  notes:\n    image: {BASE}\n    command: [ sleep, infinity ]\n    volumes: [ \"notes:/data\" ]\n"
    );
    home.create_and_apply("maison", "salon", &yaml, NOTES)?;

    let salon = home.lab.radiator("salon")?;
    let nas = home.lab.radiator("nas")?;
    let disk = UsbDisk::formatted(&home, "usb", "ext4")?;
    disk.plug(if server.is_some() { nas } else { salon }, MOUNTED)?;
    let address = match server {
        Some(server) => server.start(nas, MOUNTED)?,
        None => MOUNTED.to_owned(),
    };

    expect(add_backup(salon, &[&address, "--name", "far"], LOGIN_PASSWORD)?, true, "notes at far: done")?;
    in_notes(&home, "seq 500000 > /data/numbers; sync -f /data")?;
    expect(typed(salon, &["backup", "run", NOTES], "")?, true, "done")?;
    let words = write_words(&home)?;
    salon.power_off()?;

    let login = if server == Some(BackupServer::Sftp) {
        shell(nas, "cat /run/marie")?
    } else {
        LOGIN_PASSWORD.into()
    };
    if server.is_none() {
        disk.plug(home.lab.radiator("neuf")?, MOUNTED)?;
    }
    recover(&mut home, &words, &address, &login)?;
    home.wait(COMMAND_TIMEOUT_S, "the notes to run", |status| status.runs_on(NOTES).is_some())?;
    ensure!(in_notes(&home, "seq 500000 | cmp - /data/numbers && echo whole")? == "whole");

    let neuf = home.lab.radiator("neuf")?;
    expect(typed(neuf, &["backup", "run", NOTES], "")?, true, "notes at far: done")?;
    home.run_here(&["backup", "check", NOTES]).map(drop)
}
