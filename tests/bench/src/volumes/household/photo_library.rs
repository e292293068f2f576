//! The same photos on a volume and in a plain folder. The volume is equally large at both sizes of the data.

use super::writes::PHOTO_MIB;
use super::{MIB, RowSize};
use crate::volumes::home::{STANDBY, VolumeHome};
use crate::volumes::slow_disk::{SlowDisk, write_back};
use crate::volumes::tool::tool;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

/// The folder with the photos, on each side.
pub const PHOTOS: &str = "photos";
pub const PHOTO_BYTES: u64 = PHOTO_MIB * MIB;
/// In a smaller volume, ext4 has blocks of 1 KiB.
const VOLUME_MIN_MIB: u64 = 1024;

pub struct PhotoLibrary {
    pub home: VolumeHome,
    /// The volume's mount point on the first radiator.
    pub mount: PathBuf,
    pub root: PathBuf,
    pub size: RowSize,
    pub photos: u64,
    /// The disks come after the home, so that they outlive it.
    pub replica_disks: [SlowDisk; 3],
    pub folder_disk: SlowDisk,
}

impl PhotoLibrary {
    /// Creates both sides in that folder, still without photos.
    pub fn make(root: &Path, large_mib: u64, size: RowSize) -> Result<Self> {
        let volume_bytes = (2 * large_mib).max(VOLUME_MIN_MIB) * MIB;
        let folder_disk = SlowDisk::make(&root.join("folder"), volume_bytes)?;
        let replica_disks = SlowDisk::make_three(root, 2 * volume_bytes)?;

        let home = VolumeHome::start(root, replica_disks.each_ref().map(SlowDisk::mount), volume_bytes)?;
        let mount = home.promote(1, None)?;
        home.until_in_sync()?;
        home.age(&mount)?;

        let photos = size.of(large_mib) / PHOTO_MIB;
        Ok(Self { home, mount, root: root.to_owned(), size, photos, replica_disks, folder_disk })
    }

    pub fn bytes(&self) -> u64 {
        self.photos * PHOTO_BYTES
    }

    pub fn standby_disk(&self) -> &SlowDisk {
        &self.replica_disks[STANDBY as usize - 1]
    }

    /// The mount points of the volume and of the plain folder's disk.
    pub fn mounts(&self) -> [PathBuf; 2] {
        [self.mount.clone(), self.folder_disk.mount()]
    }

    /// Writes the photos durably to both sides.
    pub fn import(&self) -> Result<()> {
        let folders = self.mounts().map(|mount| mount.join(PHOTOS));
        folders.iter().try_for_each(fs::create_dir)?;

        let mut stream = blake3::Hasher::new().finalize_xof();
        let mut photo = vec![0; PHOTO_BYTES as usize];
        for number in 0..self.photos {
            stream.fill(&mut photo);
            for folder in &folders {
                fs::write(folder.join(number.to_string()), &photo).context("write a photo")?;
            }
        }
        self.write_back()
    }

    pub fn write_back(&self) -> Result<()> {
        self.mounts().iter().try_for_each(|mount| write_back(mount))
    }

    /// Fails unless the file system at that mount point has the same photos as the plain folder.
    pub fn check_photos(&self, mount: &Path) -> Result<()> {
        let expected = self.folder_disk.mount().join(PHOTOS);
        tool("diff", &["-rq", &expected.to_string_lossy(), &mount.join(PHOTOS).to_string_lossy()]).map(drop)
    }

    /// Moves the volume to the replica that has caught up, and checks the photos there.
    pub fn check_standby(mut self) -> Result<()> {
        self.home.check_running()?;
        self.home.until_in_sync()?;
        self.home.detach()?;
        self.check_photos(&self.home.promote(STANDBY, None)?)
    }
}
