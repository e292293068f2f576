//! Keeps clients away from a service whose volume has failed. A program may confirm to a client what it could not
//! store, as Dovecot does with message flags. The daemon ends such a container, but only a moment later.
//!
//! A volume's process holds a lock in the run folder for as long as it serves. It lets go before the first request
//! fails, and the kernel does so if the process is killed. The ingress checks the locks before each chunk of data.

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{make_dir, remove_if_there};

/// The folder with one file `SERVICE.EPOCH.VOLUME` for each volume that was served here.
fn folder(run_dir: &Path) -> PathBuf {
    run_dir.join("served")
}

fn files(run_dir: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder(run_dir)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let wanted = entries.iter().filter(|entry| is_wanted(&entry.file_name().to_string_lossy()));
    Ok(wanted.map(fs::DirEntry::path).collect())
}

/// Forgets all locks, for a home whose epochs begin anew.
pub fn clear(run_dir: &Path) -> io::Result<()> {
    files(run_dir, |_| true)?.iter().try_for_each(|path| remove_if_there(path).map(drop))
}

/// The lock of a volume that is served.
#[derive(Debug)]
pub struct VolumeLock(File);

impl VolumeLock {
    /// Takes the lock of a volume for an epoch, and deletes that volume's earlier lock files.
    pub fn take(run_dir: &Path, service: &str, epoch: u64, volume: &str) -> io::Result<Self> {
        make_dir(&folder(run_dir))?;
        for earlier in files(run_dir, |name| name.rsplit('.').next() == Some(volume))? {
            remove_if_there(&earlier)?;
        }

        let file = File::create(folder(run_dir).join(format!("{service}.{epoch}.{volume}")))?;
        flock(&file, FlockOperation::LockExclusive)?;
        Ok(Self(file))
    }

    /// Releases the lock. From now on no output of the service in this epoch reaches a client.
    pub fn release(&self) {
        if let Err(e) = flock(&self.0, FlockOperation::Unlock) {
            tracing::error!(error = %e, "can't keep clients from the service of a failed volume");
        }
    }
}

/// The locks of a service's volumes in one epoch.
#[derive(Debug, Default)]
pub struct ServiceVolumes(Vec<File>);

impl ServiceVolumes {
    /// Opens the locks of a service, which must be running: only then are its volumes attached.
    pub fn open(run_dir: &Path, service: &str, epoch: u64) -> io::Result<Self> {
        let prefix = format!("{service}.{epoch}.");
        let paths = files(run_dir, |name| name.starts_with(&prefix))?;
        paths.iter().map(File::open).collect::<io::Result<_>>().map(Self)
    }

    /// Whether the process of every volume still holds its lock.
    pub fn are_served(&self) -> bool {
        self.0.iter().all(|file| flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_volume_shuts_its_service_for_that_epoch_only() {
        let dir = tempfile::tempdir().unwrap();
        let take = |epoch, volume| VolumeLock::take(dir.path(), "mail", epoch, volume).unwrap();
        let open = |service, epoch| ServiceVolumes::open(dir.path(), service, epoch).unwrap();
        assert!(open("mail", 4).are_served(), "it has no volumes");

        let boxes = take(4, "boxes");
        let queue = take(4, "queue");
        let before = open("mail", 4);
        assert!(before.are_served());

        queue.release();
        assert!(!before.are_served() && !open("mail", 4).are_served());
        assert!(open("web", 4).are_served());

        drop(boxes);
        let boxes = take(5, "boxes");
        let _queue = take(5, "queue");
        assert!(open("mail", 5).are_served());
        drop(boxes);
        assert!(!open("mail", 5).are_served(), "its process has ended");

        clear(dir.path()).unwrap();
        assert!(open("mail", 5).are_served());
    }
}
