//! The mounted file system of a volume, for the daemon: its space, and writing back what programs did not fsync. The
//! volume process must not wait for that itself: if it were killed meanwhile, nothing would answer the writes.

use super::loop_device::VolumePaths;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_host::disk_space::DiskSpace;

/// A volume's mounted file system. It can't be unmounted while this is kept.
pub struct FileSystem {
    root: File,
}

impl FileSystem {
    /// `None`: the volume is not mounted here.
    pub fn open(paths: &VolumePaths) -> io::Result<Option<Self>> {
        match paths.mounted_root() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            root => Ok(root?.map(|root| Self { root })),
        }
    }

    pub fn space(&self) -> io::Result<DiskSpace> {
        DiskSpace::of_file(&self.root)
    }

    /// Whether files have new data that is only in memory. Data that overwrites older data does not count, because ext4
    /// counts only blocks that it has not allocated yet.
    pub fn has_unwritten_data(&self) -> io::Result<bool> {
        let device = self.root.metadata()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let link = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}"))?;
        let counters = Path::new("/sys/fs/ext4").join(link.file_name().unwrap_or_default());
        Ok(std::fs::read_to_string(counters.join("delayed_allocation_blocks"))?.trim() != "0")
    }

    /// Writes everything to the device, and returns once every in-sync replica has it on its disk.
    pub fn write_back(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.root)?)
    }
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
    }
}
