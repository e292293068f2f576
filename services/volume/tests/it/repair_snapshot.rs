//! The snapshot before a repair, on a disk that loses its page cache again and again. Needs root.

use crate::home::volume;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::mountinfo;
use thermidor_model::{ReplicaId, SnapshotName};
use thermidor_replication::{Op, OpKind};
use thermidor_volume::image::Image;
use thermidor_volume::snapshot::SnapshotMethod;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 8 * MIB;
const EXT4: &str = "mkfs.ext4 -q -b 4096 disk 48M > /dev/null";
const XFS: &str = "truncate -s 300M disk && mkfs.xfs -q -m reflink=1 disk";

/// Makes a snapshot look as if it was taken before the last boot.
pub fn pretend_reboot(snapshot_dir: &Path) {
    let path = snapshot_dir.join("about");
    let mut about: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    about["boot"] = "an earlier one".into();
    thermidor_host::durable_file::write_atomic(&path, about.to_string().as_bytes()).unwrap();
}

/// Fills the disk of a folder, except for so many bytes.
pub fn fill_disk(dir: &Path, left_bytes: u64) -> PathBuf {
    let path = dir.join("filler");
    let file = File::create(&path).unwrap();
    let length = DiskSpace::of_file(&file).unwrap().free - left_bytes;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).unwrap();
    path
}

/// A file system in a file. What a program has not flushed stays in its page cache for the length of a test.
struct Disk(tempfile::TempDir);

impl Disk {
    /// `script` makes the file `disk`.
    fn made_by(script: &str) -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        let options = r#"$([ "$(blkid -p -o value -s TYPE disk)" = xfs ] && echo nouuid || echo commit=600)"#;
        let script = format!("{script} && mkdir mnt && mount -o loop,{options} disk mnt");
        assert!(Command::new("sh").args(["-c", &script]).current_dir(&disk.0).status().unwrap().success());
        disk
    }

    fn dir(&self) -> PathBuf {
        self.0.path().join("mnt")
    }

    fn snapshot_dir(&self) -> PathBuf {
        self.dir().join("snapshots").join(name().as_str())
    }

    /// The disk as a power cut would leave it now, and its image after the next boot.
    fn after_power_cut(&self) -> (Self, Image) {
        let disk = Self::made_by(&format!("cp --sparse=always {}/disk disk", self.0.path().display()));
        if disk.snapshot_dir().join("about").exists() {
            pretend_reboot(&disk.snapshot_dir());
        }
        let image = Image::open(&disk.dir().join("image"), &volume(), ReplicaId(1)).unwrap();
        image.snapshots().load(&image.origin(&disk.dir())).unwrap();
        (disk, image)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(e) = mountinfo::unmount_all(&self.dir(), true) {
            eprintln!("{} stays mounted: {e}", self.dir().display());
        }
    }
}

fn name() -> SnapshotName {
    SnapshotName::new("before-repair-1").unwrap()
}

fn write(image: &Image, offset: u64, len: u64, byte: u8) {
    image.store(&Op { kind: OpKind::Write, offset, len }, &vec![byte; len as usize]).unwrap();
}

/// An image whose first half has data that nobody has flushed, its snapshot, and the bytes of both.
fn with_snapshot(file_system: &str) -> (Disk, Image, Vec<u8>) {
    let disk = Disk::made_by(file_system);
    let image = Image::create(&disk.dir().join("image"), &volume(), ReplicaId(1), SIZE).unwrap();
    write(&image, 0, SIZE / 2, 1);
    image.snapshots().take_before_repair(&image.origin(&disk.dir()), &[0..1, MIB..MIB + 1]).unwrap();
    let mut bytes = vec![0; SIZE as usize];
    image.read(&mut bytes, 0).unwrap();
    (disk, image, bytes)
}

fn snapshot_bytes(image: &Image) -> Vec<u8> {
    let mut bytes = vec![0; SIZE as usize];
    image.snapshots().get(&name()).unwrap().read(&mut bytes, 0).unwrap();
    bytes
}

