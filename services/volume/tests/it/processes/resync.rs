//! A replica that was away resyncs with the dirty-extent map: only the changes since then are copied.

use super::{MIB, assert_replicas_equal};
use crate::home::Home;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use thermidor_model::telemetry::ResyncProgress;
use thermidor_replication::{Limits, ResyncMode};

/// The size of a volume of which these tests write only a small part.
const LARGE: u64 = 256 * MIB;

/// Writes files of 1 MiB each and fsyncs them.
fn fill(mount: &Path, files: std::ops::Range<u8>) {
    for number in files {
        let mut file = File::create(mount.join(format!("file{number}"))).unwrap();
        file.write_all(&vec![number; MIB as usize]).unwrap();
        file.sync_all().unwrap();
    }
}

/// The extents in which two radiators' images differ.
fn differing(home: &Home, one: u64, other: u64) -> u64 {
    let one = home.device(one);
    let other = home.device(other);
    let extents = one.chunks(MIB as usize).zip(other.chunks(MIB as usize));
    extents.filter(|(one, other)| one != other).count() as u64
}

/// Returns the progress of a replica's resync in its current session with the primary.
fn resync_progress(home: &Home, active: u64, replica: u64) -> ResyncProgress {
    home.status(active).replicas[&replica].resync.unwrap()
}

#[test]
fn a_long_missing_replica_gets_only_the_extents_written_meanwhile() {
    let mut home = Home::new(117, 3, LARGE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    fill(&mount, 0..20);

    home.kill(3);
    home.until_in_sync(&[1, 2]);
    fill(&mount, 20..60);
    let written = differing(&home, 1, 3);
    assert!((40..80).contains(&written), "{written} extents of 256");

    home.start(3);
    home.until_in_sync(&[1, 2, 3]);
    let progress = resync_progress(&home, 1, 3);
    println!("{written} extents differed: {progress:?}");
    assert_eq!(progress.grade, ResyncMode::Map);
    // The file system commits its journal at a time of its own.
    assert!((written..written + 3).contains(&progress.extents_copied), "{written} differed, {progress:?}");

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn the_next_primary_after_a_kill_knows_what_a_missing_replica_lacks() {
    let mut home = Home::new(118, 3, LARGE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    fill(&mount, 0..20);

    home.kill(3);
    home.until_in_sync(&[1, 2]);
    fill(&mount, 20..50);

    home.kill(1);
    let mount = home.attach(2).unwrap();
    fill(&mount, 50..60);
    home.until_in_sync(&[2]);

    // The volume is attached again in a new process, which only knows what the image contains.
    home.kill(2);
    home.start(2);
    let mount = home.attach(2).unwrap();
    fill(&mount, 60..62);

    let lacks = [1, 3].map(|node| differing(&home, 2, node));
    assert!((10..30).contains(&lacks[0]) && (40..80).contains(&lacks[1]), "{lacks:?} extents of 256");

    home.start(3);
    home.start(1);
    home.until_in_sync(&[1, 2, 3]);
    for (node, lacks) in [1, 3].into_iter().zip(lacks) {
        let progress = resync_progress(&home, 2, node);
        println!("{lacks} extents differed on {node}: {progress:?}");
        assert_eq!(progress.grade, ResyncMode::Map);
        // The file system commits its journal and writes its tables back at a time of its own.
        assert!(
            (lacks..lacks + 8).contains(&progress.extents_copied),
            "{lacks} differed on {node}, {progress:?}"
        );
        // The map may also keep extents that all replicas have, up to this limit.
        assert!(progress.extents_total <= Limits::default().noted_max as u64, "{progress:?}");
    }

    home.detach(2).unwrap();
    assert_replicas_equal(&home);
}

/// Returns the bytes that a radiator's process has written to files: what it has received, its headers and its maps.
fn written_bytes(home: &Home, node: u64) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", home.pid(node).as_raw_nonzero())).unwrap();
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

#[test]
fn a_catch_up_of_scattered_blocks_transfers_a_tenth_of_their_extents() {
    let mut home = Home::new(220, 2, 2 * LARGE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    let file = File::create(mount.join("scattered")).unwrap();
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, 400 * MIB).unwrap();
    file.sync_all().unwrap();

    for blocks in [40, 400] {
        home.kill(2);
        home.until_in_sync(&[1]);
        // One place is rewritten until the first writes have left the primary's ring.
        for _ in 0..=Limits::default().ring_bytes / (MIB / 4) {
            file.write_all_at(&vec![blocks as u8; MIB as usize / 4], 0).unwrap();
            file.sync_data().unwrap();
        }
        for block in 0..blocks {
            file.write_all_at(&[blocks as u8; 4096], block * MIB + block % 200 * 4096).unwrap();
        }
        file.sync_all().unwrap();

        home.start(2);
        home.until_in_sync(&[1, 2]);
        let received = written_bytes(&home, 2);
        let progress = resync_progress(&home, 1, 2);
        println!("{blocks} blocks: {} KiB were received, {progress:?}", received >> 10);
        assert!(progress.grade == ResyncMode::Map && progress.extents_copied >= blocks);
        assert!(received <= blocks * MIB / 10);
    }

    drop(file);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}
