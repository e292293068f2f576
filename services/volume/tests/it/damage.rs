//! A folder's block in ext4 is damaged behind the back of real volume processes. Needs root.

use crate::home::Home;
use crate::home::letters::{assert_has_letters, deliver, read, text};
use crate::repair_snapshot::{fill_disk, pretend_reboot};
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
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
        let image = File::options().write(true).open(home.radiators[node].paths.image()).unwrap();
        image.write_all_at(bytes, at).unwrap();
        image.sync_all().unwrap();
    }
}

fn byte_at(file: &Path, at: u64) -> u8 {
    let mut byte = [0];
    File::open(file).unwrap().read_exact_at(&mut byte, at).unwrap();
    byte[0]
}

/// Lets the kernel find the damage, and returns what the process makes of it.
fn provoke_damage(home: &Home) -> Damage {
    let mount = home.attach(1).unwrap();
    read(&mount.join("inbox/letter0")).unwrap_err();
    home.until("the damage is noticed", || home.status(1).health.damage.is_some());
    home.status(1).health.damage.unwrap()
}

fn restart(home: &Home, from: NodeId, on: NodeId) -> (PathBuf, Option<Damage>) {
    home.detach(from).unwrap();
    (home.attach(on).unwrap(), home.status(on).health.damage)
}

fn request_full_check(home: &Home, node: NodeId, accept_loss: bool) {
    home.wait(home.radiators[&node].control.full_check(FullCheck { accept_loss })).unwrap();
}

/// Returns the files that the last repair on a radiator has lost.
fn files_lost_in_repair(home: &Home, node: NodeId) -> Vec<String> {
    let mut status = home.status(node);
    let snapshot = status.health.snapshots.pop().unwrap();
    let taken_in = status.snapshots.iter().find(|it| it.name == snapshot).unwrap().epoch;
    assert_eq!(taken_in, status.epoch, "by this the daemon tells it from an earlier repair");
    let list = lost_files::read(&home.radiators[&node].paths, &snapshot).unwrap().unwrap();
    list.iter().map(ToString::to_string).collect()
}

fn debugfs(home: &Home, request: &str) -> String {
    let image = format!("{}?offset={MIB}", home.radiators[&1].paths.image().display());
    String::from_utf8(Command::new("debugfs").args(["-R", request, &image]).output().unwrap().stdout).unwrap()
}

/// Returns the offset of a file's inode in an image.
fn inode(home: &Home, path: &str) -> u64 {
    let place = debugfs(home, &format!("imap {path}"));
    let (block, offset) = place.split_once("located at block ").unwrap().1.split_once(", offset 0x").unwrap();
    MIB + BLOCK * block.parse::<u64>().unwrap() + u64::from_str_radix(offset.trim(), 16).unwrap()
}

/// Returns the bytes that a volume process and its finished children have read so far.
fn read_bytes(home: &Home, node: NodeId) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", home.pid(node).as_raw_nonzero())).unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

/// The bytes that a repair reads on the primary and on the standby, and those that its snapshot takes.
fn cost_of_a_repair(subnet: u8, film_bytes: u64) -> [u64; 3] {
    let home = Home::at_pace(subnet, 2, 160 * MIB, &[], NEVER);
    let at = inbox(&home) + 500;
    std::fs::write(home.attach(1).unwrap().join("film"), vec![1; film_bytes as usize]).unwrap();
    home.detach(1).unwrap();

    overwrite(&home, &[1, 2], at, b"x");
    home.attach(1).unwrap();
    request_full_check(&home, 1, false);

    let before = [1, 2].map(|node| read_bytes(&home, node));
    assert_has_letters(&restart(&home, 1, 1).0.join("inbox"), 0..3);
    let snapshot = home.radiators[&1].paths.snapshot(&home.status(1).health.snapshots[0]);
    let room = snapshot.dir.join("bytes").metadata().unwrap().blocks() * 512;
    [read_bytes(&home, 1) - before[0], read_bytes(&home, 2) - before[1], room]
}

#[test]
fn a_repair_reads_and_keeps_no_more_with_ten_times_the_data() {
    let small = cost_of_a_repair(211, 12 * MIB);
    let large = cost_of_a_repair(212, 120 * MIB);
    println!("primary read, standby read, room: {small:?} with 12 MiB, {large:?} with 120 MiB");
    assert!(small.iter().zip(large).all(|(small, large)| large < small + small / 2), "{small:?}, {large:?}");
}

