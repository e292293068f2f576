//! The quotas to which containers are throttled when the daemon dies. The watch does that. For the case that it dies too,
//! the next daemon finds them in a file.

use crate::paths::Paths;
use anyhow::Context as _;
use std::path::PathBuf;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::durable_file;

/// A control group, and the cores to which it is limited.
pub(super) type Floor = (PathBuf, f64);

const FILE: &str = "filler-floors.json";

/// Throttles each group, whichever fails. Returns the failures.
pub(super) fn throttle(floors: Vec<Floor>) -> Vec<String> {
    let failures =
        floors.into_iter().filter_map(|(folder, cores)| CpuGroup::at(folder).throttle(cores).err());
    failures.map(|e| format!("can't throttle a container: {e}")).collect()
}

/// Throttles the previous daemon's filler. It needs neither the home's state nor the container engine, so a daemon
/// calls it before anything that may take long or fail.
pub fn throttle_left_over(paths: &Paths) -> anyhow::Result<()> {
    let path = paths.run.join(FILE);
    let reading = || format!("reading {}", path.display());
    let Some(bytes) = durable_file::read_if_there(&path).with_context(reading)? else { return Ok(()) };
    let failures = throttle(serde_json::from_slice(&bytes).with_context(reading)?);
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// It exists while there are floors, and is written only when they change.
pub(super) struct FloorsFile {
    path: PathBuf,
    written: Option<Vec<Floor>>,
}

impl FloorsFile {
    pub fn new(paths: &Paths) -> Self {
        Self { path: paths.run.join(FILE), written: None }
    }

    pub fn keep(&mut self, floors: &[Floor]) -> anyhow::Result<()> {
        if self.written.as_deref() == Some(floors) {
            return Ok(());
        }
        let kept = if floors.is_empty() {
            durable_file::remove_if_there(&self.path).map(drop)
        } else {
            durable_file::write_volatile(&self.path, &serde_json::to_vec(floors)?)
        };
        kept.with_context(|| format!("can't write {}", self.path.display()))?;
        self.written = Some(floors.to_vec());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_next_daemon_throttles_what_was_filler_at_the_end_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let (group, paths) = (dir.path(), Paths { data: dir.path().into(), run: dir.path().into() });
        let quota_after_start = || {
            fs::write(group.join("cpu.max"), "200000 100000").unwrap();
            throttle_left_over(&paths).unwrap();
            fs::read_to_string(group.join("cpu.max")).unwrap()
        };
        FloorsFile::new(&paths).keep(&[(group.join("gone"), 0.1), (group.to_owned(), 0.1)]).unwrap();
        assert_eq!(quota_after_start(), "10000 100000");
        FloorsFile::new(&paths).keep(&[]).unwrap();
        assert_eq!(quota_after_start(), "200000 100000");
    }
}
