//! The quotas to which containers are throttled when the daemon dies. The daemon's watch throttles them. In case the
//! watch dies or hangs too, the guard and the next daemon find the quotas in a file.

use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::{Signal, kill_process};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use thermidor_host::cgroup::processes;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;

/// A control group, and the cores to which it is limited. With [`ENDS`] its processes are also told to end.
pub type Floor = (PathBuf, f64);

/// The number of cores of a floor whose processes get SIGTERM.
pub const ENDS: f64 = 0.0;

const FILE: &str = "filler-floors.json";

/// How long filler goes on without a sign of life from the daemon.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// How often the guard checks the file.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Throttles each group, whichever fails. Returns the failures.
pub fn throttle(floors: Vec<Floor>) -> Vec<String> {
    let throttle = |(folder, cores): Floor| {
        let ending = if cores == ENDS { processes(&folder) } else { Ok(Vec::new()) };
        let throttled = CpuGroup::at(folder).throttle(cores);
        for pid in ending? {
            match kill_process(pid, Signal::TERM) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(e) => return Err(e.into()),
            }
        }
        throttled
    };

    floors
        .into_iter()
        .filter_map(|floor| throttle(floor).err())
        .map(|e| format!("can't throttle a container: {e}"))
        .collect()
}

/// Throttles the previous daemon's filler. It needs neither the home's state nor the container engine, so a daemon
/// calls it before anything that may take long or fail.
pub fn throttle_left_over(run_dir: &Path) -> anyhow::Result<()> {
    let path = run_dir.join(FILE);
    let reading = || format!("reading {}", path.display());
    let Some(bytes) = durable_file::read_if_there(&path).with_context(reading)? else { return Ok(()) };
    let failures = throttle(serde_json::from_slice(&bytes).with_context(reading)?);
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Tells the guard when the daemon has stopped touching the file. It compares the file's time only with its earlier
/// one, so setting the clock changes nothing.
#[derive(Default)]
pub struct FloorsWatch {
    polled_at: Option<Instant>,
    /// The file's modification time, and when that time was first seen. The latter is `None` once the silence has
    /// been reported.
    touched: Option<(SystemTime, Option<Instant>)>,
}

impl FloorsWatch {
    /// Returns `true` once for each silence of the daemon. It is cheap to call often.
    pub fn is_abandoned(&mut self, run_dir: &Path, now: Instant) -> bool {
        if self.polled_at.is_some_and(|polled_at| now.duration_since(polled_at) < POLL_INTERVAL) {
            return false;
        }

        self.polled_at = Some(now);
        let time = std::fs::metadata(run_dir.join(FILE)).and_then(|file| file.modified()).ok();
        match &mut self.touched {
            Some((known, since)) if Some(*known) == time => {
                since.take_if(|since| now.duration_since(*since) >= SILENCE_TIMEOUT).is_some()
            }
            touched => {
                *touched = time.map(|time| (time, Some(now)));
                false
            }
        }
    }
}

/// The daemon's side of the file, which exists while there are floors. The file is written when they change, and
/// touched in each round.
pub struct FloorsFile {
    path: PathBuf,
    written: Option<Vec<Floor>>,
}

impl FloorsFile {
    pub fn new(paths: &Paths) -> Self {
        Self { path: paths.run.join(FILE), written: None }
    }

    pub fn keep(&mut self, floors: &[Floor]) -> anyhow::Result<()> {
        let touch = || File::open(&self.path)?.set_modified(SystemTime::now());
        if self.written.as_deref() == Some(floors) && (floors.is_empty() || touch().is_ok()) {
            return Ok(());
        }

        let result = if floors.is_empty() {
            durable_file::remove_if_there(&self.path).map(drop)
        } else {
            durable_file::write_volatile(&self.path, &serde_json::to_vec(floors)?)
        };
        result.with_context(|| format!("can't write {}", self.path.display()))?;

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
        let group = dir.path();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let quota_after_start = || {
            fs::write(group.join("cpu.max"), "200000 100000").unwrap();
            throttle_left_over(&paths.run).unwrap();
            fs::read_to_string(group.join("cpu.max")).unwrap()
        };

        FloorsFile::new(&paths).keep(&[(group.join("gone"), 0.1), (group.to_owned(), 0.1)]).unwrap();
        assert_eq!(quota_after_start(), "10000 100000");
        FloorsFile::new(&paths).keep(&[]).unwrap();
        assert_eq!(quota_after_start(), "200000 100000");
    }

    #[test]
    fn the_guard_notices_each_silence_of_the_daemon_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = FloorsFile::new(&Paths { data: dir.path().into(), run: dir.path().into() });
        let mut watch = FloorsWatch::default();
        let began = Instant::now();
        let mut noticed = Vec::new();

        for second in 0..200 {
            if (30..60).contains(&second) || second == 120 {
                file.keep(&[(dir.path().to_owned(), 0.1)]).unwrap();
            }
            if watch.is_abandoned(dir.path(), began + Duration::from_secs(second)) {
                noticed.push(second);
            }
        }
        assert_eq!(noticed, [80, 140]);
    }
}
