//! A volume is still in use when it should be detached: a forgotten shell must neither keep the service down nor write
//! anything once the volume is attached elsewhere.

use super::{SIZE, assert_replicas_equal};
use crate::home::Home;
use crate::home::letters::{assert_has_letters, deliver, read, text};
use rustix::mount::UnmountFlags;
use std::fs::{File, OpenOptions};
use std::io::Write;

#[test]
fn a_volume_in_use_is_detached_completely_at_the_second_request() {
    let home = Home::new(138, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..3).unwrap();

    std::fs::write(mount.join("unsynced"), text(7)).unwrap();
    let shell = File::open(&mount).unwrap();
    let mut writer = OpenOptions::new().append(true).open(mount.join("letter1")).unwrap();

    home.detach(1).unwrap_err();
    home.detach(1).unwrap();
    assert_replicas_equal(&home);

    let handed_over = home.device(1);
    let late = writer.write_all(b"late").and_then(|()| writer.sync_all());
    assert!(late.is_err(), "whoever has it open writes nothing any more");
    assert!(home.device(1) == handed_over, "nor does anything reach the image");

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..3);
    assert_eq!(read(&mount.join("unsynced")).unwrap(), text(7));
    home.until_in_sync(&[1, 2]);
    home.detach(2).unwrap();

    // The shell still exists when the volume comes back, and delays nothing.
    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..3);
    home.until_in_sync(&[1, 2]);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
    drop((shell, writer));
}

#[test]
fn a_copy_of_the_mount_blocks_detaching_only_until_the_second_request() {
    let home = Home::new(139, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..2).unwrap();

    // In this namespace, because another one would hold the volumes of all tests that run at the same time.
    let copy = tempfile::tempdir().unwrap();
    rustix::mount::mount_bind(&mount, copy.path()).unwrap();
    let refused = home.detach(1);
    let done = home.detach(1);
    rustix::mount::unmount(copy.path(), UnmountFlags::DETACH).unwrap();

    assert!(refused.unwrap_err().to_string().contains("another mount namespace"));
    done.unwrap();
    assert_replicas_equal(&home);

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..2);
}
