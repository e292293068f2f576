//! An idle control group yields at once only to its siblings. Under systemd, ingress and volume processes are siblings of
//! Docker's containers in `system.slice`, and clients have processors of their own. In a lab all of them lie outside.

use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_lab::Radiator;
use thermidor_services::docker::{Cgroup, cgroup_of};

const ROOT: &str = "/sys/fs/cgroup/cpu";

/// A group beside a radiator's containers, with its ingress, its volume processes and this thread.
pub struct SiblingGroup(PathBuf);

impl SiblingGroup {
    /// Creates the group and enters it. Returns `None` with control groups of version 2, where this thread would
    /// end with the lab.
    pub fn enter(radiator: &Radiator) -> Result<Option<Self>> {
        let container = radiator.pids_where(|_| true).into_iter().find_map(|pid| cgroup_of(pid).ok());
        let Cgroup::V1 { freezer, .. } = container.context("no container runs")? else { return Ok(None) };

        let group = Self(CpuGroup::of_container(&freezer).folder().with_file_name("units"));
        fs::create_dir(&group.0).with_context(|| format!("create {}", group.0.display()))?;
        for pid in ["ingress", "volume-process"].into_iter().flat_map(|verb| radiator.pids_of(verb)) {
            fs::write(group.0.join("cgroup.procs"), pid.to_string()).context("move a process")?;
        }
        fs::write(group.0.join("tasks"), "0").context("move this thread")?;
        Ok(Some(group))
    }
}

impl Drop for SiblingGroup {
    fn drop(&mut self) {
        for thread in fs::read_to_string(self.0.join("tasks")).unwrap_or_default().lines() {
            // The thread may have ended; if it stays, the removal fails.
            fs::write(Path::new(ROOT).join("tasks"), thread).ok();
        }
        if let Err(e) = fs::remove_dir(&self.0) {
            eprintln!("can't remove {}: {e}", self.0.display());
        }
    }
}
