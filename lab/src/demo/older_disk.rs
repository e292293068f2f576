//! A step of the first half: a radiator's disk is rolled back to last week's state, as after a failed upgrade. The
//! radiator returns, and counts as in sync only when it has every message again.

use super::steps::{Demo, SERVICE, errors_of, ms, title};
use crate::client::load::DeliveryReport;
use crate::home::Status;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use thermidor_api::states::RadiatorState;

/// How long a radiator may take to be in sync again.
const RESYNC_TIMEOUT_S: u64 = 90;

/// Copies a folder, keeping holes in files.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).status();
    ensure!(copied.context("copy a radiator's disk")?.success(), "can't copy {}", from.display());
    Ok(())
}

impl Demo {
    pub(super) fn restore_older_disk(&mut self) -> Result<()> {
        title("A radiator's disk is rolled back to last week's state");
        let status = self.home.wait(30, "mail to run", |s| s.runs_on(SERVICE).is_some())?;
        let active = status.runs_on(SERVICE).context("mail runs")?.to_owned();
        let name = self.other_radiator(&active)?;
        self.home.switch_to(&active);
        let dir = self.home.lab.radiator(&name)?.dir().to_owned();
        let data = dir.join("data");
        let backup = dir.join("data.last-week");

        self.power_off_and_wait(&name)?;
        copy(&data, &backup)?;
        self.power_on_and_wait(&name)?;

        println!("  {name}'s disk is copied; then mail arrives for a week, which takes seconds here");
        let delivered: DeliveryReport = self.smtp("week", &["--count", "100"])?.report()?;
        let all = delivered.acknowledged.len() == 100;
        self.ledger.claim("100 more messages are accepted", all, errors_of(&delivered));
        self.remember(&delivered);

        self.power_off_and_wait(&name)?;
        std::fs::rename(&data, dir.join("data.lost")).context("take the disk out")?;
        std::fs::rename(&backup, &data).context("put the old state in")?;
        println!("  {name} starts with its disk of a week ago, including the home's log");
        let began = Instant::now();
        self.power_on_and_wait(&name)?;
        self.ledger.time("from power on until the radiator is in sync, with last week's disk", ms(began));

        self.home.run_here(&["move", SERVICE, &name])?;
        self.home.wait(RESYNC_TIMEOUT_S, "mail to run on it", |s| s.runs_on(SERVICE) == Some(&name))?;
        self.audit(&format!("every accepted message can be read from {name}, which had last week's disk"))
    }

    fn power_off_and_wait(&self, name: &str) -> Result<()> {
        self.home.lab.radiator(name)?.power_off()?;
        self.home.wait(30, "its loss to be noticed", |s| !s.in_sync(name)).map(drop)
    }

    fn power_on_and_wait(&self, name: &str) -> Result<()> {
        self.home.lab.radiator(name)?.power_on()?;
        let is_back = |s: &Status| {
            s.in_sync(name) && s.member(name).is_some_and(|m| m.votes && m.state == RadiatorState::On)
        };
        self.home.wait(RESYNC_TIMEOUT_S, "it to be in sync and vote", is_back).map(drop)
    }
}
