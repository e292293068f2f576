//! Lets one thread at a time write into a folder. An attempt that was given up takes a moment to notice, and must have
//! ended before the next one begins or its files are deleted. A file lock would not do: a service could hold it.

use parking_lot::{Condvar, Mutex};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

static CLAIMED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static RELEASED: Condvar = Condvar::new();

/// The right to write into a folder, until it is dropped.
#[derive(Debug)]
pub struct FolderClaim(PathBuf);

impl FolderClaim {
    /// Blocks until nobody else has the folder.
    pub(super) fn wait_for(folder: &Path) -> Self {
        let mut claimed = CLAIMED.lock();
        while !claimed.insert(folder.to_owned()) {
            RELEASED.wait(&mut claimed);
        }
        Self(folder.to_owned())
    }

    /// Claims the folder without waiting. Returns `None` if somebody else has it.
    pub fn if_free(folder: &Path) -> Option<Self> {
        let is_free = CLAIMED.lock().insert(folder.to_owned());
        is_free.then(|| Self(folder.to_owned()))
    }
}

impl Drop for FolderClaim {
    fn drop(&mut self) {
        CLAIMED.lock().remove(&self.0);
        RELEASED.notify_all();
    }
}
