//! Disks that changed while the volume process was not running: an image that was lost, reset to an older state,
//! damaged in its first block, or full for a while. Needs root.

use crate::home::Home;
use crate::home::letters::{assert_has_letters, deliver};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use thermidor_model::NodeId;
use thermidor_model::telemetry::ReplicaState;

const MIB: u64 = 1 << 20;
/// Offset of ext4's magic bytes in an image: the device begins at 1 MiB.
const MAGIC: u64 = MIB + 1080;

/// Writes a file of this many MiB durably.
fn write(path: &Path, mib: u64) -> io::Result<()> {
    let mut file = File::create(path)?;
    (0..mib).try_for_each(|_| file.write_all(&vec![7; MIB as usize]))?;
    file.sync_all()
}

/// Copies all files of a volume's folder, with their holes.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_file() {
            let copied =
                Command::new("cp").args(["-a", "--sparse=always"]).arg(entry.path()).arg(to).status();
            assert!(copied.unwrap().success());
        }
    }
}

/// Checks, with the volume detached, that a replica equals the first one and can be used as well.
fn assert_holds_the_mails(home: &Home, node: NodeId) {
    let whole = home.device(1);
    let other = home.device(node);
    let parts = whole.chunks(MIB as usize).zip(other.chunks(MIB as usize));
    let lacking = parts.filter(|(whole, other)| whole != other).count();
    assert_eq!(lacking, 0, "MiB that radiator {node} lacks, though it counts as in sync");

    let mount = home.attach(node).unwrap();
    let mails = std::fs::read(mount.join("mails")).unwrap();
    assert!(mails == vec![7; 8 * MIB as usize], "the mails are others on radiator {node}");
}

#[test]
fn a_replica_without_its_image_is_fully_copied_before_it_is_in_sync() {
    let mut home = Home::new(161, 3, 64 * MIB);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    write(&mount.join("mails"), 8).unwrap();
    home.detach(1).unwrap();

    // The service starts again: a new epoch, in which mails are only read.
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    home.kill(3);
    home.until_in_sync(&[1, 2]);
    std::fs::remove_file(home.radiators[&3].paths.image()).unwrap();
    home.start(3);
    home.until_in_sync(&[1, 2, 3]);

    home.detach(1).unwrap();
    assert_holds_the_mails(&home, 3);
}

#[test]
fn a_rolled_back_replica_is_resynced_before_it_is_in_sync() {
    let mut home = Home::new(163, 3, 64 * MIB);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    let folder = home.radiators[&2].paths.dir.clone();
    let backup = home.root.path().join("backup");
    home.kill(2);
    home.until_in_sync(&[1, 3]);
    copy(&folder, &backup);
    home.start(2);
    home.until_in_sync(&[1, 2, 3]);

    write(&mount.join("mails"), 8).unwrap();
    home.kill(2);
    home.until_in_sync(&[1, 3]);
    copy(&backup, &folder);
    home.start(2);
    home.until_in_sync(&[1, 2, 3]);

    home.detach(1).unwrap();
    assert_holds_the_mails(&home, 2);
}

/// The whole home was off, and the radiator with the old state comes back first. It waits for the others, and one of
/// them serves.
#[test]
fn a_rolled_back_replica_does_not_serve_old_data() {
    let mut home = Home::new(165, 2, 64 * MIB);
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    home.detach(1).unwrap();
    home.kill(2);
    let folder = home.radiators[&2].paths.dir.clone();
    let backup = home.root.path().join("backup");
    copy(&folder, &backup);
    home.start(2);

    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    write(&mount.join("mails"), 8).unwrap();
    home.detach(1).unwrap();

    home.kill(1);
    home.kill(2);
    copy(&backup, &folder);
    home.start(2);

    let (attaching, _) = home.begin_to_attach(2).unwrap();
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(!attaching.is_finished(), "it asks the other member first");

    home.start(1);
    assert!(home.wait(attaching).unwrap().is_err(), "it served what was true a week ago");
    home.until(
        "it says why",
        || matches!(&home.status(2).state, ReplicaState::Failed(reason) if reason.contains("older state")),
    );

    let mount = home.attach(1).unwrap();
    assert!(std::fs::read(mount.join("mails")).unwrap() == vec![7; 8 * MIB as usize]);
    home.until_in_sync(&[1, 2]);
    home.detach(1).unwrap();
    assert_holds_the_mails(&home, 2);
}

#[test]
fn a_damaged_volume_is_never_formatted_at_a_failover() {
    let mut home = Home::new(164, 2, 64 * MIB);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..5).unwrap();

    let image = File::options().write(true).open(home.radiators[&2].paths.image()).unwrap();
    image.write_all_at(&[0, 0], MAGIC).unwrap();
    home.kill(1);

    // It may refuse, or repair the block from radiator 1, but must not start with an empty volume.
    if let Ok(mount) = home.attach(2) {
        let left: Vec<_> = std::fs::read_dir(&mount).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert!(left.len() > 5, "the failover to radiator 2 found an empty file system: {left:?}");
        assert_has_letters(&mount, 0..5);
    }
}

#[test]
fn the_last_copy_is_used_again_once_its_disk_has_room() {
    assert_used_again_after_full_disk(&Home::on_disks(162, 1, 64 * MIB, &[(1, 100)]));
}

/// A disk of 256 MiB with btrfs, which writes everything to a new place, so that activity log and headers need space
/// too.
fn btrfs(root: &Path, disk: &Path) -> bool {
    let device = root.join("device");
    File::create(&device).unwrap().set_len(256 * MIB).unwrap();
    let made = Command::new("mkfs.btrfs").args(["-q", "--mixed"]).arg(&device).status().unwrap();
    let mounted = Command::new("mount").args(["-o", "loop"]).arg(&device).arg(disk).status().unwrap();
    assert!(made.success() && mounted.success());
    true
}

#[test]
fn the_last_copy_is_used_again_once_its_disk_with_btrfs_has_room() {
    assert_used_again_after_full_disk(&Home::over(169, 1, 64 * MIB, |_, root, disk| btrfs(root, disk)));
}

/// Another program fills the disk under the only copy, and later frees the space.
fn assert_used_again_after_full_disk(home: &Home) {
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..5).unwrap();

    // Another program fills the disk while the service keeps writing.
    let films = home.disks[0].join("films");
    assert!(write(&films, 300).is_err(), "the disk is not full");
    assert!(write(&mount.join("large"), 30).is_err(), "a full disk acknowledged");
    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);

    std::fs::remove_file(films).unwrap();
    rustix::fs::syncfs(File::open(&home.disks[0]).unwrap()).unwrap();
    home.until("it is opened again", || !matches!(home.status(1).state, ReplicaState::Failed(_)));

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 5..8).unwrap();
}
