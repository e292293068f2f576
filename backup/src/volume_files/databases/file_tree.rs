//! The few operations with which databases are recognised in a volume, a backup or a person's folder.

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
    /// A file's inode and the time of its last change show whether it was written to between two listings.
    File {
        size: u64,
        inode: u64,
        modified: (i64, i64),
    },
    Other,
}

pub trait FileTree {
    /// Lists a folder. The listing is empty if there is no such folder.
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing>;

    /// Returns the first [`HEAD_BYTES`] of a file that was listed, or no bytes if it is gone.
    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>>;

    /// Whether a file is read although nothing beside it points to a database. In a backup each read costs a download.
    fn reads_single_files(&self) -> bool {
        true
    }
}

impl FileTree for &OpenFolder {
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing> {
        let mut listing = TreeListing::new();
        let Some(folder) = self.folder(folder)? else { return Ok(listing) };

        for dir_entry in std::fs::read_dir(folder.entry(""))? {
            let dir_entry = dir_entry?;
            let name = dir_entry.file_name();
            let kind = dir_entry.file_type()?;
            // A folder is not inspected further: it may be a mount that hangs, or that refuses root.
            let entry = if kind.is_dir() {
                TreeEntry::Folder
            } else if kind.is_file() {
                let Some(metadata) = folder.metadata(&name)? else { continue };
                let modified = (metadata.mtime(), metadata.mtime_nsec());
                TreeEntry::File { size: metadata.len(), inode: metadata.ino(), modified }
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
            file => {
                file?.take(HEAD_BYTES as u64).read_to_end(&mut head)?;
            }
        }
        Ok(head)
    }
}
