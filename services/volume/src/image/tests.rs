//! Images on a real disk: identity, marks, sizes, damage.

use super::super::resize::ImageResizeError;
use super::*;

const SIZE: u64 = 8 * EXTENT_BYTES;

fn name() -> VolumeName {
    VolumeName::new("mail").unwrap()
}

fn create_image(dir: &tempfile::TempDir) -> (PathBuf, Image) {
    let path = dir.path().join("image");
    let image = Image::create(&path, &name(), ReplicaId(1), SIZE).unwrap();
    (path, image)
}

fn write(offset: u64, len: u64) -> Op {
    Op { kind: OpKind::Write, offset, len }
}

#[test]
fn written_data_is_there_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    image.mark(&[0, 1], &[]).unwrap();
    image.set_dirty(&[1, 5, 7], &[]).unwrap();
    image.set_dirty(&[], &[5]).unwrap();
    image.store(&write(EXTENT_BYTES - 2, 4), b"data").unwrap();
    image.update(|h| h.image.promised = 5).unwrap();
    image.update_without_sync(|h| h.image.durable_seq = 9).unwrap();
    image.sync().unwrap();

    let image = Image::open(&path, &name(), ReplicaId(1)).unwrap();
    let mut bytes = [0; 4];
    image.read(&mut bytes, EXTENT_BYTES - 2).unwrap();
    assert_eq!(&bytes, b"data");
    let state = image.state();
    assert_eq!((state.header.promised, state.header.durable_seq), (5, 9));
    assert_eq!(state.marked, BTreeSet::from([0, 1]));
    assert_eq!(state.noted, BTreeSet::from([1, 7]));

    image.mark(&[], &[0]).unwrap();
    assert_eq!(Image::open(&path, &name(), ReplicaId(1)).unwrap().marked(), BTreeSet::from([1]));
    assert!(image.store(&write(0, 5), b"data").is_err(), "payload and length differ");
}

#[test]
fn growing_an_image_keeps_its_data_even_if_interrupted() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    image.mark(&[7], &[]).unwrap();
    image.store(&write(SIZE - 2, 2), b"ab").unwrap();

    // A power cut between growing the file and writing the header leaves this state.
    image.file.set_len(DATA_OFFSET + 2 * SIZE).unwrap();
    drop(image);
    let image = Image::open(&path, &name(), ReplicaId(1)).unwrap();
    assert_eq!(image.size_bytes(), SIZE);
    assert!(image.store(&write(SIZE, 1), b"a").is_err(), "not yet");

    image.grow(2 * SIZE).unwrap();
    image.grow(SIZE).unwrap();
    image.mark(&[12], &[]).unwrap();
    image.store(&write(2 * SIZE - 1, 1), b"c").unwrap();
    drop(image);

    let image = Image::open(&path, &name(), ReplicaId(1)).unwrap();
    assert_eq!((image.size_bytes(), image.marked()), (2 * SIZE, BTreeSet::from([7, 12])));
    let mut bytes = [1; 4];
    image.read(&mut bytes, SIZE - 2).unwrap();
    assert_eq!(&bytes, b"ab\0\0");
    assert_eq!(image.data_in(SIZE + EXTENT_BYTES, EXTENT_BYTES).unwrap(), None);
    assert!(matches!(image.grow(SIZE_MAX_BYTES + 1), Err(ImageResizeError::TooLarge(_))));
}

#[test]
fn data_beyond_the_end_of_a_shortened_device_does_not_return() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    let resize = |image: &Image, extents: u64| {
        let size_bytes = extents * EXTENT_BYTES;
        image.save(&ImageHeader { size_bytes, ..image.header().image }, "").unwrap();
    };

    image.mark(&[4, 7], &[]).unwrap();
    image.set_dirty(&[4, 7], &[]).unwrap();
    image.store(&write(7 * EXTENT_BYTES, 2), b"ab").unwrap();
    image.store_checksum(6, &image.scrub_extent(6).hash.unwrap()).unwrap();
    image.store_checksum(3, &image.scrub_extent(3).hash.unwrap()).unwrap();

    resize(&image, 5);
    assert!(image.store(&write(7 * EXTENT_BYTES, 2), b"ab").is_err(), "outside");
    assert_eq!((image.marked(), image.dirty_extents()), (BTreeSet::from([4]), BTreeSet::from([4])));
    assert!(
        image.extent(7).unwrap().is_empty() && image.hash_for_resync(7).is_ok(),
        "a request that came too late"
    );
    image.sync().unwrap();
    drop(image);

    let image = Image::open(&path, &name(), ReplicaId(1)).unwrap();
    assert_eq!(image.size_bytes(), 5 * EXTENT_BYTES);
    resize(&image, 8);
    assert_eq!((image.marked(), image.dirty_extents()), (BTreeSet::from([4]), BTreeSet::from([4])));
    assert_eq!(image.extent(7).unwrap(), vec![0; EXTENT_BYTES as usize]);
    assert_eq!(
        (image.scrub_extent(6).checksum, image.scrub_extent(3).checksum),
        (ChecksumState::Absent, ChecksumState::Whole)
    );

    image.file.set_len(DATA_OFFSET + EXTENT_BYTES).unwrap();
    let truncated = image.grow(9 * EXTENT_BYTES).unwrap_err();
    assert!(
        matches!(&truncated, ImageResizeError::Io(e) if e.to_string().contains("truncated")),
        "{truncated}"
    );
}

