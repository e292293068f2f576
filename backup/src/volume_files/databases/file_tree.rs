//! The little that the rule reads of a volume, a backup or a person's folder.

use super::engines::HEAD_BYTES;
use crate::volume_files::open_folder::OpenFolder;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The entries of a folder.
pub type TreeListing = BTreeMap<OsString, TreeEntry>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TreeEntry {
    Folder,
    /// Its inode and the time of its last change tell whether it was written to between two listings.
    File {
        size: u64,
        inode: u64,
        modified: (i64, i64),
    },
    Other,
}

pub trait FileTree {
    /// Empty if there is no such folder.
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing>;

    /// The first [`HEAD_BYTES`] of a file that was listed; none if it is gone.
    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>>;

    /// Whether a file is read although nothing beside it points to a database. In a backup each costs a download.
    fn reads_single_files(&self) -> bool {
        true
    }
}

impl FileTree for &OpenFolder {
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing> {
        let mut listing = TreeListing::new();
        let Some(folder) = self.folder(folder)? else { return Ok(listing) };
        for found in std::fs::read_dir(folder.entry(""))? {
            let found = found?;
            let name = found.file_name();
            let kind = found.file_type()?;
            // A folder is not looked at more closely: it may be a mount that hangs, or that refuses root.
            let entry = if kind.is_dir() {
                TreeEntry::Folder
            } else if kind.is_file() {
                let Some(about) = folder.about(&name)? else { continue };
                let modified = (about.mtime(), about.mtime_nsec());
                TreeEntry::File { size: about.len(), inode: about.ino(), modified }
            } else {
                TreeEntry::Other
            };
            listing.insert(name, entry);
        }
        Ok(listing)
    }

    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        match self.file(file, false) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            file => _ = file?.take(HEAD_BYTES as u64).read_to_end(&mut head)?,
        }
        Ok(head)
    }
}
