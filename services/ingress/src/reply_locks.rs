//! Tells the daemon that replies may still have to wait for a volume. If it detached the volume before they have left,
//! uploads that were saved would look failed.

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{make_dir, remove_if_there};

/// The folder with an empty file for each volume that replies have waited for.
fn folder(run_dir: &Path) -> PathBuf {
    run_dir.join("replies")
}

/// A session's shared lock on a volume's file. It ends with the process too.
pub struct ReplyLock {
    _locked: File,
}

impl ReplyLock {
    pub fn take(run_dir: &Path, volume: &str) -> io::Result<Self> {
        let path = folder(run_dir).join(volume);
        let file = match File::open(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                make_dir(&folder(run_dir))?;
                File::create(&path)?
            }
            file => file?,
        };

        flock(&file, FlockOperation::NonBlockingLockShared)?;
        Ok(Self { _locked: file })
    }

    /// Whether any session has taken the lock of this volume since [`forget`](Self::forget).
    pub fn was_taken(run_dir: &Path, volume: &str) -> io::Result<bool> {
        folder(run_dir).join(volume).try_exists()
    }

    /// Removes a volume's file. The volume must have no sessions, because their locks would no longer be seen.
    pub fn forget(run_dir: &Path, volume: &str) -> io::Result<()> {
        remove_if_there(&folder(run_dir).join(volume)).map(drop)
    }

    /// Whether any session has the lock of this volume.
    pub fn is_taken(run_dir: &Path, volume: &str) -> io::Result<bool> {
        let file = match File::open(folder(run_dir).join(volume)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
            file => file?,
        };

        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(false),
            Err(Errno::WOULDBLOCK) => Ok(true),
            Err(e) => Err(e.into()),
        }
    }
}
