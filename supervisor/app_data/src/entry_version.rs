//! Tells two versions of a file apart without reading much of either.

use crate::attributes::{FileTime, RawPath};
use crate::volume_files::{open_file, read_chunk};
use serde::{Deserialize, Serialize};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_backup::volume_files::{HeldEntry, OpenFolder};

/// A file up to this size is compared by its bytes; a larger one by its size, its time and its head.
const HASHED_MAX: u64 = 1 << 20;
const HEAD_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryVersion {
    Absent,
    Folder,
    File {
        size: u64,
        modified: FileTime,
        hash: String,
        is_binary: bool,
    },
    Link(RawPath),
    /// A socket, pipe or device; or a file or link is where a folder above it should be.
    Other,
}

pub fn modified(about: &Metadata) -> FileTime {
    (about.mtime(), about.mtime_nsec())
}

impl EntryVersion {
    pub fn of_file(held: &HeldEntry) -> io::Result<Self> {
        let size = held.metadata.len();
        let bytes = read_chunk(&open_file(held)?, 0, if size <= HASHED_MAX { size } else { HEAD_BYTES })?;
        let hash = blake3::hash(&bytes).to_hex()[..32].to_owned();
        Ok(Self::File { size, modified: modified(&held.metadata), hash, is_binary: bytes.contains(&0) })
    }

    pub fn at(root: &OpenFolder, path: &Path) -> io::Result<Self> {
        use rustix::io::Errno;
        match root.hold(path) {
            Ok(held) if held.metadata.is_dir() => Ok(Self::Folder),
            Ok(held) if held.metadata.is_file() => Self::of_file(&held),
            Ok(held) if held.metadata.is_symlink() => link_target(root, path).map(Self::Link),
            Ok(_) => Ok(Self::Other),
            Err(e) => match Errno::from_io_error(&e) {
                Some(Errno::NOENT) => Ok(Self::Absent),
                Some(Errno::NOTDIR | Errno::LOOP) => Ok(Self::Other),
                _ => Err(e),
            },
        }
    }

    /// Whether this is still the version of a file with these metadata.
    pub fn describes(&self, about: &Metadata) -> bool {
        matches!(self, Self::File { size, modified: time, .. }
            if about.is_file() && (*size, *time) == (about.len(), modified(about)))
    }

    /// Whether two versions are equal in all but their time.
    pub fn resembles(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { size, hash, .. }, Self::File { size: other_size, hash: other_hash, .. }) => {
                (size, hash) == (other_size, other_hash)
            }
            _ => self == other,
        }
    }

    pub fn is_same(&self, other: &Self) -> bool {
        if self.size() <= HASHED_MAX { self.resembles(other) } else { self == other }
    }

    pub fn is_older_than(&self, other: &Self) -> bool {
        matches!((self, other), (Self::File { modified: own, .. }, Self::File { modified, .. }) if own < modified)
    }

    pub fn is_binary(&self) -> bool {
        matches!(self, Self::File { is_binary: true, .. })
    }

    pub fn size(&self) -> u64 {
        if let Self::File { size, .. } = self { *size } else { 0 }
    }
}

pub fn link_target(root: &OpenFolder, path: &Path) -> io::Result<RawPath> {
    let (above, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let folder = root.existing_folder(above)?;
    std::fs::read_link(folder.entry(name)).map(RawPath::of)
}
