//! The staging folder for restored files. It is in the volume, so that using the files is a rename, and readable by
//! root only.

use super::claim::FolderClaim;
use super::set_aside::move_up_earlier;
use super::swap::{delete_set_aside, ensure_no_interrupted_exchange};
use crate::volume_files::volume_root::{JOURNAL, JOURNAL_NEW, STAGING, is_folder, is_there, remove};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::sync_dir;

/// The staging folder of a volume, created if necessary. Existing content stays, so that an interrupted restore can go
/// on.
pub(super) fn ensure_staging(root: &Path) -> io::Result<PathBuf> {
    let dir = root.join(STAGING);
    if !is_folder(&dir)? {
        remove(&dir)?;
        DirBuilder::new().mode(0o700).create(&dir)?;
        sync_dir(root)?;
    }
    Ok(dir)
}

/// The staging folder for a restore. Refused while an interrupted exchange still has files in it.
pub fn staging(root: &Path) -> io::Result<PathBuf> {
    ensure_no_interrupted_exchange(root)?;
    ensure_staging(root)
}

/// Removes the staging folder. Waits until an attempt that was given up has stopped writing.
fn remove_staging(root: &Path) -> io::Result<()> {
    let dir = root.join(STAGING);
    let _claim = FolderClaim::wait_for(&dir);
    ensure_no_interrupted_exchange(root)?;
    remove(&dir)
}

/// An empty staging folder. Refused while an interrupted exchange still has files in the present one.
pub fn new_staging(root: &Path) -> io::Result<PathBuf> {
    remove_staging(root)?;
    staging(root)
}

/// Writes the restored files to the disk. Only then may the restore count as fetched: the radiator may lose its power
/// before they are used.
pub fn sync_staging(root: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(root)?)?)
}

/// Deletes the restored files of a restore that is cancelled before any data was changed. Refused while an exchange is
/// interrupted.
pub fn discard_restored(root: &Path) -> io::Result<()> {
    let _no_merge = MERGING.write();
    remove_staging(root)?;
    sync_dir(root)
}

/// Deletes everything that a restore has kept beside the data, after a person has decided. Refused while an exchange is
/// interrupted.
pub fn delete_kept_files(root: &Path) -> io::Result<()> {
    remove_staging(root)?;
    // Without a journal these files are not a restore's: an update has set them aside.
    if is_there(&root.join(JOURNAL))? {
        delete_set_aside(root)?;
    }

    // The journal goes last, since it describes the staged files and those that are set aside.
    sync_dir(root)?;
    remove(&root.join(JOURNAL_NEW))?;
    remove(&root.join(JOURNAL))?;
    sync_dir(root)?;
    move_up_earlier(root)
}

/// Each merge holds this lock for reading, because its thread goes on after its restore was cancelled.
pub(super) static MERGING: parking_lot::RwLock<()> = parking_lot::RwLock::new(());