#[test]
fn a_repairs_snapshot_stays_whole_through_writes_and_power_cuts() {
    let (mut disk, mut image, original) = with_snapshot(EXT4);
    let mut random = StdRng::seed_from_u64(88);

    // The first cut comes before any change.
    for changes in 0..8 {
        for _ in 0..changes {
            let len = random.random_range(1..300_000);
            let offset = random.random_range(0..SIZE - len);
            if random.random_ratio(1, 4) {
                image.store(&Op { kind: OpKind::Discard, offset, len }, &[]).unwrap();
            } else {
                write(&image, offset, len, random.random());
            }
            image.sync().unwrap();
        }

        (disk, image) = disk.after_power_cut();
        assert!(snapshot_bytes(&image) == original, "after the cut that followed {changes} changes");
    }
}

#[test]
fn a_repairs_snapshot_that_shares_blocks_outlives_a_power_cut_too() {
    let (disk, image, original) = with_snapshot(XFS);
    write(&image, 0, SIZE, 2);
    image.sync().unwrap();

    let (_disk, image) = disk.after_power_cut();
    assert_eq!(image.snapshots().all()[0].view().method, SnapshotMethod::Reflink);
    assert!(snapshot_bytes(&image) == original);
}

#[test]
fn a_repairs_snapshot_that_has_ended_does_not_return_with_a_power_cut() {
    for is_removed in [true, false] {
        let (disk, image, _) = with_snapshot(EXT4);

        if is_removed {
            image.snapshots().discard(&image.snapshots().get(&name()).unwrap()).unwrap();
        } else {
            fill_disk(&disk.dir(), 2 * MIB);
        }

        write(&image, 2 * MIB, 4096, 2);
        image.sync().unwrap();
        assert!(image.snapshots().get(&name()).is_err());
        assert!(disk.after_power_cut().1.snapshots().get(&name()).is_err(), "removed: {is_removed}");
    }
}

#[test]
fn new_data_costs_a_repairs_snapshot_no_write() {
    let (disk, image, original) = with_snapshot(EXT4);
    let files = || ["map", "bytes"].map(|file| std::fs::read(disk.snapshot_dir().join(file)).unwrap());
    let before = files();

    write(&image, SIZE / 2, SIZE / 2, 2);
    assert!(files() == before && snapshot_bytes(&image) == original);
}

#[test]
fn other_snapshots_give_their_room_to_that_of_a_repair() {
    let (disk, image, bytes) = with_snapshot(EXT4);
    let other = image.snapshots().begin(&"other".parse().unwrap(), &image.origin(&disk.dir())).unwrap();
    image.snapshots().commit(&other).unwrap();
    // One of them can keep the 4 MiB of old data, beside the reserve of 4 MiB.
    fill_disk(&disk.dir(), 9 * MIB);

    for offset in (0..SIZE / 2).step_by(64 << 10) {
        write(&image, offset, 64 << 10, 2);
    }

    assert_eq!(other.lost(), Some("the disk became nearly full"));
    assert!(snapshot_bytes(&image) == bytes);
}

#[test]
fn a_repairs_snapshot_that_cannot_be_opened_stays_listed_as_given_up() {
    let (disk, image, _) = with_snapshot(EXT4);
    drop(image);
    let map = disk.snapshot_dir().join("map");
    std::fs::rename(&map, map.with_extension("aside")).unwrap();
    std::fs::create_dir(&map).unwrap();

    for _start in 0..2 {
        let image = Image::open(&disk.dir().join("image"), &volume(), ReplicaId(1)).unwrap();
        image.snapshots().load(&image.origin(&disk.dir())).unwrap();
        let snapshot = image.snapshots().find(&name()).unwrap();
        assert!(snapshot.lost().unwrap().contains("could not be opened"));
        // It has missed writes by then, so it must not return with its file.
        if map.is_dir() {
            std::fs::remove_dir(&map).unwrap();
            std::fs::rename(map.with_extension("aside"), &map).unwrap();
        }
    }
}
