//! Runs a group's measurement on the machine of a lab. Mounts, loop devices, network settings and processes belong to
//! that machine and end with it in any case.

use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use thermidor_lab::{Lab, home_images};

/// The command with which this program runs the measurement.
pub const INSIDE: &str = "volumes-inside";
const MACHINE: &str = "bench";
const REPORT: &str = "report.json";

/// The arguments of the measurement.
#[derive(Debug, clap::Args)]
pub struct Orders {
    /// The group's name.
    pub(super) group: String,
    /// A folder on the measured disk.
    pub(super) dir: PathBuf,
    /// This machine's address.
    pub(super) address: Ipv4Addr,
    /// The figures to measure.
    figures: Vec<String>,
}

impl Orders {
    pub(super) fn wanted(&self) -> Vec<&str> {
        self.figures.iter().map(String::as_str).collect()
    }

    /// Leaves the report for [`measure`].
    pub(super) fn write_report(&self, report: &impl Serialize) -> Result<()> {
        let path = self.dir.join(REPORT);
        fs::write(&path, serde_json::to_vec(report)?).with_context(|| format!("write {}", path.display()))
    }
}

/// Measures these figures of a group on a new machine, and returns the report.
pub fn measure<T: DeserializeOwned>(
    environment: &BenchEnvironment,
    group: &str,
    figures: &[&str],
    with_engine: bool,
) -> Result<T> {
    let options =
        if with_engine { thermidor_tests::options(&home_images())? } else { thermidor_tests::options(&[])? };
    let name = format!("bench-{}-{}", group.replace('_', "-"), std::process::id());
    let lab = Lab::new(&name, &[MACHINE], options)?;
    lab.engines_ready()?;
    let machine = lab.radiator(MACHINE)?;

    // The data folder as a path on the machine: on the measured disk, and short enough for sockets.
    let dir = format!("/run/thermidor-lab/{}/{MACHINE}/data", lab.name());
    let host_dir = machine.dir().join("data");

    let mut command = machine.command("sh")?;
    command.args(["-c", r#"mount --make-rshared / && exec "$@""#, "lab"]);
    command.arg(std::env::current_exe().context("where this program is")?);
    command.args([INSIDE, group, &dir, &machine.address().to_string()]).args(figures);
    let status = command.status().context("measure in the lab")?;
    keep_logs(environment, &host_dir);
    ensure!(status.success(), "measuring in the lab failed; logs are in {}", environment.scratch.display());

    let path = host_dir.join(REPORT);
    let text = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("{} is not a report", path.display()))
}

/// Copies the processes' logs, which would be removed with the lab.
fn keep_logs(environment: &BenchEnvironment, dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "log")
            && let Some(name) = path.file_name()
            && let Err(e) = fs::copy(&path, environment.scratch.join(name))
        {
            eprintln!("{}: {e}", path.display());
        }
    }
}
