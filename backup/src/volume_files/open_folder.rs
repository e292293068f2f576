//! File operations in a folder that a running service can change. A folder is held open, and no symbolic link is
//! followed below it, so whatever the service renames or replaces meanwhile, nothing outside of the volume is reached.

use super::volume_root::metadata_if_there;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const CONFINED: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);

#[derive(Debug)]
pub struct OpenFolder(File);

/// A file, folder or link that is held without being opened: opening a device or a pipe has effects.
pub struct HeldEntry {
    file: File,
    pub metadata: Metadata,
}

impl HeldEntry {
    /// A path of exactly this entry for as long as it is held, also if it is a link.
    pub fn path(&self) -> PathBuf {
        path_of(&self.file)
    }
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

impl OpenFolder {
    /// Opens a folder whose path no service can change, such as the root of a volume.
    pub fn open(trusted: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::open(trusted, flags, Mode::empty())?.into()))
    }

    /// Opens a folder below this one. Returns `None` if there is none, or if a part of the path is a link.
    pub fn folder(&self, below: impl AsRef<Path>) -> io::Result<Option<Self>> {
        match self.open_below(below.as_ref(), OFlags::RDONLY | OFlags::DIRECTORY) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => Ok(Some(Self(opened?))),
        }
    }

    /// Opens a folder below this one that must exist.
    pub fn existing_folder(&self, below: impl AsRef<Path>) -> io::Result<Self> {
        self.folder(below)?.ok_or_else(replaced_error)
    }

    /// Holds whatever is at a path below this folder.
    pub fn hold(&self, below: impl AsRef<Path>) -> io::Result<HeldEntry> {
        let file = self.open_below(below.as_ref(), OFlags::PATH | OFlags::NOFOLLOW)?;
        Ok(HeldEntry { metadata: file.metadata()?, file })
    }

    /// Opens a regular file below this folder.
    pub fn file(&self, below: impl AsRef<Path>, for_writing: bool) -> io::Result<File> {
        let held = self.hold(below)?;
        if !held.metadata.is_file() {
            return Err(replaced_error());
        }
        File::options().read(true).write(for_writing).open(held.path())
    }

    /// Creates a file below this folder for its owner alone. Returns `None` if the name is taken, or if the file's
    /// folder is missing or reached through a link.
    pub(crate) fn new_file(&self, below: &Path) -> io::Result<Option<File>> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        match openat2(&self.0, below, flags, Mode::RUSR | Mode::WUSR, CONFINED) {
            Err(Errno::EXIST | Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            created => Ok(Some(created?.into())),
        }
    }

    /// Returns a path of an entry, which is valid while the folder is open. Use it only for operations that do not
    /// follow a link in the last part of a path.
    pub fn entry(&self, name: impl AsRef<OsStr>) -> PathBuf {
        path_of(&self.0).join(name.as_ref())
    }

    /// Returns the metadata of an entry, or `None` if it does not exist.
    pub fn metadata(&self, name: impl AsRef<OsStr>) -> io::Result<Option<Metadata>> {
        metadata_if_there(&self.entry(name))
    }

    /// The names of the folder's entries, sorted.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let entries = std::fs::read_dir(path_of(&self.0))?;
        let mut names: Vec<_> = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
        names.sort();
        Ok(names)
    }

    pub fn as_file(&self) -> &File {
        &self.0
    }

    fn open_below(&self, below: &Path, flags: OFlags) -> rustix::io::Result<File> {
        let below = if below.as_os_str().is_empty() { Path::new(".") } else { below };
        openat2(&self.0, below, flags | OFlags::CLOEXEC, Mode::empty(), CONFINED).map(File::from)
    }
}

/// The error for an entry that is no longer what it was a moment ago.
pub(crate) fn replaced_error() -> io::Error {
    io::Error::other("something else has moved or replaced it meanwhile")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_replaces_nothing_and_is_never_created_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let outside = dir.path().join("outside");
        std::fs::create_dir(&root).unwrap();
        std::fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, root.join("folder")).unwrap();
        std::os::unix::fs::symlink(outside.join("file"), root.join("link")).unwrap();
        let folder = OpenFolder::open(&root).unwrap();

        assert!(folder.new_file(Path::new("file")).unwrap().is_some());
        for path in ["file", "link", "folder/file", "missing/file", "file/file"] {
            assert!(folder.new_file(Path::new(path)).unwrap().is_none(), "{path}");
        }
        assert!(folder.new_file(Path::new("../outside/file")).is_err());
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
    }
}
