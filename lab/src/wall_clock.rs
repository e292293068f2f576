//! A radiator's own wall clock. Linux has only one for all machines of a lab, so a small library is loaded into the
//! radiator's processes. Programs in Go, such as the container engine, and containers keep this computer's time.

use super::command::{LabError, at, output};
use super::{Lab, Radiator};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = include_str!("wall_clock.c");
/// The file on a radiator that the library reads.
const OFFSET_FILE: &str = "/run/clock";

/// Builds the library in a lab's folder.
pub(super) fn build(dir: &Path) -> Result<PathBuf, LabError> {
    let source = dir.join("wall_clock.c");
    let library = dir.join("wall_clock.so");
    fs::write(&source, SOURCE).map_err(at("write", &source))?;
    output(Command::new("cc").args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(&source))?;
    Ok(library)
}

impl Lab {
    /// The library, for a program on the client's machine that must agree with the radiators' clocks.
    pub fn clock_library(&self) -> Option<&Path> {
        self.clock.as_deref()
    }
}

impl Radiator {
    /// Sets the radiator's wall clock `ahead_s` ahead of this computer's, in a lab whose radiators have
    /// [own clocks](crate::Options::own_clocks). A power cut sets it right again.
    pub fn set_clock(&self, ahead_s: i64) -> Result<(), LabError> {
        let path = self.host_path(Path::new(OFFSET_FILE))?;
        fs::write(&path, ahead_s.to_string()).map_err(at("write", &path))
    }
}
