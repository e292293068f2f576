//! Fencing: processes read from the [`lease_page`] whether this radiator may still serve a service, and a service that
//! has lost that right is frozen or killed.
//!
//! [`kill`] ends a container through its cgroup, whatever state Docker is in: with `cgroup.kill` where it exists
//! (version 2), else with SIGKILL to every listed process until none is left (version 1). A [`FenceTarget`] names the
//! container. [`FreezerKeeper`] freezes a container whose lease may still be renewed, and [`PausedCgroup`] pauses one
//! for a backup.
//!
//! ```no_run
//! use std::path::Path;
//! use std::time::Duration;
//! use thermidor_fence::FenceTarget;
//! use thermidor_fence::lease_page::{LeasePage, Standing};
//!
//! # fn example(container: FenceTarget, epoch: u64) -> Result<(), Box<dyn std::error::Error>> {
//! let page = LeasePage::open(Path::new("/run/thermidor/leases"))?;
//! if page.standing("mail", epoch) == Standing::Ended {
//!     container.kill(Duration::from_secs(2))?;
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod app_group;
mod freezer;
mod freezer_keeper;
pub mod lease_page;
mod pause;
pub mod peer_tls;
mod service_clock;
mod target;
pub mod volume_locks;

pub use app_group::{remove_app_group, reset_app_group};
pub use freezer::is_frozen;
pub use freezer_keeper::{FreezerKeeper, Halt, Halts};
pub use pause::PausedCgroup;
pub use service_clock::ServiceClock;
pub use target::FenceTarget;

use freezer::thaw;
use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::cgroup::{children, is_app, processes};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::threads::blocking;

/// How often a cgroup that is being emptied is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How often a cgroup is checked while its container has time to end by itself.
const GRACE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long the kernel may take to end what was killed after a grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a cgroup is not known to be empty.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    #[error(
        "{0} can't be the cgroup of a container: it must be an absolute path below the root of a cgroup file system"
    )]
    NoContainer(PathBuf),
    #[error("{0:?} is not a container id: it must be 64 hexadecimal digits")]
    NoId(String),
    #[error("can't list or kill the processes in {path}")]
    Kernel {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{left} processes in {path} survive SIGKILL: they hang in the kernel")]
    Alive { path: PathBuf, left: usize },
}

/// Refuses paths that would kill more than a container: a relative path, one with `..`, the root of a cgroup file
/// system, or a cgroup that contains this process.
pub fn check_path(cgroup: &Path) -> Result<(), FenceError> {
    let is_plain = cgroup.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    let has_cgroup_parent = cgroup.parent().is_some_and(|parent| parent.join("cgroup.procs").exists());
    // A container that has not started yet has no cgroup, and before the first one even the parent may be missing.
    let is_not_started =
        !cgroup.exists() && cgroup.starts_with("/sys/fs/cgroup") && cgroup.components().count() > 4;

    if cgroup.is_absolute() && is_plain && (has_cgroup_parent || is_not_started) && !holds_self(cgroup) {
        Ok(())
    } else {
        Err(FenceError::NoContainer(cgroup.to_path_buf()))
    }
}

fn holds_self(cgroup: &Path) -> bool {
    let me = rustix::process::getpid();
    processes(cgroup).is_ok_and(|pids| pids.contains(&me))
}

/// Whether no process runs in this cgroup or below. A missing cgroup is empty.
pub fn is_empty(cgroup: &Path) -> Result<bool, FenceError> {
    processes(cgroup)
        .map(|pids| pids.is_empty())
        .map_err(|source| FenceError::Kernel { path: cgroup.into(), source })
}

/// Kills everything in the cgroup and below, and blocks until nothing is left. After `within` it returns an error.
pub fn kill(cgroup: &Path, within: Duration) -> Result<(), FenceError> {
    let kernel = |source| FenceError::Kernel { path: cgroup.to_path_buf(), source };
    let deadline = Instant::now() + within;
    loop {
        // Version 2 kills all at once, including forks in progress; elsewhere processes are killed one by one.
        let kill_all = |group: &Path| std::fs::write(group.join("cgroup.kill"), "1").is_ok();
        // An app's group may also contain Podman's monitors, which must survive, so only its parts' groups are killed.
        let parts = if is_app(cgroup) { children(cgroup).map_err(kernel)? } else { Vec::new() };
        for part in &parts {
            kill_all(part);
        }
        let killed_at_once = !is_app(cgroup) && kill_all(cgroup);

        let pids = processes(cgroup).map_err(kernel)?;
        if pids.is_empty() {
            return Ok(());
        }
        if !killed_at_once {
            kill_each(cgroup, &parts, &pids).map_err(kernel)?;
        }

        // Dying takes processor time, which the CPU quota of filler (work that is done for its heat) would withhold.
        // If lifting the quota fails, the time limit reports it.
        let _ = CpuGroup::of_container(cgroup).release(None);

        if Instant::now() >= deadline {
            return Err(FenceError::Alive { path: cgroup.to_path_buf(), left: pids.len() });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends SIGKILL to each process, and then thaws the cgroup and its parts unless new processes have appeared.
fn kill_each(cgroup: &Path, parts: &[PathBuf], pids: &[Pid]) -> io::Result<()> {
    for pid in pids {
        match kill_process(*pid, Signal::KILL) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(e) => return Err(e.into()),
        }
    }

    // In version 1 a frozen process dies only once it is thawed. One that was forked meanwhile would run then.
    if processes(cgroup)?.iter().all(|pid| pids.contains(pid)) {
        // If this fails, the time limit reports it.
        let _ = thaw(cgroup);
        for part in parts {
            let _ = thaw(part);
        }
    }
    Ok(())
}

/// Stops a container as its engine would: SIGTERM to its first process, in an app to that of each part, and when
/// `grace` ends SIGKILL to all that is left. Returns once the cgroup is empty.
pub async fn stop(
    cgroup: &Path,
    first_process: u32,
    grace: impl Future<Output = ()>,
) -> Result<(), FenceError> {
    check_path(cgroup)?;
    if let Err(e) = CpuGroup::of_container(cgroup).release(None) {
        tracing::warn!("can't lift the quota of a container that stops: {e}");
    }

    let mut first = processes(cgroup).map_err(|source| FenceError::Kernel { path: cgroup.into(), source })?;
    if is_app(cgroup) {
        // The first process of a part is one whose parent is outside the app.
        let all = first.clone();
        first.retain(|pid| parent_of(*pid).is_some_and(|parent| !all.contains(&parent)));
    } else {
        // Only a process in the cgroup is signalled: the id `first_process` may belong to another one by now.
        first.retain(|pid| u32::try_from(pid.as_raw_nonzero().get()) == Ok(first_process));
    }

    // An error means that the process has just ended.
    first.retain(|pid| kill_process(*pid, Signal::TERM).is_ok());
    if !first.is_empty() {
        let mut grace = std::pin::pin!(grace);
        while !is_empty(cgroup)? && tokio::time::timeout(GRACE_POLL_INTERVAL, grace.as_mut()).await.is_err() {
        }
    }

    let cgroup = cgroup.to_path_buf();
    blocking(move || kill(&cgroup, KILL_TIMEOUT)).await
}

fn parent_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(Process::new(pid.as_raw_nonzero().get()).ok()?.stat().ok()?.ppid)
}

#[cfg(test)]
mod tests;
