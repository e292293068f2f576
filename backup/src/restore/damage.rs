//! What a damaged repository could not deliver, and what becomes of the files that lack it.

use crate::restic::ResticError;
use crate::volume_files::open_folder::{OpenFolder, replaced_error};
use crate::volume_files::volume_root::remove;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// What becomes of a file with zeros in the place of lost chunks. It must not be taken for a whole file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagedFiles {
    /// The file gets the ending `.damaged`, and no permissions.
    Marked,
    /// The file is deleted. This is for a service, which may read every file of a folder.
    Deleted,
}

/// The files and folders of a restore that are not whole, with their paths in the snapshots.
#[derive(Debug, Default)]
pub struct Damage {
    pub files: BTreeSet<PathBuf>,
    /// The folders whose lists of entries can't be read, so that nobody knows what is missing in them.
    pub folders: BTreeSet<PathBuf>,
    lost_chunks: u64,
    /// The first damaged path, and what is wrong with it.
    first: Option<(PathBuf, String)>,
}

impl Damage {
    /// Counts a lost chunk of a file.
    pub(super) fn add_file(&mut self, path: &Path, reason: &str) {
        self.files.insert(path.to_owned());
        self.count(path, reason);
    }

    pub(super) fn add_folder(&mut self, path: &Path, reason: &str) {
        self.folders.insert(path.to_owned());
        self.count(path, reason);
    }

    fn count(&mut self, path: &Path, reason: &str) {
        self.lost_chunks += 1;
        self.first.get_or_insert_with(|| (path.to_owned(), reason.to_owned()));
    }

    /// Fails if anything is damaged.
    pub fn ensure_none(&self) -> Result<(), ResticError> {
        let Some((path, reason)) = &self.first else { return Ok(()) };
        let lost_chunks = self.lost_chunks;
        let path = path.display();
        Err(ResticError::Damaged(format!(
            "{lost_chunks} of the pieces of its files can't be read, for example of {path} ({reason})"
        )))
    }
}

impl DamagedFiles {
    pub(super) fn apply(self, target: &OpenFolder, file: &Path) -> io::Result<()> {
        let name = file.file_name().unwrap_or_default();
        let above = target.existing_folder(file.parent().unwrap_or(file))?;
        if self == Self::Deleted {
            return remove(&above.entry(name));
        }

        let held = above.hold(name)?;
        if !held.metadata.is_file() {
            return Err(replaced_error());
        }
        std::fs::set_permissions(held.path(), Permissions::from_mode(0o000))?;

        let marked = super::merge::with_ending(name, ".damaged");
        match rustix::fs::renameat_with(
            CWD,
            above.entry(name),
            CWD,
            above.entry(&marked),
            RenameFlags::NOREPLACE,
        ) {
            Err(Errno::EXIST | Errno::NAMETOOLONG) => Ok(()),
            renamed => Ok(renamed?),
        }
    }
}
