//! Disks that lose their power, or are put back to an older state.

use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// An ext4 in a file. After a power cut it has only what was flushed. Needs root.
pub struct Disk(TempDir);

impl Disk {
    pub fn new() -> Self {
        let disk = Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        disk.run("mkdir mnt; mkfs.ext4 -q image 128M; mount -o loop image mnt");
        disk
    }

    pub fn data(&self) -> PathBuf {
        self.0.path().join("mnt/data")
    }

    /// `EXT4_IOC_SHUTDOWN`, without a last write of the journal.
    pub fn cut_power(&self) {
        self.run(r#"perl -e 'my $how = pack("L", 2); ioctl(STDIN, 0x8004587d, $how) or die $!' <mnt"#);
    }

    /// From a copy, because a stopped member may still have files open.
    pub fn mount_again(&self) {
        self.run("umount --lazy mnt; cp image copy; mv copy image; mount -o loop image mnt");
    }

    /// Every write waits until the result is dropped.
    pub fn freeze(&self) -> Frozen<'_> {
        self.run("/usr/sbin/fsfreeze --freeze mnt");
        Frozen(self)
    }

    fn run(&self, script: &str) {
        let ran = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
        assert!(ran.status.success() || std::thread::panicking(), "{script}: {ran:?}");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.run("umount --lazy mnt");
    }
}

pub struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.run("/usr/sbin/fsfreeze --unfreeze mnt");
    }
}

pub fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

pub fn put_back(backup: &Path, data: &Path) {
    std::fs::remove_dir_all(data).unwrap();
    copy(backup, data);
}
