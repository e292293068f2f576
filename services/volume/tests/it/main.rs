//! Real volume processes, with FUSE, loop devices and ext4. The tests need root.

mod bit_rot;
mod changed_disk;
mod check;
mod damage;
mod disk_faults;
mod home;
mod hung_export;
mod processes;
mod repair_snapshot;
mod snapshots;
mod trim_and_resize;
mod unreadable;

/// Not a test: lets this binary run as a volume process.
#[test]
#[ignore = "other tests start it as a process"]
fn be_a_process() {
    home::process::be_a_process();
}

/// Not a test: lets this binary run as the watchdog.
#[test]
#[ignore = "other tests start it as a process"]
fn be_a_watchdog() {
    home::process::be_a_watchdog();
}
