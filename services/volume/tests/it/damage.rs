//! A folder's block in ext4 is damaged behind the back of real volume processes. Needs root.

use crate::home::Home;
use crate::home::letters::{deliver, has_all, read, text};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_model::NodeId;
use thermidor_volume::health::{Checked, Damage, FullCheck, Health, Obstacle};
use thermidor_volume::repair::lost_files;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;
const BLOCK: u64 = 1024;
const NEVER: Option<(u64, u64)> = Some((1 << 40, 1 << 40));

/// Fills the folder `inbox`, detaches, and returns where its block is in an image.
fn inbox(home: &Home) -> u64 {
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&home.nodes());
    std::fs::create_dir(mount.join("inbox")).unwrap();
    deliver(&mount.join("inbox"), 0..3).unwrap();
    home.detach(1).unwrap();
    MIB + BLOCK * debugfs(home, "bmap /inbox 0").trim().parse::<u64>().unwrap()
}

fn overwrite(home: &Home, nodes: &[NodeId], at: u64, bytes: &[u8]) {
    for node in nodes {
        let image = File::options().write(true).open(home.radiators[node].places.image()).unwrap();
        image.write_all_at(bytes, at).and_then(|()| image.sync_all()).unwrap();
    }
}

fn byte_at(file: &Path, at: u64) -> u8 {
    let mut byte = [0];
    File::open(file).unwrap().read_exact_at(&mut byte, at).unwrap();
    byte[0]
}

/// Lets the kernel find the damage, and returns what the process makes of it.
fn stumble(home: &Home) -> Damage {
    let mount = home.attach(1).unwrap();
    read(&mount.join("inbox/letter0")).unwrap_err();
    home.until("the damage is noticed", || home.status(1).health.damage.is_some());
    home.status(1).health.damage.unwrap()
}

fn restart(home: &Home, from: NodeId, on: NodeId) -> (PathBuf, Option<Damage>) {
    home.detach(from).unwrap();
    (home.attach(on).unwrap(), home.status(on).health.damage)
}

fn ask_for_full_check(home: &Home, node: NodeId, accept_loss: bool) {
    home.wait(home.radiators[&node].control.full_check(FullCheck { accept_loss })).unwrap();
}

/// What the last repair on a radiator has lost.
fn lost(home: &Home, node: NodeId) -> Vec<String> {
    let mut status = home.status(node);
    let snapshot = status.health.snapshots.pop().unwrap();
    let taken_in = status.snapshots.iter().find(|it| it.name == snapshot).unwrap().epoch;
    assert_eq!(taken_in, status.epoch, "by this the daemon tells it from an earlier repair");
    let list = lost_files::read(&home.radiators[&node].places, &snapshot).unwrap().unwrap();
    list.iter().map(ToString::to_string).collect()
}

fn debugfs(home: &Home, request: &str) -> String {
    let image = format!("{}?offset={MIB}", home.radiators[&1].places.image().display());
    String::from_utf8(Command::new("debugfs").args(["-R", request, &image]).output().unwrap().stdout).unwrap()
}

#[test]
fn a_repair_lists_exactly_the_files_whose_inodes_were_destroyed() {
    let home = Home::at_pace(207, 1, SIZE, &[], NEVER);
    inbox(&home);
    deliver(&home.attach(1).unwrap().join("inbox"), 3..20).unwrap();
    home.detach(1).unwrap();
    let place = debugfs(&home, "imap /inbox/letter10");
    let block: u64 =
        place.split("located at block ").nth(1).unwrap().split(',').next().unwrap().parse().unwrap();
    overwrite(&home, &[1], MIB + BLOCK * block, &[7; BLOCK as usize]);

    read(&home.attach(1).unwrap().join("inbox/letter10")).unwrap_err();
    home.until("the damage is noticed", || home.status(1).health.damage.is_some());
    if restart(&home, 1, 1).1.is_some() {
        ask_for_full_check(&home, 1, false);
    }
    let (mount, left) = restart(&home, 1, 1);
    assert_eq!(left, None);
    let mut gone =
        Vec::from_iter((0..20).map(|n| format!("inbox/letter{n}")).filter(|it| !mount.join(it).exists()));
    gone.sort();
    assert!(gone.contains(&"inbox/letter10".to_owned()), "{gone:?}");
    assert_eq!(lost(&home, 1), gone);
}