#[test]
fn the_files_from_before_a_repair_outlive_new_writes_a_trim_and_a_reboot() {
    let mut home = Home::at_pace(213, 1, SIZE, &[], NEVER);
    overwrite(&home, &[1], inbox(&home) + 500, b"x");
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..20).unwrap();
    std::fs::write(mount.join("film"), vec![1; 20 << 20]).unwrap();

    request_full_check(&home, 1, false);
    assert_eq!(restart(&home, 1, 1).1, None);

    (0..20).for_each(|number| std::fs::write(mount.join(format!("letter{number}")), "new").unwrap());
    std::fs::remove_file(mount.join("film")).unwrap();
    File::open(&mount).unwrap().sync_all().unwrap();
    home.wait(home.radiators[&1].control.trim()).unwrap();

    let name = home.status(1).health.snapshots[0].clone();
    home.kill(1);
    pretend_reboot(&home.radiators[&1].paths.snapshot(&name).dir);
    home.start(1);

    let before = home.wait(home.radiators[&1].control.mount_snapshot(name)).unwrap();
    assert_has_letters(&before, 0..20);
    assert!(std::fs::read(before.join("film")).unwrap() == vec![1; 20 << 20]);
}

#[test]
fn a_process_that_is_killed_in_the_rehearsal_and_in_the_repair_keeps_the_state_from_before() {
    let mut home = Home::at_pace(215, 1, SIZE, &[], NEVER);
    let at = inbox(&home) + 500;
    overwrite(&home, &[1], at, b"x");

    // The first run is a rehearsal, and the third is the first real one.
    let tools = home.root.path().join("tools");
    let script = r#"#!/bin/sh
        PATH=${PATH#*:} e2fsck "$@"; status=$?
        echo >> "$0.runs"
        case $(wc -l < "$0.runs") in 1 | 3) kill -9 $PPID ;; esac
        exit $status"#;
    std::fs::create_dir(&tools).unwrap();
    std::fs::write(tools.join("e2fsck"), script).unwrap();
    std::fs::set_permissions(tools.join("e2fsck"), PermissionsExt::from_mode(0o755)).unwrap();

    home.tools = Some(tools);
    home.kill(1);
    home.start(1);
    provoke_damage(&home);
    home.detach(1).unwrap();

    let snapshots = thermidor_volume::snapshot::folder(&home.radiators[&1].paths.dir);
    for snapshots_left in [0, 1] {
        home.attach(1).unwrap_err();
        home.kill(1);
        home.start(1);
        assert_eq!(snapshots.read_dir().unwrap().count(), snapshots_left);
    }

    assert_has_letters(&home.attach(1).unwrap().join("inbox"), 0..3);
    let name = home.status(1).health.snapshots[0].clone();
    let before = home.wait(home.radiators[&1].control.mount_snapshot(name)).unwrap();
    assert!(before.join("inbox").is_dir() && read(&before.join("inbox/letter0")).is_err());
}

#[test]
fn a_bad_block_that_only_another_bad_block_leads_to_comes_from_the_other_replicas_too() {
    let home = Home::at_pace(214, 3, SIZE, &[], NEVER);
    // The folder's block gets the only free place, far from all other metadata.
    let path = home.attach(1).unwrap().join("filler");
    let filler = File::create(path).unwrap();
    let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, SIZE).unwrap_err();
    rustix::fs::fallocate(&filler, flags | rustix::fs::FallocateFlags::PUNCH_HOLE, 26 * MIB, 3 * MIB)
        .unwrap();
    drop(filler);
    home.detach(1).unwrap();
    let block = inbox(&home);

    // After a pass no replica counts as a mere copy, so the majority decides.
    home.attach(1).unwrap();
    let pass = home.wait(home.radiators[&1].control.check()).unwrap();
    home.until("the pass has ended", || {
        home.status(1).scrub.is_some_and(|it| it.pass == pass && !it.running)
    });
    home.detach(1).unwrap();

    overwrite(&home, &[1], inode(&home, "/inbox"), &[0; 256]);
    overwrite(&home, &[1], block, &[7; BLOCK as usize]);

    home.attach(1).unwrap();
    request_full_check(&home, 1, false);
    let (mount, remaining_damage) = restart(&home, 1, 1);
    assert_eq!(remaining_damage, None);
    assert_has_letters(&mount.join("inbox"), 0..3);
}

#[test]
fn a_repair_lists_exactly_the_files_whose_inodes_were_destroyed() {
    let home = Home::at_pace(207, 1, SIZE, &[], NEVER);
    inbox(&home);
    deliver(&home.attach(1).unwrap().join("inbox"), 3..20).unwrap();
    home.detach(1).unwrap();
    overwrite(&home, &[1], inode(&home, "/inbox/letter10") / BLOCK * BLOCK, &[7; BLOCK as usize]);

    read(&home.attach(1).unwrap().join("inbox/letter10")).unwrap_err();
    home.until("the damage is noticed", || home.status(1).health.damage.is_some());
    if restart(&home, 1, 1).1.is_some() {
        request_full_check(&home, 1, false);
    }

    let (mount, remaining_damage) = restart(&home, 1, 1);
    assert_eq!(remaining_damage, None);
    let mut gone: Vec<_> =
        (0..20).map(|n| format!("inbox/letter{n}")).filter(|it| !mount.join(it).exists()).collect();
    gone.sort();
    assert!(gone.contains(&"inbox/letter10".to_owned()), "{gone:?}");
    assert_eq!(files_lost_in_repair(&home, 1), gone);
}

