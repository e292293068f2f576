//! What a restore adds to a volume's root beside the data, and file operations that follow no link.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

/// Holds restored files until they are used.
pub const STAGING: &str = ".thermidor-restore";
/// Holds the files that were there before a restore.
pub const BEFORE: &str = ".thermidor-before";
/// Records the progress of an exchange.
pub(super) const JOURNAL: &str = ".thermidor-swap";
pub(super) const JOURNAL_NEW: &str = ".thermidor-swap.new";
/// Says for which time that the volume went back its mail folders have started anew.
pub(super) const REWOUND: &str = ".thermidor-rewound";
/// What a restore adds to a volume beside its data; excluded from backups.
pub(crate) const RESTORE_ENTRIES: [&str; 5] = [STAGING, BEFORE, JOURNAL, JOURNAL_NEW, REWOUND];

/// Whether an entry of a volume's root is not the service's data. Backups may leave it out, and a restore does not
/// touch it.
pub fn is_not_service_data(name: &OsStr) -> bool {
    RESTORE_ENTRIES.iter().chain(&["lost+found"]).any(|ours| name == *ours)
}

/// Whether a path is a folder and not a link to one: a service may have created links anywhere.
pub(super) fn is_folder(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(about) => Ok(about.is_dir()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

pub(crate) fn is_there(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// Deletes a file, link or folder if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata() {
        Ok(about) if about.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(e) => Err(e),
    };
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}
