//! The renames of an exchange that concerns one file or folder of a volume, and not all of them.

use super::maildir;
use super::swap::{Step, copy_owner, free_place, put_in_place};
use crate::volume_files::databases::{CopySide, database_with};
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::{is_not_service_data, remove};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// What one turn of an exchange moves. The files that are set aside keep their paths from the volume's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplacedPart {
    pub path: PathBuf,
    /// The entries of the same folder that go with `path`, such as a database's log. Each exists in at least one set of
    /// files.
    names: BTreeSet<OsString>,
}

impl ReplacedPart {
    /// Finds what has to change places so that `path` in the volume becomes what it is below `next`.
    pub fn plan(root: &Path, next: &Path, path: &Path) -> io::Result<Self> {
        let root = OpenFolder::open(root)?;
        let next = OpenFolder::open(next)?;

        // If the folder that should contain the path is missing, that whole folder comes back.
        let mut path = path;
        while let Some(above) = path.parent()
            && root.folder(above)?.is_none()
        {
            path = above;
        }

        let (folder, name) = split(path)?;
        let mut present_tree = &root;
        let mut next_tree = &next;
        let mut sides = [CopySide::read(&mut present_tree, folder)?, CopySide::read(&mut next_tree, folder)?];
        let database = database_with(&mut sides, name)?;
        let is_mail = maildir::is_maildir(&root.existing_folder(folder)?)?;

        let goes_along = |other: &&OsString| {
            *other == name
                || database.as_ref().is_some_and(|database| database.has(other))
                || (is_mail && maildir::belongs_to(other, name))
        };
        let [present, coming] = &sides;
        let names = present.entries.keys().filter(goes_along).chain(coming.entries.keys());
        let names = names.filter(|name| !is_not_service_data(name)).cloned().collect();
        Ok(Self { path: path.to_owned(), names })
    }

    /// Moves the present files below `aside`, a path from the root.
    pub fn move_out(&self, root: &Path, aside: &Path, step: Step<'_>) -> io::Result<()> {
        let root = OpenFolder::open(root)?;
        let folder = split(&self.path)?.0;

        step()?;
        let mut to = root.existing_folder("")?;
        for name in aside {
            to = make_folder(&to, name)?;
        }

        // An undo may have to bring these folders back too.
        let mut from = root;
        for name in folder {
            from = from.existing_folder(name)?;
            to = make_folder(&to, name)?;
            copy_owner(&from.entry(""), &to.entry(""))?;
        }

        for name in self.names_in(&from)? {
            step()?;
            std::fs::rename(from.entry(&name), free_place(&to.entry(""), &name)?)?;
        }
        to.as_file().sync_all()?;
        from.as_file().sync_all()
    }

    /// Moves the files below `source` into their places.
    pub fn move_in(&self, root: &Path, source: &Path, step: Step<'_>) -> io::Result<()> {
        let folder = split(&self.path)?.0;
        let Some(from) = OpenFolder::open(source)?.folder(folder)? else { return Ok(()) };
        let to = OpenFolder::open(root)?.existing_folder(folder)?;

        for name in self.names_in(&from)? {
            step()?;
            put_in_place(&from.entry(&name), &to.entry(""), &name)?;
        }
        from.as_file().sync_all()?;
        to.as_file().sync_all()
    }

    /// Whether any of the part's files are below `aside`.
    pub fn is_in(&self, aside: &Path) -> io::Result<bool> {
        let Some(folder) = OpenFolder::open(aside)?.folder(split(&self.path)?.0)? else { return Ok(false) };
        Ok(!folder.names()?.is_empty())
    }

    /// The part's names that a folder has. A service can write the journal, so no name is taken from there.
    fn names_in(&self, folder: &OpenFolder) -> io::Result<Vec<OsString>> {
        let mut names = folder.names()?;
        names.retain(|name| self.names.contains(name));
        Ok(names)
    }
}

fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    path.parent().zip(path.file_name()).ok_or_else(|| io::Error::other("the replaced path has no name"))
}

/// Opens a folder, which is created durably if it is missing.
fn make_folder(above: &OpenFolder, name: &OsStr) -> io::Result<OpenFolder> {
    if above.folder(name)?.is_none() {
        remove(&above.entry(name))?;
        DirBuilder::new().mode(0o700).create(above.entry(name))?;
    }
    above.as_file().sync_all()?;
    above.existing_folder(name)
}
