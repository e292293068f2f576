//! The harness for tests with real radiators: finds the binaries that were built with the test, and creates a lab with
//! a unique name for each test.
//!
//! [`homes`] has the homes that several tests begin with, [`mail_load`] runs mail under faults, and [`replicas`]
//! checks volumes. The other modules are stand-ins and clients.
//!
//! ```no_run
//! # fn main() -> anyhow::Result<()> {
//! let lab = thermidor_tests::lab("example", &["salon", "bureau"], &[])?;
//! lab.cut("salon", "bureau")?;
//! lab.heal()?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod disk_counters;
pub mod homes;
pub mod image_registry;
pub mod mail_load;
pub mod malformed_input;
pub mod programs;
pub mod replicas;
pub mod silent_engine;

use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use thermidor_lab::images::Image;
use thermidor_lab::{Lab, Options, registry};

/// The path of a program that was built with this test or benchmark.
pub fn program(name: &str) -> Result<PathBuf> {
    let this = std::env::current_exe().context("where this program is")?;
    let folder = this.parent().context("a program lies in target/PROFILE")?;
    // Tests are in target/PROFILE/build/PACKAGE/HASH/out.
    let beside = if folder.ends_with("out") { folder.ancestors().nth(4).unwrap_or(folder) } else { folder };
    let path = beside.join(name);
    anyhow::ensure!(path.exists(), "{} is not built; run `make`", path.display());
    Ok(path)
}

/// Options for a lab that runs `thermidor` and whose engines have these images.
pub fn options(images: &[Image]) -> Result<Options> {
    let mut options = Options::beside(&program("thermidor")?);
    if images.is_empty() {
        options.engine = false;
        return Ok(options);
    }
    Ok(options.with_images(images, &|text| eprintln!("{text}"))?)
}

/// Creates a lab for a test and waits until its engines answer.
pub fn lab(test: &str, radiators: &[&str], images: &[Image]) -> Result<Lab> {
    let name = format!("{test}-{}", std::process::id());
    let lab = Lab::new(&name, radiators, options(images)?)?;
    lab.engines_ready()?;
    Ok(lab)
}

/// Everything that a lab has left on this computer: control groups, folders, mounts, loop devices.
pub fn traces(lab: &str, dir: &Path) -> Vec<String> {
    let mut traces = Vec::new();
    for root in ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/memory"] {
        let path = Path::new(root).join("thermidor-lab").join(lab);
        if path.exists() {
            traces.push(path.display().to_string());
        }
    }

    for path in [dir.to_owned(), format!("/run/thermidor-lab/{lab}.json").into()] {
        if path.exists() {
            traces.push(path.display().to_string());
        }
    }

    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    traces.extend(mounts.lines().filter(|l| l.contains(lab)).map(str::to_owned));

    let loops = registry::orphaned_loops().expect("the loop devices of this computer");
    traces.extend(loops.iter().map(|device| device.display().to_string()));
    traces
}

/// A setting from the environment, or its default.
///
/// # Errors
/// If the setting has an invalid value.
pub fn setting<T: std::str::FromStr>(name: &str, default: T) -> Result<T> {
    match std::env::var(name) {
        Err(std::env::VarError::NotPresent) => Ok(default),
        Err(e) => Err(e).context(name.to_owned()),
        Ok(text) => match text.parse() {
            Ok(value) => Ok(value),
            Err(_) => bail!("{name}={text} is invalid"),
        },
    }
}
