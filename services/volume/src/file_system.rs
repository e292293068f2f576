//! The mounted file system of a volume, for the daemon: its space, and writing back what programs did not fsync. The
//! volume process must not wait for that itself: if it were killed meanwhile, nothing would answer the writes.

use super::loop_device::VolumePaths;
use rustix::fs::{StatVfsMountFlags, fstatvfs};
use rustix::mount::{FsPickFlags, fsconfig_reconfigure, fsconfig_set_flag, fspick};
use std::fs::File;
use std::io;
use std::path::Path;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::mountinfo;

/// A volume's mounted file system. It can't be unmounted while this is kept.
pub struct FileSystem {
    root: File,
}

impl FileSystem {
    /// Opens the volume's file system. Returns `None` if the volume is not mounted here.
    pub fn open(paths: &VolumePaths) -> io::Result<Option<Self>> {
        match paths.mounted_root() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            root => Ok(root?.map(|root| Self { root })),
        }
    }

    pub fn space(&self) -> io::Result<DiskSpace> {
        DiskSpace::of_file(&self.root)
    }

    /// Blocks while the file system is frozen, as a write would. It removes an attribute of a namespace that does not
    /// exist, which the kernel refuses after that wait, and before ext4 would begin a transaction.
    pub fn wait_until_writable(&self) -> io::Result<()> {
        match rustix::fs::fremovexattr(&self.root, "thermidor.absent") {
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            other => Ok(other?),
        }
    }

    /// Writes everything to the device, and returns once every in-sync replica has it on its disk. If nothing has
    /// changed, the device gets only a flush, which the primary answers without its disk or the network.
    pub fn write_back(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.root)?)
    }
}

/// Sets or clears the mount option `sync` of the volume at this mountpoint. With it, a write or a change of a folder
/// returns only once every in-sync replica has it. Each new mount begins without it.
pub fn set_sync_writes(mountpoint: &Path, wanted: bool) -> io::Result<()> {
    let paths = VolumePaths { dir: mountpoint.parent().unwrap_or(mountpoint).into() };
    // A volume that is a folder has no export, and lies on a file system of the machine, which is left alone.
    let is_exported = mountinfo::mount_at(&paths.fuse())?.is_some();
    let mounted = if is_exported { FileSystem::open(&paths)? } else { None };
    let Some(FileSystem { root }) = mounted else {
        return if wanted { Err(io::Error::other("it has no file system of its own")) } else { Ok(()) };
    };

    let flags = fstatvfs(&root)?.f_flag;
    if flags.contains(StatVfsMountFlags::SYNCHRONOUS) == wanted {
        return Ok(());
    }
    // ext4 has stopped writing after an error, and would take the change for a request to write again.
    if flags.contains(StatVfsMountFlags::RDONLY) {
        return Err(io::ErrorKind::ReadOnlyFilesystem.into());
    }

    let options = fspick(&root, "", FsPickFlags::FSPICK_EMPTY_PATH | FsPickFlags::FSPICK_CLOEXEC)?;
    fsconfig_set_flag(&options, if wanted { "sync" } else { "async" })?;
    Ok(fsconfig_reconfigure(&options)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_below_a_mountpoint_is_not_taken_for_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let paths = VolumePaths { dir: dir.path().into() };
        assert!(FileSystem::open(&paths).unwrap().is_none());
        std::fs::create_dir(paths.mount()).unwrap();
        assert!(FileSystem::open(&paths).unwrap().is_none());
        assert!(set_sync_writes(&paths.mount(), true).is_err());
        set_sync_writes(&paths.mount(), false).unwrap();
    }
}
