//! What a damaged repository could not deliver, and what becomes of the files that lack it.

use crate::restic::ResticError;
use crate::volume_files::open_folder::{OpenFolder, replaced};
use crate::volume_files::volume_root::remove;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// What becomes of a file with zeros in the place of lost pieces, which must not pass for a whole one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagedFiles {
    /// It gets the ending `.damaged`, and no permissions.
    Marked,
    /// For a service, which may read every file of a folder.
    Deleted,
}

/// The files and folders of a restore that are not whole, with their paths in the snapshots.
#[derive(Debug, Default)]
pub struct Damage {
    pub files: BTreeSet<PathBuf>,
    /// Their lists of entries can't be read, so nobody knows what is missing in them.
    pub folders: BTreeSet<PathBuf>,
    pieces: u64,
    /// The first one, and what is wrong with it.
    first: Option<(PathBuf, String)>,
}

impl Damage {
    /// Counts a lost piece of a file.
    pub(super) fn add_file(&mut self, path: &Path, why: &str) {
        self.files.insert(path.to_owned());
        self.count(path, why);
    }

    pub(super) fn add_folder(&mut self, path: &Path, why: &str) {
        self.folders.insert(path.to_owned());
        self.count(path, why);
    }

    fn count(&mut self, path: &Path, why: &str) {
        self.pieces += 1;
        self.first.get_or_insert_with(|| (path.to_owned(), why.to_owned()));
    }

    /// Fails if anything is damaged.
    pub fn ensure_none(&self) -> Result<(), ResticError> {
        let Some((path, why)) = &self.first else { return Ok(()) };
        let pieces = self.pieces;
        let path = path.display();
        Err(ResticError::Damaged(format!(
            "{pieces} of the pieces of its files can't be read, for example of {path} ({why})"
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
        if !held.about.is_file() {
            return Err(replaced());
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