#[test]
fn a_run_of_holes_ends_at_data_and_at_lost_data() {
    let dir = tempfile::tempdir().unwrap();
    let image = Image::create(&dir.path().join("image"), &name(), ReplicaId(1), 50 * EXTENT_BYTES).unwrap();
    image.store_checksum(5, &image.scrub_extent(5).hash.unwrap()).unwrap();
    image.store(&write(10 * EXTENT_BYTES + 5000, 2), b"ab").unwrap();
    image.store_checksum(30, &[1; 32]).unwrap();
    assert_eq!([0, 9, 10, 11, 30, 49].map(|extent| image.holes_after(extent)), [9, 0, 0, 18, 19, 0]);
}

#[test]
fn a_pass_skips_the_holes_that_a_cut_comparison_has_left_as_copies() {
    for extents in [50, 500] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        let image = Image::create(&path, &name(), ReplicaId(1), extents * EXTENT_BYTES).unwrap();
        image.store(&write(0, 2), b"ab").unwrap();
        for extent in 0..extents {
            image.set_copy(extent, true).unwrap();
        }

        let next = |extent: &u64| Some(extent + 1 + image.holes_after(*extent));
        let pass = std::iter::successors(Some(0), next).take_while(|extent| *extent < extents);
        assert_eq!(pass.collect::<Vec<_>>(), [0, 1]);
    }
}

#[test]
fn holes_are_hashed_as_zeros_without_reading() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("image");
    let image = Image::create(&path, &name(), ReplicaId(1), SIZE_MAX_BYTES).unwrap();
    let last = SIZE_MAX_BYTES / EXTENT_BYTES - 1;
    let bytes_read = || -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };

    let before = bytes_read();
    let zeros = *blake3::hash(&vec![0; EXTENT_BYTES as usize]).as_bytes();
    // This samples about ten thousand extents.
    for extent in (0..last).step_by(375).chain([last]) {
        assert!(image.hash_for_resync(extent).unwrap().is_empty());
        assert_eq!(image.scrub_extent(extent).hash, Some(zeros));
    }
    assert!(bytes_read() - before < 10 * EXTENT_BYTES, "holes were read");

    image.store(&write(last * EXTENT_BYTES, 2), b"ab").unwrap();
    assert_ne!(image.scrub_extent(last).hash, Some(zeros));
    image.mark(&[last], &[]).unwrap();
    image.set_dirty(&[last], &[]).unwrap();

    drop(image);
    let image = Image::open(&path, &name(), ReplicaId(1)).unwrap();
    assert_eq!((image.marked(), image.dirty_extents()), (BTreeSet::from([last]), BTreeSet::from([last])));
    assert_eq!(image.extent(last).unwrap()[..3], *b"ab\0");
    assert!(matches!(image.grow(SIZE_MAX_BYTES + 1), Err(ImageResizeError::TooLarge(_))));
}

#[test]
fn missing_foreign_truncated_and_failed_images_are_distinguished_and_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    let other = VolumeName::new("notes").unwrap();
    assert!(matches!(Image::open(&path, &name(), ReplicaId(2)), Err(ImageError::Foreign { .. })));
    assert!(matches!(Image::open(&path, &other, ReplicaId(1)), Err(ImageError::Foreign { .. })));
    assert!(Image::create(&path, &name(), ReplicaId(3), SIZE).is_err(), "never overwritten");

    image
        .update(|h| {
            h.image.failed = true;
            h.error = "I/O error".into();
        })
        .unwrap();
    let failed = Image::open(&path, &name(), ReplicaId(1)).unwrap_err();
    assert_eq!(failed.to_string(), "the image is marked as failed: I/O error");

    image.file.set_len(DATA_OFFSET + SIZE - 1).unwrap();
    assert!(matches!(Image::open(&path, &name(), ReplicaId(1)), Err(ImageError::Truncated { .. })));
    std::fs::write(&path, vec![0; (DATA_OFFSET + SIZE) as usize]).unwrap();
    assert!(matches!(Image::open(&path, &name(), ReplicaId(1)), Err(ImageError::Broken { .. })));
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(Image::open(&path, &name(), ReplicaId(1)), Err(ImageError::Missing(_))));
    assert!(!path.exists());
}

