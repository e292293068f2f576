//! Replaces the file of this program, and the processes that run it.

use crate::membership::MEMBERSHIP_LOCK;
use crate::replaced_program::runs_replaced_program;
use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_host::durable_file::{remove_if_there, sync_dir, write_atomic_with_mode};
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched;

/// How long a process may take to end before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether both files are there and have the same content.
pub fn are_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let (Ok(first), Ok(second)) = (fs::metadata(one), fs::metadata(other)) else { return Ok(false) };
    if first.len() != second.len() {
        return Ok(false);
    }
    if (first.dev(), first.ino()) == (second.dev(), second.ino()) {
        return Ok(true);
    }

    let mut one = BufReader::new(fs::File::open(one)?);
    let mut other = BufReader::new(fs::File::open(other)?);
    loop {
        let ours = one.fill_buf()?;
        let theirs = other.fill_buf()?;
        let length = ours.len().min(theirs.len());
        if length == 0 || ours[..length] != theirs[..length] {
            return Ok(ours.is_empty() && theirs.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}

/// Makes `to` a durable copy of a program, unless it is a copy already.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let try_copy =
        || if are_equal(from, to)? { Ok(()) } else { write_atomic_with_mode(to, &fs::read(from)?, 0o755) };
    try_copy().with_context(|| format!("can't copy {} to {}", from.display(), to.display()))
}

/// Like [`copy`], but makes a hard link where that works. A link needs no room, and no time while mail is stopped.
pub(super) fn link(from: &Path, to: &Path) -> Result<()> {
    let try_link = || {
        if are_equal(from, to)? {
            return Ok(());
        }

        let next = to.with_extension("next");
        remove_if_there(&next)?;
        fs::hard_link(from, &next)?;
        fs::File::open(&next)?.sync_all()?;
        fs::rename(&next, to)?;
        to.parent().map_or(Ok(()), sync_dir)
    };
    try_link().or_else(|_| copy(from, to))
}

/// Returns the other processes that have locked a file in the run folder.
pub(super) fn lock_holders(paths: &Paths, name: &str) -> Vec<Pid> {
    let Ok(file) = fs::metadata(paths.run.join(name)) else { return Vec::new() };
    let device = (rustix::fs::major(file.dev()), rustix::fs::minor(file.dev()));
    let locks =
        procfs::locks().inspect_err(|e| tracing::warn!("can't list the locks: {e}")).unwrap_or_default();
    let on_file =
        locks.into_iter().filter(|lock| (lock.devmaj, lock.devmin) == device && lock.inode == file.ino());
    on_file.filter_map(|lock| Pid::from_raw(lock.pid?)).filter(|pid| *pid != getpid()).collect()
}

/// Returns daemon, guard and ingress, except for this process. In every release with a package they share one lock.
pub fn unit_processes(paths: &Paths) -> Vec<Pid> {
    lock_holders(paths, MEMBERSHIP_LOCK)
}

/// Returns those of the [`unit_processes`] whose program was replaced.
pub fn outdated_processes(paths: &Paths) -> Vec<Pid> {
    let is_outdated = |pid: &Pid| runs_replaced_program(&pid.as_raw_nonzero().to_string());
    unit_processes(paths).into_iter().filter(is_outdated).collect()
}

/// Ends processes, and waits until they are gone. Their units start them again.
pub fn end(mut processes: Vec<Pid>) {
    let is_alive = |pid: &Pid| {
        let stat =
            procfs::process::Process::new(pid.as_raw_nonzero().get()).and_then(|process| process.stat());
        stat.is_ok_and(|stat| stat.state != 'Z')
    };

    for signal in [Signal::TERM, Signal::KILL] {
        processes.retain(|pid| kill_process(*pid, signal).is_ok());
        let began = Instant::now();
        while !processes.is_empty() && began.elapsed() < stretched(EXIT_TIMEOUT) {
            std::thread::sleep(EXIT_POLL_INTERVAL);
            processes.retain(is_alive);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_program_is_replaced_only_by_another_one() {
        let dir = tempfile::tempdir().unwrap();
        let staged = dir.path().join("staged");
        let installed = dir.path().join("installed");
        let kept = dir.path().join("kept");
        fs::write(&staged, "new").unwrap();
        fs::write(&installed, "old").unwrap();

        copy(&installed, &kept).unwrap();
        link(&staged, &installed).unwrap();
        assert!(are_equal(&staged, &installed).unwrap() && !are_equal(&kept, &installed).unwrap());

        copy(&kept, &installed).unwrap();
        let inode = fs::metadata(&installed).unwrap().ino();
        link(&kept, &installed).unwrap();
        assert_eq!(fs::metadata(&installed).unwrap().ino(), inode);
        assert_eq!([staged, installed].map(|file| fs::read_to_string(file).unwrap()), ["new", "old"]);
    }

    #[test]
    fn the_holder_of_the_lock_is_found_and_ended() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let mut flock = Command::new("flock");
        flock.args(["--shared", "--no-fork"]).arg(paths.run.join(MEMBERSHIP_LOCK)).args(["sleep", "60"]);
        let mut holder = flock.spawn().unwrap();

        while unit_processes(&paths).is_empty() && holder.try_wait().unwrap().is_none() {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
        assert_eq!(unit_processes(&paths), [Pid::from_child(&holder)]);

        end(unit_processes(&paths));
        assert!(!holder.wait().unwrap().success());
    }
}
