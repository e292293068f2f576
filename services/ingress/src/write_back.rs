//! Writes a volume back, and makes sure that this has worked. On Linux 6.1 `syncfs` alone proves nothing: it succeeds
//! on an ext4 that has stopped writing.

use rustix::fs::{StatVfsMountFlags, fgetxattr, fremovexattr, fstatvfs, major, minor, syncfs};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// An extended attribute that no volume has.
const ABSENT_ATTRIBUTE: &str = "trusted.thermidor-absent";

/// Why the replicas of a volume may lack something that was written to it.
#[derive(Debug, thiserror::Error)]
pub enum WriteBackError {
    #[error("it is not mounted")]
    NotMounted,
    #[error("its file system has failed: {0}")]
    Failed(#[from] io::Error),
}

/// Blocks until the in-sync replicas have all that was written to the volume at this mountpoint before the call.
pub fn write_back(mountpoint: &Path) -> Result<(), WriteBackError> {
    // The folder is opened each time, because an open folder prevents unmounting.
    let root = match File::open(mountpoint) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(WriteBackError::NotMounted),
        root => root?,
    };
    let device = root.metadata()?.dev();
    if device == fs::metadata(mountpoint.parent().unwrap_or(mountpoint))?.dev() {
        return Err(WriteBackError::NotMounted);
    }

    syncfs(&root).map_err(io::Error::from)?;
    Ok(check_health(&root, device)?)
}

/// Fails if the file system has stopped writing. Kernels show that in different ways.
fn check_health(root: &File, device: u64) -> io::Result<()> {
    if fstatvfs(root)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(io::ErrorKind::ReadOnlyFilesystem.into());
    }

    let probed = match errors_count(device) {
        // A file system that was shut down has counted no error, but refuses to read.
        Some(0) => fgetxattr(root, ABSENT_ATTRIBUTE, &mut [0u8; 1]).map(drop),
        // The count includes the errors of earlier mounts. Only a transaction tells whether the journal still works.
        _ => fremovexattr(root, ABSENT_ATTRIBUTE),
    };
    match probed {
        Ok(()) | Err(Errno::NODATA) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// Returns how many errors ext4 has had on this device since its last check, or `None` if that is unknown.
fn errors_count(device: u64) -> Option<u64> {
    let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    let count = Path::new("/sys/fs/ext4").join(link.file_name()?).join("errors_count");
    fs::read_to_string(count).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use std::process::Command;
    use tempfile::TempDir;

    /// A small ext4 with the mount options of a volume.
    struct Ext4(TempDir);

    impl Ext4 {
        fn new() -> Self {
            let ext4 = Self(tempfile::tempdir().unwrap());
            ext4.run("mkdir mnt; truncate -s 16M image; mkfs.ext4 -q image");
            ext4
        }

        fn run(&self, script: &str) {
            let done = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
            assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        }

        fn mount(&self) {
            self.run("mount -o loop,errors=remount-ro image mnt");
        }

        fn mountpoint(&self) -> PathBuf {
            self.0.path().join("mnt")
        }

        /// Checks without `syncfs`, which notices errors by itself on later kernels.
        fn is_healthy(&self) -> bool {
            let root = File::open(self.mountpoint()).unwrap();
            check_health(&root, root.metadata().unwrap().dev()).is_ok()
        }
    }

    impl Drop for Ext4 {
        fn drop(&mut self) {
            let unmounted = rustix::mount::unmount(self.mountpoint(), rustix::mount::UnmountFlags::DETACH);
            assert!(unmounted.is_ok() || std::thread::panicking(), "{unmounted:?}");
        }
    }

    #[test]
    fn a_write_back_fails_without_a_mount_and_after_an_error_of_this_mount_only() {
        let ext4 = Ext4::new();
        assert!(matches!(write_back(&ext4.mountpoint()), Err(WriteBackError::NotMounted)));

        ext4.mount();
        ext4.run("echo confirmed-but-never-fsynced > mnt/upload");
        write_back(&ext4.mountpoint()).unwrap();
        ext4.run("grep -q confirmed-but-never-fsynced image");

        ext4.run("echo test > /sys/fs/ext4/$(basename $(findmnt -no SOURCE $PWD/mnt))/trigger_fs_error");
        assert!(matches!(write_back(&ext4.mountpoint()), Err(WriteBackError::Failed(_))));
        assert!(!ext4.is_healthy());

        ext4.run("umount mnt");
        ext4.mount();
        assert_eq!(errors_count(ext4.mountpoint().metadata().unwrap().dev()), Some(1));
        write_back(&ext4.mountpoint()).unwrap();
    }

    #[test]
    fn a_file_system_that_is_shut_down_or_read_only_is_not_healthy() {
        // The request is EXT4_IOC_SHUTDOWN, and 2 stands for "without a flush of the journal".
        let shut_down = r#"python3 -c 'import fcntl, os, struct
fcntl.ioctl(os.open("mnt", os.O_RDONLY), 0x8004587D, struct.pack("I", 2))'"#;
        for stop in [shut_down, "mount -o remount,ro mnt"] {
            let ext4 = Ext4::new();
            ext4.mount();
            assert!(ext4.is_healthy());
            ext4.run(stop);
            assert!(!ext4.is_healthy(), "{stop}");
        }
    }
}