#[test]
fn damage_on_all_replicas_is_repaired_after_a_snapshot_and_only_once_a_day() {
    let mut home = Home::at_pace(201, 3, SIZE, &[], NEVER);
    let at = inbox(&home) + 500;

    home.attach(1).unwrap();
    request_full_check(&home, 1, false);
    restart(&home, 1, 1);
    assert_eq!(home.status(1).health, Health { checked: Some(Checked::NoDamage), ..Health::default() });
    home.detach(1).unwrap();

    overwrite(&home, &[1, 2, 3], at, b"x");
    assert_eq!(provoke_damage(&home), Damage::Due);

    let (mount, remaining_damage) = restart(&home, 1, 1);
    assert_eq!(remaining_damage, None);
    assert_has_letters(&mount.join("inbox"), 0..3);
    home.detach(1).unwrap();
    home.nodes().into_iter().for_each(|node| home.assert_clean(node));

    overwrite(&home, &[1, 2, 3], at, b"y");
    assert_eq!(provoke_damage(&home), Damage::Unrepaired(Obstacle::Recurring));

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

    provoke_damage(&home);
    let (mount, remaining_damage) = restart(&home, 1, 1);
    assert_eq!(remaining_damage, None);
    assert_has_letters(&mount.join("inbox"), 0..3);
    assert!(!home.status(1).health.has_stale_cache);
    assert_eq!(files_lost_in_repair(&home, 1), [""; 0]);
}

#[test]
fn a_radiator_that_has_not_seen_the_damage_changes_neither_of_two_different_copies() {
    let home = Home::at_pace(203, 2, SIZE, &[], NEVER);
    let at = inbox(&home) + 500;
    overwrite(&home, &[1], at, b"x");
    provoke_damage(&home);

    let (mount, remaining_damage) = restart(&home, 1, 2);
    assert_eq!(remaining_damage, Some(Damage::Unrepaired(Obstacle::ReplicasDiffer)));
    assert_has_letters(&mount.join("inbox"), 0..3);
    assert_eq!([1, 2].map(|node| byte_at(&home.radiators[&node].paths.image(), at)), [b'x', 0]);

    for (accept_loss, remaining_damage) in [(false, remaining_damage), (true, None)] {
        request_full_check(&home, 2, accept_loss);
        assert_eq!(restart(&home, 2, 2).1, remaining_damage);
    }
    assert_has_letters(&restart(&home, 2, 1).0.join("inbox"), 0..3);
}

#[test]
fn severe_damage_is_tried_once_and_then_waits_for_a_full_check() {
    let home = Home::at_pace(204, 2, SIZE, &[], NEVER);
    overwrite(&home, &[1, 2], inbox(&home), &[7; BLOCK as usize]);
    provoke_damage(&home);

    for on in [1, 2] {
        assert_eq!(restart(&home, 1, on).1, Some(Damage::Unrepaired(Obstacle::NeedsFullCheck)));
    }
    assert_eq!([1, 2].map(|node| home.status(node).health.snapshots.len()), [1, 0]);

    request_full_check(&home, 2, false);
    let (mount, remaining_damage) = restart(&home, 2, 2);
    assert_eq!(remaining_damage, None);
    assert_eq!(files_lost_in_repair(&home, 2), ["inbox/ (may lack files)"]);

    let found = std::fs::read_dir(mount.join("lost+found")).unwrap();
    let mut letters: Vec<String> = found.map(|entry| read(&entry.unwrap().path()).unwrap()).collect();
    letters.sort();
    assert!(letters == [0, 1, 2].map(text));
}

#[test]
fn without_room_for_a_snapshot_nothing_is_repaired_until_a_person_accepts_that() {
    let home = Home::at_pace(205, 1, SIZE, &[(1, 50)], NEVER);
    overwrite(&home, &[1], inbox(&home) + 500, b"x");
    provoke_damage(&home);

    // This leaves 2 MiB beside the volume's reserve.
    fill_disk(&home.disks[0], 6 * MIB);

    for accept_loss in [false, true] {
        let (mount, remaining_damage) = restart(&home, 1, 1);
        assert!(
            matches!(remaining_damage, Some(Damage::Unrepaired(Obstacle::NoSnapshot(_)))),
            "{remaining_damage:?}"
        );
        assert_eq!(home.status(1).snapshots, []);
        read(&mount.join("inbox/letter0")).unwrap_err();
        request_full_check(&home, 1, accept_loss);
    }
    assert_has_letters(&restart(&home, 1, 1).0.join("inbox"), 0..3);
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

    request_full_check(&home, 1, false);
    assert_has_letters(&home.wait(attaching).unwrap().unwrap().join("inbox"), 0..3);
}

