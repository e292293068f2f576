//! Replaces this machine's membership by another one while its units run, for `join` and `init --start-over`.
//!
//! The new identity is prepared in `DATA/next`. Once it is there, the change is *pending*: daemon, guard and ingress
//! end, and whoever then gets the lock that they share finishes it, be it the command or a restarted process. Every
//! step can be repeated, so a crash only delays the change.

pub mod former;

use crate::replaced_program::terminate;
use anyhow::{Context as _, bail};
use former::Former;
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::durable_file;
use thermidor_host::folder_watch::{FolderWatch, POLL_INTERVAL};
use thermidor_host::paths::Paths;
use thermidor_raft::Identity;

/// The delay between two attempts to take the lock.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long the processes of the earlier membership may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(45);

/// How many times the lock is tried, to find processes that systemd is just restarting.
const LOCK_PROBES: usize = 8;

/// The file in the prepared folder with the number under which the earlier membership is kept.
const NUMBER_FILE: &str = "former";

const IDENTITY: &str = "identity";

pub(crate) const MEMBERSHIP_LOCK: &str = "membership.lock";

fn prepared_dir(paths: &Paths) -> PathBuf {
    paths.data.join("next")
}

/// Returns the name that the prepared folder gets once the earlier membership is out of the way.
fn arriving_dir(paths: &Paths) -> PathBuf {
    paths.data.join("next.arriving")
}

fn is_pending(paths: &Paths) -> bool {
    Identity::exists(&prepared_dir(paths)) || arriving_dir(paths).exists()
}

/// Opens a file in the run folder that is there only to be locked.
pub fn lock_file(paths: &Paths, name: &str) -> anyhow::Result<File> {
    paths.create().with_context(|| format!("can't create {}", paths.data.display()))?;
    let path = paths.run.join(name);
    File::options()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("can't open {}", path.display()))
}

/// Whether a process has locked that file exclusively.
pub fn is_locked(file: &Path) -> bool {
    File::open(file).is_ok_and(|file| flock(file, FlockOperation::NonBlockingLockShared).is_err())
}

/// Opens the lock that the processes share while they use the identity. It is exclusive while the identity is replaced.
fn membership_lock(paths: &Paths) -> anyhow::Result<File> {
    lock_file(paths, MEMBERSHIP_LOCK)
}

/// Tries to take a lock exclusively. Returns `false` if another process has it.
pub fn try_exclusive(lock: &File) -> anyhow::Result<bool> {
    match flock(lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(e) => Err(e).context("can't lock a file in the run folder"),
    }
}

/// Keeps the identity from being replaced while this process runs, and has the process get SIGTERM when a replacement
/// is pending. Daemon, guard and ingress call this before they read the identity.
pub fn hold(paths: &Paths) -> anyhow::Result<()> {
    let lock = loop {
        finish(paths)?;
        let lock = membership_lock(paths)?;
        flock(&lock, FlockOperation::LockShared).context("can't lock a file in the run folder")?;
        if !is_pending(paths) {
            break lock;
        }
    };

    let paths = paths.clone();
    let watch = move || {
        // Only the end of the process releases the lock.
        std::mem::forget(lock);

        let data = FolderWatch::new(&paths.data);
        while !is_pending(&paths) {
            // The folder watch does not see into the prepared folder.
            if prepared_dir(&paths).exists() { std::thread::sleep(POLL_INTERVAL) } else { data.wait() }
        }

        tracing::info!("this machine has a new identity: exiting, to be restarted with it");
        terminate();
    };
    std::thread::Builder::new().name("membership".into()).spawn(watch).context("can't start a thread")?;
    Ok(())
}

/// Finishes a pending change, if there is one.
pub fn finish(paths: &Paths) -> anyhow::Result<()> {
    let began = Instant::now();
    while is_pending(paths) {
        let lock = membership_lock(paths)?;
        if try_exclusive(&lock)? {
            return exchange(paths).context("can't replace this machine's identity");
        }
        if began.elapsed() > EXIT_TIMEOUT {
            bail!("a process with this machine's earlier identity does not end");
        }
        std::thread::sleep(LOCK_RETRY_DELAY);
    }
    Ok(())
}

/// Sets the earlier membership aside, and moves the prepared files into the data folder. The caller must hold the
/// membership lock exclusively.
fn exchange(paths: &Paths) -> anyhow::Result<()> {
    let prepared = prepared_dir(paths);
    let arriving = arriving_dir(paths);
    if Identity::exists(&prepared) {
        let number = fs::read_to_string(prepared.join(NUMBER_FILE))?.parse()?;
        Former::numbered(paths, number).set_aside()?;
        fs::rename(&prepared, &arriving)?;
        durable_file::sync_dir(&paths.data)?;
    }

    if arriving.exists() {
        durable_file::remove_if_there(&arriving.join(NUMBER_FILE))?;
        let mut names = fs::read_dir(&arriving)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<anyhow::Result<Vec<_>>>()?;
        // With its identity the data folder belongs to a member, so the identity comes last.
        names.sort_by_key(|name| name == IDENTITY);
        for name in names {
            fs::rename(arriving.join(&name), paths.data.join(&name))?;
            durable_file::sync_dir(&paths.data)?;
        }

        fs::remove_dir(&arriving)?;
        durable_file::sync_dir(&paths.data)?;
    }
    Ok(())
}

/// The folder in which a command prepares the next membership. Nothing else changes until it has an identity.
pub struct Preparation {
    paths: Paths,
    dir: PathBuf,
    former: Former,
    /// Whether daemon, guard or ingress run here, and so will be restarted.
    pub units_run: bool,
    /// The lock that keeps a second command away.
    _lock: File,
}

impl Preparation {
    pub fn begin(paths: &Paths) -> anyhow::Result<Self> {
        let lock = lock_file(paths, "preparation.lock")?;
        if !try_exclusive(&lock)? || is_pending(paths) {
            bail!("another `thermidor join` or `thermidor init` is running on this machine");
        }

        let dir = prepared_dir(paths);
        let former = Former::next(paths)?;
        let prepare = || {
            durable_file::remove_dir_if_there(&dir)?;
            durable_file::make_dir(&dir)?;
            durable_file::write_atomic(&dir.join(NUMBER_FILE), former.number().to_string().as_bytes())?;
            durable_file::sync_dir(&paths.data)
        };
        prepare().with_context(|| format!("can't write {}", dir.display()))?;

        let mut units_run = false;
        for _ in 0..LOCK_PROBES {
            units_run = !try_exclusive(&membership_lock(paths)?)?;
            if units_run {
                break;
            }
            std::thread::sleep(LOCK_RETRY_DELAY);
        }
        Ok(Self { paths: paths.clone(), dir, former, units_run, _lock: lock })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Makes the prepared identity this machine's, and returns where the earlier membership is kept. The folder must
    /// have its identity by now.
    pub fn finish(self) -> anyhow::Result<Former> {
        finish(&self.paths)?;
        Ok(self.former.clone())
    }
}

impl Drop for Preparation {
    fn drop(&mut self) {
        if !Identity::exists(&self.dir)
            && let Err(e) = durable_file::remove_dir_if_there(&self.dir)
        {
            tracing::warn!("can't remove {}: {e}", self.dir.display());
        }
    }
}

#[cfg(test)]
mod tests;
