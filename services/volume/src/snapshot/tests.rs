//! Compares a snapshot with a copy of the device. Whatever is written, discarded, killed or read meanwhile, both are
//! equal byte for byte, or the snapshot reports that it was given up.

use super::*;
use crate::image::Image;
use std::sync::atomic::AtomicBool;
use thermidor_model::VolumeName;
use thermidor_replication::{EXTENT_BYTES, OpKind};

const SIZE: u64 = 6 * EXTENT_BYTES + 4096;

fn name(text: &str) -> SnapshotName {
    SnapshotName::new(text).unwrap()
}

fn volume() -> VolumeName {
    VolumeName::new("mail").unwrap()
}

/// In memory, where no snapshot is a reflink.
fn create_image() -> (tempfile::TempDir, Image) {
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let image = Image::create(&dir.path().join("image"), &volume(), ReplicaId(1), SIZE).unwrap();
    (dir, image)
}

fn open_image(dir: &Path) -> Image {
    let image = Image::open(&dir.join("image"), &volume(), ReplicaId(1)).unwrap();
    image.snapshots().load(&image.origin(dir)).unwrap();
    image
}

fn take_snapshot(dir: &Path, image: &Image, text: &str) -> Arc<Snapshot> {
    let snapshot = image.snapshots().begin(&name(text), &image.origin(dir)).unwrap();
    image.snapshots().commit(&snapshot).unwrap();
    snapshot
}

fn bytes_of(snapshot: &Snapshot) -> Vec<u8> {
    let mut bytes = vec![0; SIZE as usize];
    snapshot.read(&mut bytes, 0).unwrap();
    bytes
}

fn device(image: &Image) -> Vec<u8> {
    let mut bytes = vec![0; SIZE as usize];
    image.read(&mut bytes, 0).unwrap();
    bytes
}

/// A random generator with a fixed sequence per seed.
struct Dice(u64);

impl Dice {
    fn throw(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % below
    }

    /// A random change of the device.
    fn change(&mut self, image: &Image) {
        let offset = self.throw(SIZE);
        let most = [512, 4096, 200_000, 2 << 20][self.throw(4) as usize];
        let len = (1 + self.throw(most)).min(SIZE - offset);
        let op = |kind| Op { kind, offset, len };
        match self.throw(5) {
            0 => image.store(&op(OpKind::Discard), &[]),
            1 => image.store(&op(OpKind::Zero), &[]),
            _ => image.store(&op(OpKind::Write), &vec![self.throw(256) as u8; len as usize]),
        }
        .unwrap();
    }
}

#[test]
fn a_snapshot_keeps_the_device_as_it_was() {
    for seed in 0..20 {
        let (dir, image) = create_image();
        let mut dice = Dice(seed);
        let mut snapshots = vec![];
        for round in 0..SNAPSHOTS_MAX {
            (0..10).for_each(|_| dice.change(&image));
            snapshots.push((take_snapshot(dir.path(), &image, &format!("s{round}")), device(&image)));
        }

        (0..30).for_each(|_| dice.change(&image));
        for (snapshot, expected) in &snapshots {
            assert!(bytes_of(snapshot) == *expected, "seed {seed}: {} differs", snapshot.name());
        }

        // A new process finds this state after a kill: nothing was made durable on purpose.
        drop(image);
        let image = open_image(dir.path());
        (0..10).for_each(|_| dice.change(&image));
        for (snapshot, expected) in &snapshots {
            let snapshot = image.snapshots().get(snapshot.name()).unwrap();
            assert!(bytes_of(&snapshot) == *expected, "seed {seed}: {} differs later", snapshot.name());
        }
    }
}

#[test]
fn a_reader_during_writes_sees_one_consistent_state() {
    let (dir, image) = create_image();
    let mut dice = Dice(7);
    (0..20).for_each(|_| dice.change(&image));
    let snapshot = take_snapshot(dir.path(), &image, "s");
    let expected = device(&image);

    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut rounds = 0;
            while !ended.load(Ordering::Relaxed) || rounds == 0 {
                assert!(bytes_of(&snapshot) == expected, "round {rounds}");
                rounds += 1;
            }
        });
        (0..400).for_each(|_| dice.change(&image));
        ended.store(true, Ordering::Relaxed);
        reader.join().unwrap();
    });
    assert!(bytes_of(&snapshot) == expected);
}

/// After a kill between any two steps the snapshot is still exact: the old data is copied first, then the bitmap
/// changes, then the image.
#[test]
fn a_snapshot_is_exact_after_every_step_of_a_copy() {
    let (dir, image) = create_image();
    let mut dice = Dice(3);
    (0..20).for_each(|_| dice.change(&image));
    let snapshot = take_snapshot(dir.path(), &image, "s");
    let expected = device(&image);
    let Bytes::Kept { kept, image: file } = &snapshot.bytes else { panic!("it is a reflink") };

    // The data is copied, but the bitmap has not changed yet.
    let mut chunk = vec![0; CHUNK_BYTES as usize];
    image.read(&mut chunk, CHUNK_BYTES).unwrap();
    kept.file().write_all_at(&chunk, CHUNK_BYTES).unwrap();
    assert!(bytes_of(open_image(dir.path()).snapshots().get(&name("s")).unwrap().as_ref()) == expected);

    // The bitmap has changed, but the image has not.
    kept.keep(file, 0, 3 * CHUNK_BYTES).unwrap();
    let again = open_image(dir.path());
    assert!(bytes_of(&again.snapshots().get(&name("s")).unwrap()) == expected);

    // The image has changed too.
    let op = Op { kind: OpKind::Write, offset: 0, len: 3 * CHUNK_BYTES };
    again.store(&op, &vec![0xee; op.len as usize]).unwrap();
    assert!(bytes_of(&again.snapshots().get(&name("s")).unwrap()) == expected);
    assert!(bytes_of(&snapshot) == expected);
}