#[test]
fn a_failed_image_stays_failed_until_its_header_is_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    let give_up = |h: &mut Header| {
        h.image.failed = true;
        h.error = "I/O error".into();
    };
    image.update(give_up).unwrap();
    drop(image);

    let despite_failure = || Image::open_despite_failure(&path, &name(), ReplicaId(1)).unwrap();
    drop(despite_failure());
    assert!(matches!(Image::open(&path, &name(), ReplicaId(1)), Err(ImageError::Failed(_))), "only read");
    despite_failure().save_without_failure().unwrap();
    assert_eq!(Image::open(&path, &name(), ReplicaId(1)).unwrap().header().error, "");
}

#[test]
fn a_rolled_back_disk_is_detected_by_its_older_header() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    assert_eq!(image.durable_count(), 0, "it has written none yet");
    image.update(|h| h.image.promised = 5).unwrap();
    let old = dir.path().join("old");
    std::fs::copy(&path, &old).unwrap();
    let count_of = |path: &Path| Image::open(path, &name(), ReplicaId(1)).unwrap().header().count;
    assert_eq!(count_of(&old), image.durable_count());

    image.update_without_sync(|h| h.image.durable_seq = 9).unwrap();
    assert_eq!(count_of(&old), image.durable_count(), "the disk may not have the new one yet");
    image.sync().unwrap();
    assert!(count_of(&old) < image.durable_count());
    assert_eq!(count_of(&path), image.durable_count());
}

#[test]
fn a_header_is_on_the_disk_before_the_one_before_it_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let (_, image) = create_image(&dir);
    for seq in 1..4 {
        let before = image.header().count;
        image.update_without_sync(|h| h.image.durable_seq = seq).unwrap();
        assert_eq!(image.durable_count(), before);
    }
}

#[test]
fn changed_bytes_are_detected_and_a_write_invalidates_the_checksum_first() {
    let dir = tempfile::tempdir().unwrap();
    let (path, image) = create_image(&dir);
    image.mark(&[1], &[]).unwrap();
    image.store(&write(EXTENT_BYTES, 4), b"data").unwrap();
    let before = image.scrub_extent(1);
    assert_eq!(before.checksum, ChecksumState::Absent);

    image.sync().unwrap();
    image.store_checksum(1, &before.hash.unwrap()).unwrap();
    assert_eq!(image.scrub_extent(1), ExtentScan { checksum: ChecksumState::Whole, ..before });

    let disk = OpenOptions::new().write(true).open(&path).unwrap();
    disk.write_all_at(b"rota", DATA_OFFSET + EXTENT_BYTES).unwrap();
    let rotten = image.scrub_extent(1);
    assert!(rotten.checksum == ChecksumState::Broken && rotten.hash != before.hash);
    assert_eq!(image.extent_from_disk(1).unwrap()[..4], *b"rota");

    image.mark(&[1], &[]).unwrap();
    assert_eq!(image.scrub_extent(1).checksum, ChecksumState::Absent);
}

#[test]
fn a_punched_range_reads_as_zeros_and_uses_no_space() {
    let dir = tempfile::tempdir().unwrap();
    let (_, image) = create_image(&dir);
    image.store(&write(EXTENT_BYTES, EXTENT_BYTES), &vec![7; EXTENT_BYTES as usize]).unwrap();
    image.sync().unwrap();
    let before = image.used_bytes().unwrap();

    let hole = Op { kind: OpKind::Discard, ..write(EXTENT_BYTES, EXTENT_BYTES) };
    image.store(&hole, &[]).unwrap();
    let mut bytes = vec![1; 4096];
    image.read(&mut bytes, EXTENT_BYTES + 4096).unwrap();
    assert_eq!(bytes, vec![0; 4096]);
    assert!(image.used_bytes().unwrap() < before);

    image.store(&write(3, 9), &[7; 9]).unwrap();
    image.write_zeros(0, 200_000).unwrap();
    image.read(&mut bytes, 0).unwrap();
    assert_eq!(bytes, vec![0; 4096]);
}

#[test]
fn nothing_is_read_or_written_outside_of_the_device() {
    let dir = tempfile::tempdir().unwrap();
    let (_, image) = create_image(&dir);
    assert!(image.store(&write(SIZE - 1, 2), b"xx").is_err());
    assert!(image.store(&write(u64::MAX, 1), b"x").is_err());
    assert!(image.read(&mut [0; 2], SIZE - 1).is_err());
    assert_eq!(image.extent(7).unwrap().len() as u64, EXTENT_BYTES);

    let large = dir.path().join("large");
    let refused = Image::create(&large, &name(), ReplicaId(2), SIZE_MAX_BYTES + 1);
    assert!(matches!(refused, Err(ImageError::TooLarge(_))) && !large.exists());
}