/// Repairs a damaged folder on radiator 1, and returns the mountpoint.
fn repaired(home: &Home) -> PathBuf {
    overwrite(home, &home.nodes(), inbox(home) + 500, b"x");
    home.attach(1).unwrap();
    request_full_check(home, 1, false);
    let (mount, remaining_damage) = restart(home, 1, 1);
    assert_eq!(remaining_damage, None);
    mount
}

#[test]
fn a_repairs_snapshot_that_is_given_up_stays_listed_until_it_is_removed() {
    let mut home = Home::at_pace(216, 1, SIZE, &[(1, 50)], NEVER);
    repaired(&home);
    let name = home.status(1).health.snapshots[0].clone();

    let filler = fill_disk(&home.disks[0], 3 * MIB);
    home.until("it is given up", || home.status(1).health.given_up.contains_key(&name));
    std::fs::remove_file(filler).unwrap();

    // A check takes a snapshot too, and drops it since it finds nothing.
    request_full_check(&home, 1, false);
    restart(&home, 1, 1);
    home.kill(1);
    home.start(1);
    let health = home.status(1).health;
    assert!(health.snapshots.contains(&name) && health.given_up.contains_key(&name), "{health:?}");
    assert!(lost_files::read(&home.radiators[&1].paths, &name).unwrap().is_some());

    home.wait(home.radiators[&1].control.remove_snapshot(name)).unwrap();
    assert_eq!(home.status(1).health, Health::default());
}

#[test]
fn a_repairs_snapshot_on_any_replica_suspends_the_regular_trim() {
    let mut home = Home::at_pace(217, 2, SIZE, &[(1, 120)], NEVER);
    repaired(&home);
    home.detach(1).unwrap();
    let name = home.status(1).health.snapshots[0].clone();

    home.trim_interval_ms = 100;
    for node in home.nodes() {
        home.quit(node);
        home.start(node);
    }

    let used_bytes = || home.status(1).used_bytes;
    for active in [1, 2] {
        let mount = home.attach(active).unwrap();
        home.until_in_sync(&home.nodes());
        let sync = || rustix::fs::syncfs(File::open(&mount).unwrap()).unwrap();
        std::fs::write(mount.join("film"), vec![1; 20 << 20]).unwrap();
        sync();
        let before = used_bytes();

        std::fs::remove_file(mount.join("film")).unwrap();
        sync();
        std::thread::sleep(std::time::Duration::from_secs(1));
        assert!(used_bytes() >= before, "radiator {active} has trimmed");

        if active == 2 {
            home.wait(home.radiators[&1].control.remove_snapshot(name.clone())).unwrap();
            deliver(&mount, 0..1).unwrap();
            home.until("it trims again", || used_bytes() < before - 10 * MIB);
        }
        home.detach(active).unwrap();
    }
}

#[test]
fn a_repairs_snapshot_outlives_a_later_rehearsal_that_would_fill_the_disk() {
    let mut home = Home::at_pace(218, 1, SIZE, &[(1, 50)], NEVER);
    repaired(&home);
    home.detach(1).unwrap();

    // The overlay stays full for long enough that the process looks at its snapshots.
    let tools = home.root.path().join("tools");
    let script = r#"#!/bin/sh
        for device; do :; done
        dd if=/dev/zero of="$device" bs=1M count=16 conv=fsync
        sleep 2"#;
    std::fs::create_dir(&tools).unwrap();
    std::fs::write(tools.join("e2fsck"), script).unwrap();
    std::fs::set_permissions(tools.join("e2fsck"), PermissionsExt::from_mode(0o755)).unwrap();

    home.tools = Some(tools);
    home.quit(1);
    home.start(1);
    home.attach(1).unwrap();
    // This leaves 2 MiB beside the volume's reserve.
    fill_disk(&home.disks[0], 6 * MIB);

    request_full_check(&home, 1, false);
    let remaining_damage = restart(&home, 1, 1).1;
    assert!(
        matches!(remaining_damage, Some(Damage::Unrepaired(Obstacle::NoSnapshot(_)))),
        "{remaining_damage:?}"
    );
    let health = home.status(1).health;
    assert!(health.snapshots.len() == 1 && health.given_up.is_empty(), "{health:?}");
}
