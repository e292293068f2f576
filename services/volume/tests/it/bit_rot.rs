//! Bit rot under real volume processes: bytes of an image change behind its process's back. The comparison of replicas
//! finds the change and repairs it, or reports that it cannot be repaired. Needs root.

use crate::home::Home;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use thermidor_model::NodeId;
use thermidor_model::scrub::ScrubRecord;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;
/// Offset of the device's first byte in an image.
const DATA: u64 = MIB;
/// A pace so slow that no scrub starts automatically during a test.
const NEVER: Option<(u64, u64)> = Some((1 << 40, 1 << 40));

/// Bytes that occur nowhere else.
fn marker(text: &str) -> [u8; 32] {
    *blake3::hash(text.as_bytes()).as_bytes()
}

/// Writes and fsyncs a file of 3 MiB that begins with its marker.
fn write_marked(mount: &Path, name: &str) {
    let noise: Vec<u8> =
        (0..3 * MIB as u32).map(|n| n.wrapping_mul(2_654_435_761).rotate_left(7) as u8).collect();
    let mut file = File::create(mount.join(name)).unwrap();
    file.write_all(&marker(name)).unwrap();
    file.write_all(&noise).unwrap();
    file.sync_all().unwrap();
    File::open(mount).unwrap().sync_all().unwrap();
}

/// Offset of a file's first bytes in a radiator's device.
fn offset_of(home: &Home, node: NodeId, name: &str) -> u64 {
    let device = home.device(node);
    let marker = marker(name);
    let found = device.chunks(1024).position(|block| block.starts_with(&marker));
    found.unwrap_or_else(|| panic!("{name} is not in the image of {node}")) as u64 * 1024
}

/// Flips one bit behind the process's back, on the disk.
fn flip(home: &Home, node: NodeId, at: u64) {
    let image = File::options().read(true).write(true).open(home.radiators[&node].paths.image()).unwrap();
    let mut byte = [0];
    image.read_exact_at(&mut byte, DATA + at).unwrap();
    image.write_all_at(&[byte[0] ^ 0x10], DATA + at).unwrap();
    image.sync_all().unwrap();
}

fn scrub_record(home: &Home, node: NodeId) -> ScrubRecord {
    home.until("the search has begun", || home.status(node).scrub.is_some());
    home.status(node).scrub.unwrap()
}

/// Compares all replicas and waits for the result.
fn check(home: &Home, node: NodeId) -> ScrubRecord {
    let pass = home.wait(home.radiators[&node].control.check()).unwrap();
    home.until("the comparison ends", || {
        let now = scrub_record(home, node);
        now.pass > pass || now.pass == pass && !now.running
    });
    let record = scrub_record(home, node);
    println!("compared: {record:?}");
    record
}

/// Checks that after a planned detach every replica has the same device, without errors.
fn assert_replicas_equal(home: &Home) {
    let nodes = home.nodes();
    let first = home.device(nodes[0]);
    for node in &nodes {
        home.assert_clean(*node);
        assert!(home.device(*node) == first, "the image of {node} differs\n{}", home.describe());
    }
}

