//! What writes cost the disk under a replica, by the counters of that disk.

use super::MIB;
use crate::home::Home;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

/// Mounts an ext4 with a journal, on a loop device of its own.
fn journalled_disk(root: &Path, disk: &Path) -> bool {
    let device = root.join("device");
    File::create(&device).unwrap().set_len(2048 * MIB).unwrap();
    let made = Command::new("mkfs.ext4").args(["-q", "-E", "lazy_itable_init=0"]).arg(&device).status();
    assert!(made.unwrap().success());
    assert!(Command::new("mount").args(["-o", "loop"]).arg(&device).arg(disk).status().unwrap().success());
    true
}

/// Returns how often the disk that is mounted at `disk` was flushed.
fn flushes(disk: &Path) -> u64 {
    const FLUSHES_FIELD: usize = 15;
    let device = disk.metadata().unwrap().dev();
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    std::fs::read_to_string(path).unwrap().split_whitespace().nth(FLUSHES_FIELD).unwrap().parse().unwrap()
}

/// Writes and fsyncs files of one size, and returns how many flushes that took.
fn flushes_for(home: &Home, mount: &Path, files: u64, mib: u64) -> u64 {
    let block = vec![7; MIB as usize];
    let before = flushes(&home.disks[0]);

    for number in 0..files {
        let mut file = File::create(mount.join(format!("{number} of {files} with {mib}"))).unwrap();
        (0..mib).for_each(|_| file.write_all(&block).unwrap());
        file.sync_all().unwrap();
    }

    let taken = flushes(&home.disks[0]) - before;
    println!("{files} files of {mib} MiB: {taken} flushes");
    taken
}

#[test]
fn photos_and_streams_seldom_wait_for_marks() {
    let home = Home::over(172, 1, 2048 * MIB, |_, root, disk| journalled_disk(root, disk));
    let mount = home.attach(1).unwrap();
    // From now on a first write also has a checksum to invalidate.
    let pass = home.wait(home.radiators[&1].control.check()).unwrap();
    home.until("the pass has ended", || home.status(1).scrub.is_some_and(|s| s.pass >= pass && !s.running));

    // The constant is for the first writes to the file system's own blocks, and to a new stream.
    for photos in [6, 60] {
        assert!(flushes_for(&home, &mount, photos, 3) <= 30 + 4 * photos);
    }
    for mib in [25, 250] {
        assert!(flushes_for(&home, &mount, 1, mib) <= 30 + mib / 6);
    }
}
