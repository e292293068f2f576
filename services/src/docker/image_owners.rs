//! Who owns the files of a folder in an image. Podman's archives give every file to root.

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The owners of the entries in a folder that do not belong to root.
#[derive(Debug, Default)]
pub(super) struct ImageOwners(Vec<OwnedEntry>);

#[derive(Debug)]
struct OwnedEntry {
    /// The path below the folder.
    path: PathBuf,
    user: u32,
    group: u32,
}

impl ImageOwners {
    /// Reads the owners in a folder of the file system at `root`. There are none if it has no such folder.
    pub(super) fn read(root: &Path, folder: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = match openat2(File::open(root)?, folder, flags, Mode::empty(), ResolveFlags::IN_ROOT) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(Self::default()),
            opened => opened?,
        };
        let top = PathBuf::from(format!("/proc/self/fd/{}/.", opened.as_raw_fd()));

        let mut owners = Vec::new();
        let mut paths = vec![PathBuf::new()];
        while let Some(path) = paths.pop() {
            let found = fs::symlink_metadata(top.join(&path))?;
            if found.is_dir() {
                for entry in fs::read_dir(top.join(&path))? {
                    paths.push(path.join(entry?.file_name()));
                }
            }
            if (found.uid(), found.gid()) != (0, 0) {
                owners.push(OwnedEntry { path, user: found.uid(), group: found.gid() });
            }
        }
        Ok(Self(owners))
    }

    /// Sets these owners in a copy of the folder.
    pub(super) fn apply_to(&self, copy: &Path) -> io::Result<()> {
        for OwnedEntry { path, user, group } in &self.0 {
            let path = copy.join(path);
            let before = match fs::symlink_metadata(&path) {
                // An archive has no sockets.
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                before => before?,
            };

            lchown(&path, Some(*user), Some(*group))?;
            // A change of owner clears set-user-ID and set-group-ID.
            if !before.is_symlink() {
                fs::set_permissions(&path, before.permissions())?;
            }
        }
        Ok(())
    }
}