#[test]
fn a_bit_that_flips_on_a_standby_is_found_and_repaired() {
    let home = Home::at_pace(131, 3, SIZE, &[], NEVER);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    // What the first resync has copied gets its vote.
    check(&home, 1);

    write_marked(&mount, "large");
    let at = offset_of(&home, 2, "large") + 5000;
    flip(&home, 2, at);

    let record = check(&home, 1);
    assert_eq!((record.repaired, record.replicas_match()), (1, true), "{record:?}");
    assert_eq!((record.repairs[0].extent, record.repairs[0].wrong.clone()), (at / MIB, vec![2]));
    assert_eq!(check(&home, 1).repaired, 0);
    assert_eq!(home.record().in_sync.len(), 3, "nobody was dropped for it");
    assert!(!home.status(1).health.has_stale_cache);

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn a_bit_that_flips_under_the_active_is_repaired_from_another_replica() {
    let home = Home::at_pace(132, 3, SIZE, &[], NEVER);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    // What the first resync has copied gets its vote.
    check(&home, 1);

    write_marked(&mount, "large");
    let at = offset_of(&home, 1, "large");
    flip(&home, 1, at);

    let record = check(&home, 1);
    assert_eq!((record.repaired, record.replicas_match()), (1, true), "{record:?}");
    assert_eq!(record.repairs[0].wrong, [1]);
    assert_eq!(offset_of(&home, 1, "large"), at, "its marker is whole again");
    assert!(home.status(1).health.has_stale_cache);

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn of_two_different_replicas_a_checksum_decides_and_without_one_it_is_only_reported() {
    let home = Home::at_pace(133, 2, SIZE, &[], NEVER);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    write_marked(&mount, "unsealed");
    let at = offset_of(&home, 2, "unsealed") + 100;
    flip(&home, 2, at);

    let record = check(&home, 1);
    let finding = &record.open[&(at / MIB)];
    assert!(finding.undecided && record.repaired == 0, "{record:?}");
    let description = finding.describe(at / MIB, |node| format!("r{node}"));
    println!("{description}");
    assert!(description.contains("nobody can tell which is right, nothing was changed"), "{description}");
    assert!(description.contains("r1 against r2") || description.contains("r2 against r1"), "{description}");
    assert_ne!(home.device(1), home.device(2), "nothing was changed");

    // Flipped back, the data is intact again; then all extents get checksums.
    flip(&home, 2, at);
    let record = check(&home, 1);
    assert!(record.replicas_match() && record.repaired == 0, "{record:?}");

    for node in [2, 1] {
        flip(&home, node, at);
        let record = check(&home, 1);
        assert_eq!((record.repaired, record.replicas_match()), (1, true), "{record:?}");
        assert_eq!(record.repairs.last().unwrap().wrong, [node]);
    }

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

/// A file is written while radiator 3 is off, rots on the active one, and is then copied to 3.
fn after_a_summer(subnet: u8, is_compared: bool) -> (Home, ScrubRecord) {
    let mut home = Home::at_pace(subnet, 3, SIZE, &[], NEVER);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    check(&home, 1);

    home.quit(3);
    home.until_in_sync(&[1, 2]);
    write_marked(&mount, "summer");
    // More than the ring of recent writes holds.
    (0..7).for_each(|number| write_marked(&mount, &number.to_string()));
    if is_compared {
        check(&home, 1);
    }

    flip(&home, 1, offset_of(&home, 1, "summer"));
    home.start(3);
    home.until_in_sync(&[1, 2, 3]);
    let record = check(&home, 1);
    (home, record)
}

#[test]
fn rot_that_a_resync_has_copied_does_not_outvote_the_good_copy() {
    let (home, record) = after_a_summer(211, false);
    assert!(
        record.repaired == 0 && record.open[&(offset_of(&home, 2, "summer") / MIB)].undecided,
        "{record:?}"
    );
}

#[test]
fn what_two_replicas_have_agreed_on_in_summer_is_right_in_autumn() {
    let (home, record) = after_a_summer(212, true);
    assert_eq!(record.repairs[0].wrong, [1, 3]);
    assert_eq!(offset_of(&home, 1, "summer"), offset_of(&home, 3, "summer"));
}

#[test]
fn comparing_replicas_during_writes_causes_no_false_alarm() {
    let home = Home::at_pace(134, 3, SIZE, &[], NEVER);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    let stop = Arc::new(AtomicBool::new(false));
    let longest = Arc::new(AtomicU64::new(0));
    let writers: Vec<_> = (0..3u8)
        .map(|number| {
            let stop = stop.clone();
            let longest = longest.clone();
            let path = mount.join(format!("busy{number}"));
            std::thread::spawn(move || {
                let file = File::create(path).unwrap();
                let mut written = 0u64;
                while !stop.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    let block = [written as u8 ^ number; 4096];
                    file.write_all_at(&block, written * 7919 * 4096 % (8 * MIB)).unwrap();
                    if written.is_multiple_of(5) {
                        file.sync_data().unwrap();
                    }
                    longest.fetch_max(began.elapsed().as_millis() as u64, Ordering::Relaxed);
                    written += 1;
                }
                written
            })
        })
        .collect();

    for _ in 0..5 {
        let record = check(&home, 1);
        assert!(record.replicas_match() && record.repaired_ever == 0, "{record:?}\n{}", home.describe());
        assert_eq!(record.compared, [1, 2, 3].into());
    }

    stop.store(true, Ordering::Relaxed);
    let written: u64 = writers.into_iter().map(|writer| writer.join().unwrap()).sum();
    println!("{written} writes meanwhile, the longest took {} ms", longest.load(Ordering::Relaxed));
    assert!(written > 100 && !home.describe().contains("the replicas differ"), "{}", home.describe());

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn the_background_scrub_finds_bit_rot_and_the_next_primary_continues_it() {
    // The first primary needs half a minute for the pass, and so leaves it unfinished. The next one is quick.
    let mut home = Home::at_pace(135, 3, SIZE, &[], Some((1 << 40, 1_500)));
    home.quit(3);
    home.pace_ms = Some((1 << 40, 50));
    home.start(3);

    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    (0..7).for_each(|number| write_marked(&mount, &number.to_string()));
    home.until("some of it was looked at", || scrub_record(&home, 1).next >= 5);
    let begun = scrub_record(&home, 1);
    assert!(begun.running, "{begun:?}");

    home.detach(1).unwrap();
    let mount = home.attach(3).unwrap();
    let record = scrub_record(&home, 3);
    assert!(record.next >= 4 && record.began_ms == begun.began_ms, "it began again: {record:?}");
    write_marked(&mount, "later");

    // It ends, and the next requested search starts from the beginning.
    home.until("the pass ends", || !scrub_record(&home, 3).running);
    let ended = scrub_record(&home, 3);
    assert!(ended.pass == 1 && ended.next == ended.extents && ended.replicas_match(), "{ended:?}");
    home.detach(3).unwrap();
    drop(home);

    let home = Home::at_pace(136, 3, SIZE, &[], Some((1_000, 5)));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    check(&home, 1);

    write_marked(&mount, "large");
    flip(&home, 3, offset_of(&home, 3, "large") + 77);
    home.until("it is found and repaired unasked", || scrub_record(&home, 1).repaired_ever == 1);
    assert_eq!(scrub_record(&home, 1).repairs[0].wrong, [3]);

    std::thread::sleep(Duration::from_millis(100));
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn the_background_scrub_passes_a_large_volume_by_what_it_holds_and_finds_data_in_a_hole() {
    // Extent by extent, the pass would take over ten minutes.
    let home = Home::at_pace(221, 3, 32 << 30, &[], Some((1_000, 20)));
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    let at = (30 << 30) + 1000 * MIB;
    flip(&home, 3, at);

    home.until("it is found and repaired unasked", || scrub_record(&home, 1).repaired_ever == 1);
    let repair = &scrub_record(&home, 1).repairs[0];
    assert_eq!((repair.extent, &repair.wrong[..]), (at / MIB, &[3][..]));
    home.detach(1).unwrap();
}
