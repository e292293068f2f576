//! The compared file systems: a folder, ext4 on a loop device over a plain file, our volume, GlusterFS. Each is a
//! folder in which the workloads run, and each replica has a [`SlowDisk`] of its own.

use super::gluster::Gluster;
use super::home::VolumeHome;
use super::report::Storage;
use super::slow_disk::SlowDisk;
use super::tool::tool;
use anyhow::{Context, Result, ensure};
use rustix::fs::{Advice, fadvise};
use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The size of the volume and of the loop file, both sparse.
pub const SIZE_BYTES: u64 = 2 << 30;
const DISK_BYTES: u64 = 4 * SIZE_BYTES;

pub struct Sides {
    pub home: VolumeHome,
    gluster: Gluster,
    looped: LoopFileSystem,
    directory: PathBuf,
    volume: PathBuf,
    /// The version of the in-sync set once it had all three replicas.
    set_version: u64,
    /// The disks come last, so that they outlive their users.
    disks: BTreeMap<Storage, Vec<SlowDisk>>,
}

/// ext4 on a loop device over a plain file.
struct LoopFileSystem {
    file: PathBuf,
    point: PathBuf,
}

impl LoopFileSystem {
    /// Creates and mounts the file system, with the options of a volume's.
    fn make(dir: &Path) -> Result<Self> {
        let file = dir.join("file");
        let point = dir.join("mnt");
        std::fs::create_dir_all(&point)?;
        File::create(&file)?.set_len(SIZE_BYTES)?;

        let path = file.to_string_lossy();
        let at = point.to_string_lossy();
        let lazy = "lazy_itable_init=1,lazy_journal_init=1";
        tool("mkfs.ext4", &["-q", "-F", "-m", "0", "-i", "16384", "-E", lazy, "-J", "size=32", &path])?;

        let device = Command::new("losetup").args(["--find", "--show", "--direct-io=on", &path]).output()?;
        let device = String::from_utf8(device.stdout).context("the loop device's name")?;
        ensure!(!device.trim().is_empty(), "no loop device for {path}");
        let mounted = tool("mount", &["-o", "noinit_itable", device.trim(), &at]);
        // If the device is mounted, the kernel detaches it after the unmount.
        tool("losetup", &["--detach", device.trim()])?;
        mounted?;
        Ok(Self { file, point })
    }
}

impl Drop for LoopFileSystem {
    fn drop(&mut self) {
        if let Err(e) = tool("umount", &[&self.point.to_string_lossy()]) {
            eprintln!("left to the lab's end: {e:#}");
        }
    }
}

impl Sides {
    /// Creates all four sides in `root`.
    pub fn make(root: &Path, address: Ipv4Addr) -> Result<Self> {
        let folder_disk = SlowDisk::make(&root.join("folder"), DISK_BYTES)?;
        let loop_disk = SlowDisk::make(&root.join("loop"), DISK_BYTES)?;
        let gluster_disks = SlowDisk::make_three(&root.join("gluster"), DISK_BYTES)?;
        let volume_disks = SlowDisk::make_three(&root.join("volume"), DISK_BYTES)?;

        let directory = folder_disk.mount();
        let looped = LoopFileSystem::make(&loop_disk.mount())?;
        let bricks = gluster_disks.each_ref().map(SlowDisk::mount);
        let gluster = Gluster::start(&root.join("gluster"), bricks, address)?;
        let home = VolumeHome::start(root, volume_disks.each_ref().map(SlowDisk::mount), SIZE_BYTES)?;
        let volume = home.promote(1, None)?;
        home.until_in_sync()?;
        home.age(&volume)?;

        let disks = BTreeMap::from([
            (Storage::Directory, vec![folder_disk]),
            (Storage::Loop, vec![loop_disk]),
            (Storage::Gluster, gluster_disks.into()),
            (Storage::Volume, volume_disks.into()),
        ]);
        let set_version = home.record()?.set_version;
        Ok(Self { home, gluster, looped, directory, volume, set_version, disks })
    }

    /// Fails if the volume has been without one of its replicas, which would have spared it work.
    pub fn check_replicas(&mut self) -> Result<()> {
        self.home.check_running()?;
        ensure!(
            self.home.record()?.set_version == self.set_version,
            "a replica left the in-sync set during the measurement"
        );
        Ok(())
    }

    /// The disks of a side's replicas.
    pub fn disks(&self, side: Storage) -> &[SlowDisk] {
        &self.disks[&side]
    }

    /// The folder for a side's workloads.
    pub fn dir(&self, side: Storage) -> PathBuf {
        match side {
            Storage::Directory => self.directory.clone(),
            Storage::Loop => self.looped.point.clone(),
            Storage::Volume => self.volume.clone(),
            Storage::Gluster => self.gluster.mount(),
        }
    }

    /// Removes a side's file from the page cache, together with the image or file below it.
    pub fn drop_from_cache(&self, side: Storage, file: &str) -> Result<()> {
        let mut files = vec![self.dir(side).join(file)];
        match side {
            Storage::Directory => {}
            Storage::Loop => files.push(self.looped.file.clone()),
            Storage::Volume => files.extend(self.home.images()),
            Storage::Gluster => files.extend(self.gluster.bricks().iter().map(|brick| brick.join(file))),
        }

        for path in files {
            let open = File::open(&path).with_context(|| format!("open {}", path.display()))?;
            // Unwritten pages would stay in the cache, so write them first.
            open.sync_data()?;
            fadvise(&open, 0, None, Advice::DontNeed).context("fadvise")?;
        }
        Ok(())
    }
}