#[test]
fn a_copy_on_write_snapshot_ends_with_a_reboot_or_its_image() {
    let (dir, image) = create_image();
    let snapshot = take_snapshot(dir.path(), &image, "s");
    assert_ne!(snapshot.about.method, SnapshotMethod::Reflink);
    drop(image);

    SnapshotMetadata { boot: "another".into(), ..snapshot.about.clone() }.write(&snapshot.dir).unwrap();
    let image = open_image(dir.path());
    let lost = image.snapshots().get(&name("s")).unwrap_err().to_string();
    assert!(lost.contains("given up: the machine was restarted"), "{lost}");

    let again = take_snapshot(dir.path(), &image, "s");
    assert!(again.lost().is_none(), "the name is free again");
    drop(image);

    invalidate_all(dir.path(), "the image is gone").unwrap();
    let image = open_image(dir.path());
    assert!(image.snapshots().get(&name("s")).unwrap_err().to_string().contains("the image is gone"));
    image.snapshots().discard(&image.snapshots().find(&name("s")).unwrap()).unwrap();
    assert!(image.snapshots().all().is_empty() && !folder(dir.path()).join("s").exists());
}

#[test]
fn an_expired_snapshot_is_dropped_and_cannot_be_read() {
    let (dir, image) = create_image();
    let snapshot = take_snapshot(dir.path(), &image, "s");
    let taken_ms = snapshot.about.taken_ms;
    snapshot.drop_if_old_or_large(taken_ms + AGE_MAX.as_millis() as u64);
    assert_eq!(snapshot.lost(), None);

    snapshot.drop_if_old_or_large(taken_ms + AGE_MAX.as_millis() as u64 + 1);
    assert_eq!(snapshot.lost(), Some("it was older than 24 hours"));
    assert!(snapshot.read(&mut [0; 512], 0).is_err());
    snapshot.drop_if_old_or_large(taken_ms);
    assert!(snapshot.is_space_freed.load(Ordering::Relaxed));

    drop(image);
    let later = open_image(dir.path());
    assert_eq!(later.snapshots().all()[0].lost(), Some("it was older than 24 hours"));
    assert!(later.store(&Op { kind: OpKind::Write, offset: 0, len: 2 }, b"ab").is_ok());
}

#[test]
fn a_snapshot_taken_by_a_clock_that_was_years_ahead_expires_too() {
    let (dir, image) = create_image();
    let snapshot = take_snapshot(dir.path(), &image, "s");
    snapshot.drop_if_old_or_large(snapshot.about.taken_ms - 3_600_000);
    assert_eq!(snapshot.lost(), None);
    snapshot.drop_if_old_or_large(snapshot.about.taken_ms - 1000 * AGE_MAX.as_millis() as u64);
    assert!(snapshot.lost().is_some());
}

#[test]
fn an_unfinished_snapshot_is_deleted() {
    let (dir, image) = create_image();
    let begun = image.snapshots().begin(&name("s"), &image.origin(dir.path())).unwrap();
    assert!(image.snapshots().all().is_empty());
    assert!(begun.dir().exists());
    drop(image);
    let image = open_image(dir.path());
    assert!(image.snapshots().all().is_empty() && !begun.dir().exists());
}

#[test]
fn names_and_numbers_of_snapshots_are_limited() {
    let (dir, image) = create_image();
    for text in ["a", "b", "c", "d"] {
        take_snapshot(dir.path(), &image, text);
    }
    let begin = |text| image.snapshots().begin(&name(text), &image.origin(dir.path())).unwrap_err();
    assert!(matches!(begin("a"), SnapshotError::Taken(_)));
    assert!(matches!(begin("e"), SnapshotError::TooMany));

    for own in [SnapshotPurpose::backup_name(1), SnapshotPurpose::export_name(1), "update-1-1".into()] {
        let taken = image.snapshots().begin(&name(&own), &image.origin(dir.path())).unwrap();
        image.snapshots().discard(&taken).unwrap();
    }

    remove_for_replica(dir.path(), ReplicaId(2)).unwrap();
    assert!(folder(dir.path()).join("a").exists(), "of another replica");
    remove_for_replica(dir.path(), ReplicaId(1)).unwrap();
    assert!(!folder(dir.path()).join("a").exists());
}

#[test]
fn invalid_snapshot_folders_do_not_block_the_volume() {
    let (dir, image) = create_image();
    take_snapshot(dir.path(), &image, "good");
    drop(image);

    let folder = folder(dir.path());
    std::fs::write(folder.join("stray"), "a file").unwrap();
    for (name, text) in [("garbage", "{"), ("newer", "{\"version\":99}")] {
        std::fs::create_dir(folder.join(name)).unwrap();
        std::fs::write(folder.join(name).join("about"), text).unwrap();
    }
    // A copy of a complete snapshot under another name would get no further data.
    std::fs::create_dir(folder.join("copy")).unwrap();
    for file in ["about", "bytes"] {
        std::fs::copy(folder.join("good").join(file), folder.join("copy").join(file)).unwrap();
    }

    let image = open_image(dir.path());
    let known: Vec<String> = image.snapshots().all().iter().map(|s| s.name().to_string()).collect();
    assert_eq!(known, ["good"]);
    assert!(!folder.join("garbage").exists() && !folder.join("copy").exists());

    drop(image);
    invalidate_all(dir.path(), "gone").unwrap();
    assert!(open_image(dir.path()).snapshots().get(&name("good")).is_err());
}
