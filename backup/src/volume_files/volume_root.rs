//! What a restore adds to a volume's root beside the data, and file operations that follow no link.

use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::path::Path;

/// Holds restored files until they are used.
pub const STAGING: &str = ".thermidor-restore";
/// Holds the files that were there before a restore.
pub const BEFORE: &str = ".thermidor-before";
/// Lies among the files that are set aside, and holds those that were set aside before.
pub const EARLIER: &str = ".thermidor-earlier";
/// Inside [`BEFORE`]: holds the files that were there before one path was replaced. What an update has set aside stays
/// beside it.
pub(crate) const REPLACED: &str = ".thermidor-replaced";

/// Records the progress of a swap.
pub(crate) const JOURNAL: &str = ".thermidor-swap";
pub(crate) const JOURNAL_NEW: &str = ".thermidor-swap.new";

/// Records the rollback of the volume for which its mail folders have last started anew.
pub(crate) const REWOUND: &str = ".thermidor-rewound";

/// What a restore adds to a volume beside its data; excluded from backups.
pub(crate) const RESTORE_ENTRIES: [&str; 5] = [STAGING, BEFORE, JOURNAL, JOURNAL_NEW, REWOUND];

/// Whether an entry of a volume's root is not the service's data. Backups may leave it out, and a restore does not
/// touch it.
pub fn is_not_service_data(name: &OsStr) -> bool {
    RESTORE_ENTRIES.iter().chain(&["lost+found"]).any(|ours| name == *ours)
}

/// Returns the metadata at a path without following a link, or `None` if nothing is there.
pub(crate) fn metadata_if_there(path: &Path) -> io::Result<Option<Metadata>> {
    match path.symlink_metadata() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        metadata => metadata.map(Some),
    }
}

/// Whether a path is a folder and not a link to one: a service may have created links anywhere.
pub(crate) fn is_folder(path: &Path) -> io::Result<bool> {
    Ok(metadata_if_there(path)?.is_some_and(|metadata| metadata.is_dir()))
}

pub(crate) fn is_there(path: &Path) -> io::Result<bool> {
    Ok(metadata_if_there(path)?.is_some())
}

/// Deletes a file, link or folder if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(e) => Err(e),
    };
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}
