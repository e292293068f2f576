//! File operations in a folder that a running service can change. A folder is held open, and no symbolic link is
//! followed below it, so whatever the service renames or replaces meanwhile, nothing outside of the volume is reached.

use super::volume_root::metadata_if_there;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct OpenFolder(File);

/// A file, folder or link that is held without being opened: opening a device or a pipe has effects.
pub struct HeldEntry {
    file: File,
    pub about: Metadata,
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

    /// Opens a folder below this one; `None` if there is none, or if a part of the path is a link.
    pub fn folder(&self, below: impl AsRef<Path>) -> io::Result<Option<Self>> {
        use rustix::io::Errno;
        match self.open_below(below.as_ref(), OFlags::RDONLY | OFlags::DIRECTORY) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => Ok(Some(Self(opened?))),
        }
    }

    /// The same for a folder that must exist.
    pub fn existing_folder(&self, below: impl AsRef<Path>) -> io::Result<Self> {
        self.folder(below)?.ok_or_else(replaced)
    }

    /// Holds whatever is at a path below this folder.
    pub fn hold(&self, below: impl AsRef<Path>) -> io::Result<HeldEntry> {
        let file = self.open_below(below.as_ref(), OFlags::PATH | OFlags::NOFOLLOW)?;
        Ok(HeldEntry { about: file.metadata()?, file })
    }

    /// Opens a regular file below this folder.
    pub fn file(&self, below: impl AsRef<Path>, for_writing: bool) -> io::Result<File> {
        let held = self.hold(below)?;
        if !held.about.is_file() {
            return Err(replaced());
        }
        File::options().read(true).write(for_writing).open(held.path())
    }

    /// The path of one of its entries, for as long as this is open. Only for operations that do not follow a link in
    /// the last part of a path.
    pub fn entry(&self, name: impl AsRef<OsStr>) -> PathBuf {
        path_of(&self.0).join(name.as_ref())
    }

    /// What an entry is; `None` if it does not exist.
    pub fn about(&self, name: impl AsRef<OsStr>) -> io::Result<Option<Metadata>> {
        metadata_if_there(&self.entry(name))
    }

    /// The names of its entries, sorted.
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
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        openat2(&self.0, below, flags | OFlags::CLOEXEC, Mode::empty(), resolve).map(File::from)
    }
}

/// The error for an entry that is no longer what it was a moment ago.
pub(super) fn replaced() -> io::Error {
    io::Error::other("something else has moved or replaced it meanwhile")
}