#[test]
fn damage_on_all_replicas_is_repaired_after_a_snapshot_and_only_once_a_day() {
    let mut home = Home::at_pace(201, 3, SIZE, &[], NEVER);
    let at = inbox(&home) + 500;
    home.attach(1).unwrap();
    ask_for_full_check(&home, 1, false);
    restart(&home, 1, 1);
    assert_eq!(home.status(1).health, Health { checked: Some(Checked::NoDamage), ..Health::default() });
    home.detach(1).unwrap();

    overwrite(&home, &[1, 2, 3], at, b"x");
    assert_eq!(stumble(&home), Damage::Due);
    let (mount, left) = restart(&home, 1, 1);
    assert_eq!(left, None);
    has_all(&mount.join("inbox"), 0..3);
    home.detach(1).unwrap();
    home.nodes().into_iter().for_each(|node| home.is_clean(node));

    overwrite(&home, &[1, 2, 3], at, b"y");
    assert_eq!(stumble(&home), Damage::Unrepaired(Obstacle::Recurring));

    home.kill(1);
    home.start(1);
    let [name] = &home.status(1).health.snapshots[..] else { panic!("one snapshot is kept") };
    let before = home.wait(home.radiators[&1].control.mount_snapshot(name.clone())).unwrap();
    assert!(before.join("inbox").is_dir() && read(&before.join("inbox/letter0")).is_err());
}

#[test]
fn a_block_that_e2fsck_could_not_repair_comes_from_the_other_replica() {
    let home = Home::at_pace(202, 2, SIZE, &[], NEVER);
    overwrite(&home, &[1], inbox(&home), &[7; BLOCK as usize]);
    stumble(&home);
    let (mount, left) = restart(&home, 1, 1);
    assert_eq!(left, None);
    has_all(&mount.join("inbox"), 0..3);
    assert!(!home.status(1).health.has_stale_cache);
    assert_eq!(lost(&home, 1), [""; 0]);
}

#[test]
fn a_radiator_that_has_not_seen_the_damage_changes_neither_of_two_different_copies() {
    let home = Home::at_pace(203, 2, SIZE, &[], NEVER);
    let at = inbox(&home) + 500;
    overwrite(&home, &[1], at, b"x");
    stumble(&home);
    let (mount, left) = restart(&home, 1, 2);
    assert_eq!(left, Some(Damage::Unrepaired(Obstacle::ReplicasDiffer)));
    has_all(&mount.join("inbox"), 0..3);
    assert_eq!([1, 2].map(|node| byte_at(&home.radiators[&node].places.image(), at)), [b'x', 0]);
    for (accept_loss, left) in [(false, left), (true, None)] {
        ask_for_full_check(&home, 2, accept_loss);
        assert_eq!(restart(&home, 2, 2).1, left);
    }
    has_all(&restart(&home, 2, 1).0.join("inbox"), 0..3);
}

#[test]
fn severe_damage_is_tried_once_and_then_waits_for_a_full_check() {
    let home = Home::at_pace(204, 2, SIZE, &[], NEVER);
    overwrite(&home, &[1, 2], inbox(&home), &[7; BLOCK as usize]);
    stumble(&home);
    for on in [1, 2] {
        assert_eq!(restart(&home, 1, on).1, Some(Damage::Unrepaired(Obstacle::NeedsFullCheck)));
    }
    assert_eq!([1, 2].map(|node| home.status(node).health.snapshots.len()), [1, 0]);
    ask_for_full_check(&home, 2, false);
    let (mount, left) = restart(&home, 2, 2);
    assert_eq!(left, None);
    assert_eq!(lost(&home, 2), ["inbox/ (may lack files)"]);
    let found = std::fs::read_dir(mount.join("lost+found")).unwrap();
    let mut letters: Vec<String> = found.map(|entry| read(&entry.unwrap().path()).unwrap()).collect();
    letters.sort();
    assert!(letters == [0, 1, 2].map(text));
}

#[test]
fn without_room_for_a_snapshot_nothing_is_repaired_until_a_person_accepts_that() {
    let home = Home::at_pace(205, 1, SIZE, &[(1, 50)], NEVER);
    std::fs::write(home.attach(1).unwrap().join("large"), vec![1; 25 << 20]).unwrap();
    home.detach(1).unwrap();
    overwrite(&home, &[1], inbox(&home) + 500, b"x");
    stumble(&home);
    for accept_loss in [false, true] {
        let (mount, left) = restart(&home, 1, 1);
        assert!(matches!(left, Some(Damage::Unrepaired(Obstacle::NoSnapshot(_)))), "{left:?}");
        read(&mount.join("inbox/letter0")).unwrap_err();
        ask_for_full_check(&home, 1, accept_loss);
    }
    has_all(&restart(&home, 1, 1).0.join("inbox"), 0..3);
}

#[test]
fn a_file_system_that_cannot_be_mounted_waits_for_a_full_check() {
    let home = Home::at_pace(206, 1, SIZE, &[], NEVER);
    inbox(&home);
    overwrite(&home, &[1], MIB + 1024, &[0; 1024]);
    home.attach(1).unwrap_err();
    let (attaching, _) = home.begin_to_attach(1).unwrap();
    let waits = Some(Damage::Unrepaired(Obstacle::NeedsFullCheck));
    home.until("it asks for a person", || home.status(1).health.damage == waits);
    assert_eq!(home.status(1).health.snapshots.len(), 1);
    ask_for_full_check(&home, 1, false);
    has_all(&home.wait(attaching).unwrap().unwrap().join("inbox"), 0..3);
}
