//! Volume processes with real FUSE, loop devices and ext4, and what they do when something breaks. Needs root.

mod costs;
mod idle;
mod in_use;
mod pause;
mod resync;

use crate::home::letters::{assert_has_letters, deliver, read, write_synced};
use crate::home::{Home, TIMEOUT};
use rustix::process::Signal;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use thermidor_fence::volume_locks::ServiceVolumes;
use thermidor_host::mountinfo;
use thermidor_model::Outcome;
use thermidor_model::telemetry::ReplicaState;
use thermidor_volume::control::VolumeControl;
use thermidor_volume::loop_device;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;

/// Checks that after a planned detach every replica has the same device, without errors.
fn assert_replicas_equal(home: &Home) {
    let nodes = home.nodes();
    let first = home.device(nodes[0]);
    for node in &nodes {
        home.assert_device_gone(*node);
        home.assert_clean(*node);
        let other = home.device(*node);
        let differs = (0..first.len() / 4096)
            .find(|b| first[b * 4096..(b + 1) * 4096] != other[b * 4096..(b + 1) * 4096]);
        assert_eq!(differs, None, "block of radiator {node} differs\n{}", home.describe());
    }
}

#[test]
fn one_replica_stores_files_and_cleans_up_after_detaching() {
    let mut home = Home::new(101, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..3).unwrap();
    assert_eq!(home.status(1).state, ReplicaState::Active);
    assert_eq!(home.wait(home.radiators[&1].control.attach(1, 1)).unwrap(), mount, "attached already");

    home.detach(1).unwrap();
    home.assert_device_gone(1);
    home.assert_clean(1);
    assert!(File::create(mount.join("stray")).is_err(), "an unmounted mountpoint takes no files");

    assert_eq!(home.attach(1).unwrap(), mount);
    assert_has_letters(&mount, 0..3);
    home.quit(1);
    home.assert_device_gone(1);
}

#[test]
fn a_crashed_active_needs_a_new_epoch() {
    let mut home = Home::new(102, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..3).unwrap();

    home.kill(1);
    home.start(1);
    home.assert_device_gone(1);
    let again = home.wait(home.radiators[&1].control.attach(1, 1)).unwrap_err();
    assert_eq!(again.to_string(), "volume mail: epoch 1 was already used");

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..3);
}

#[test]
fn a_volume_is_attached_only_while_the_lease_is_valid() {
    let home = Home::new(103, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..2).unwrap();

    let mut open = File::create(mount.join("open")).unwrap();
    home.end_lease(1);
    let late = open.write_all(b"late").and_then(|()| open.sync_all());
    assert!(late.is_err(), "acknowledged without a lease");
    drop(open);

    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    home.assert_device_gone(1);
    assert!(home.status(1).fenced.unwrap().contains("lease"));
    let refused = home.wait(home.radiators[&1].control.attach(1, 1)).unwrap_err();
    assert_eq!(refused.to_string(), "volume mail: this radiator may not run mail now");

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..2);
    assert!(!read(&mount.join("open")).unwrap_or_default().contains("late"));
}

#[test]
fn three_replicas_are_identical_after_a_move() {
    let home = Home::new(104, 3, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..5).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 5..20).unwrap();

    for number in 0..4 {
        std::fs::remove_file(mount.join(format!("letter{number}"))).unwrap();
    }
    let trimmed = Command::new("fstrim").arg(&mount).status().unwrap();
    assert!(trimmed.success());

    let status = home.status(1);
    assert_eq!(status.in_sync, home.record().in_sync);
    assert!(status.replicas.values().all(|r| r.connected && r.counted), "{status:?}");
    home.until("the others follow", || home.status(2).state == ReplicaState::Following);

    home.detach(1).unwrap();
    assert_replicas_equal(&home);

    let mount = home.attach(3).unwrap();
    assert_has_letters(&mount, 4..20);
    deliver(&mount, 20..22).unwrap();
    home.detach(3).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn a_killed_replica_is_dropped_and_resynced() {
    let mut home = Home::new(105, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5).unwrap();

    home.kill(2);
    deliver(&mount, 5..15).unwrap();
    home.until_in_sync(&[1, 3]);
    deliver(&mount, 15..25).unwrap();

    home.start(2);
    deliver(&mount, 25..30).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..30);
}

/// Returns the private memory of a process in KiB.
fn own_memory_kib(pid: rustix::process::Pid) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn repeated_attaching_does_not_leak_memory() {
    let home = Home::new(121, 2, SIZE);

    let mut seen = Vec::new();
    for round in 0..16 {
        let mount = home.attach(1).unwrap();
        home.until_in_sync(&[1, 2]);
        deliver(&mount, round..round + 3).unwrap();
        home.detach(1).unwrap();
        seen.push(own_memory_kib(home.pid(1)));
    }

    // Memory that is allocated once may stay; memory that leaks at each attach would add up.
    let early = seen[..4].iter().max().unwrap();
    let late = seen[12..].iter().min().unwrap();
    assert!(*late < early + 16 * 1024, "KiB after each round: {seen:?}");
}

#[test]
fn a_session_ends_when_its_member_is_refused() {
    let home = Home::new(191, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5).unwrap();

    // Replica 2 learns that member 1 has left, and accepts nothing more from it.
    home.refuse(2, 1, true);
    deliver(&mount, 5..10).unwrap();
    home.until_in_sync(&[1, 3]);
    deliver(&mount, 10..15).unwrap();

    home.refuse(2, 1, false);
    home.until_in_sync(&[1, 2, 3]);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn a_change_of_the_in_sync_set_during_an_attach_applies_at_once() {
    let mut home = Home::new(119, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5).unwrap();

    home.kill(1);
    // The home removes the failed replica itself, while the next primary is attached with the old record.
    let (attaching, epoch) = home.begin_to_attach(2).unwrap();
    let dropped = home.drop_from_set(1);
    assert!(matches!(dropped, Outcome::Set(_)), "{dropped:?}");
    home.until("the new record is taken", || home.configure(2).is_ok());

    let mount = home.wait(attaching).unwrap().unwrap();
    assert_eq!((home.record().epoch, home.status(2).epoch), (epoch, epoch));
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 5..8).unwrap();
}

#[test]
fn a_late_record_does_not_replace_a_newer_one() {
    let home = Home::new(122, 2, SIZE);
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    let late = home.record();
    assert!(matches!(home.drop_from_set(2), Outcome::Set(_)));
    let newer = home.record();

    home.configure_as(1, newer.clone()).unwrap();
    home.configure_as(1, late.clone()).unwrap();
    assert!(home.status(1).set_version >= newer.set_version, "{} was taken back", newer.set_version);
}

/// Returns the locks that the ingress sees for the first epoch, on the radiator with this mountpoint.
fn first_locks(mount: &std::path::Path) -> ServiceVolumes {
    ServiceVolumes::open(mount.ancestors().nth(3).unwrap(), "mail", 1).unwrap()
}

#[test]
fn synced_data_survives_a_killed_active() {
    let mut home = Home::new(106, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..20).unwrap();

    // The kill comes during a write that nothing waits for.
    std::fs::write(mount.join("unsynced"), vec![5; 3 * MIB as usize]).unwrap();
    home.kill(1);
    assert!(!first_locks(&mount).are_served(), "the service's clients are cut off");

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..20);
    deliver(&mount, 20..25).unwrap();

    home.start(1);
    home.assert_device_gone(1);
    home.until_in_sync(&[1, 2, 3]);
    home.detach(2).unwrap();
    assert_replicas_equal(&home);

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..25);
}

#[test]
fn a_frozen_active_gets_nothing_acknowledged_after_its_lease() {
    let home = Home::new(107, 2, SIZE);
    let old = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&old, 0..5).unwrap();

    home.signal(1, Signal::STOP);
    let (sender, receiver) = channel();
    let stale = old.join("stale");
    let writer = std::thread::spawn(move || drop(sender.send(write_synced(&stale, "stale"))));

    let new = home.attach(2).unwrap();
    assert_has_letters(&new, 0..5);
    deliver(&new, 5..8).unwrap();

    // The watchdog releases the writer although the process cannot.
    let outcome = receiver.recv_timeout(TIMEOUT).unwrap_or_else(|e| {
        home.signal(1, Signal::CONT);
        panic!("the writer hangs: {e}\n{}", home.describe())
    });
    assert!(outcome.is_err(), "a frozen active acknowledged");
    writer.join().unwrap();

    home.signal(1, Signal::CONT);
    home.until("the old active follows", || {
        home.configure_all();
        home.status(1).state == ReplicaState::Following
    });
    home.until_in_sync(&[1, 2]);
    assert!(read(&new.join("stale")).is_err());

    home.detach(2).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn missing_foreign_and_truncated_images_are_unchanged_and_not_in_sync() {
    let mut home = Home::new(108, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..2).unwrap();
    home.detach(1).unwrap();

    let ours = home.radiators[&2].paths.image();
    let other = home.radiators[&1].paths.image();
    let aside = ours.with_extension("test");
    home.quit(2);
    std::fs::rename(&ours, &aside).unwrap();
    home.launch(2);

    for (put, expected) in [(None, "missing"), (Some(&other), "another disk"), (Some(&aside), "truncated")] {
        if let Some(from) = put {
            let source = File::open(from).unwrap();
            io::copy(&mut &source, &mut File::create(&ours).unwrap()).unwrap();
        }
        if expected == "truncated" {
            File::options().write(true).open(&ours).unwrap().set_len(9 * MIB).unwrap();
        }

        let refused = home.configure(2).unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
        assert!(home.failure_text(2).contains(expected));
        assert_eq!(ours.exists(), put.is_some());
        let attached = home.wait(home.radiators[&2].control.attach(1, 1)).unwrap_err();
        assert!(attached.to_string().contains(expected), "{attached}");
    }

    std::fs::rename(&aside, &ours).unwrap();
    home.configure(2).unwrap();
    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..2);
}

#[test]
fn a_full_disk_ends_the_active_and_loses_nothing() {
    let home = Home::on_disks(109, 2, SIZE, &[(1, 16)]);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..5).unwrap();

    let fill = || {
        let mut file = File::create(mount.join("large"))?;
        let noise: Vec<u8> = (0..MIB as u32).map(|n| n.wrapping_mul(2_654_435_761) as u8 | 1).collect();
        (0..30).try_for_each(|_| file.write_all(&noise))?;
        file.sync_all()
    };

    let locks = first_locks(&mount);
    assert!(locks.are_served());
    assert!(fill().is_err(), "a full disk acknowledged");
    assert!(!locks.are_served(), "clients are cut off before the service sees an error");

    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    assert!(home.failure_text(1).contains("the disk is full"), "{}", home.failure_text(1));
    assert!(home.status(1).report().disk_full);
    assert!(deliver(&mount, 9..10).is_err());
    home.assert_device_gone(1);
    let again = home.attach(1).unwrap_err().to_string();
    assert!(again.contains("the disk is full"), "{again}");

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..5);
}

#[test]
fn a_replica_with_a_full_disk_is_dropped() {
    let home = Home::on_disks(110, 2, SIZE, &[(2, 16)]);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    let noise: Vec<u8> = (0..25 * MIB as u32).map(|n| n.wrapping_mul(2_654_435_761) as u8 | 1).collect();
    let mut file = File::create(mount.join("large")).unwrap();
    file.write_all(&noise).unwrap();
    file.sync_all().unwrap();
    drop(file);

    home.until_in_sync(&[1]);
    // It is not in the in-sync set, so it does not count as failed: it waits for space and reports that.
    home.until("it says why", || {
        home.status(2).growth_error.is_some_and(|reason| reason.contains("the disk is full"))
    });

    deliver(&mount, 0..5).unwrap();
    home.detach(1).unwrap();
    home.assert_clean(1);
}

/// Starts a process in its own mount namespace, with a copy of every mount.
fn spawn_in_mount_namespace(propagation: &str) -> std::process::Child {
    let mut child = Command::new("unshare")
        .args(["-m", "--propagation", propagation, "sh", "-c", "echo here; exec sleep 600"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = [0; 5];
    child.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    child
}

#[test]
fn a_copy_of_the_mount_in_another_namespace_blocks_detaching_and_is_reported() {
    let home = Home::new(111, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..2).unwrap();

    let mut holder = spawn_in_mount_namespace("private");
    let held = home.detach(1);
    holder.kill().unwrap();
    holder.wait().unwrap();
    let message = held.unwrap_err().to_string();
    assert!(message.contains("another mount namespace"), "{message}");

    home.detach(1).unwrap();
    home.assert_device_gone(1);

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..2);
    let mut follower = spawn_in_mount_namespace("slave");
    let done = home.detach(1);
    follower.kill().unwrap();
    follower.wait().unwrap();
    done.unwrap();
    home.assert_device_gone(1);
}

#[test]
fn a_volume_in_use_stays_attached_until_force_is_used() {
    let home = Home::new(112, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..2).unwrap();

    let open = File::open(mount.join("letter1")).unwrap();
    assert!(home.detach(1).is_err());
    deliver(&mount, 2..3).unwrap();

    home.wait(home.radiators[&1].control.detach(true)).unwrap();
    drop(open);
    home.until("nothing is left", || {
        loop_device::loops_of(&home.radiators[&1].paths.exported()).unwrap().is_empty()
    });
    home.assert_device_gone(1);

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..3);
}

/// A memory cgroup with a limit, of the version that this machine has.
struct LimitedCgroup(PathBuf);

impl LimitedCgroup {
    fn new(limit_bytes: u64) -> Option<Self> {
        let name = format!("thermidor-volume-test-{}", std::process::id());
        for (root, limit) in [("memory", "memory.limit_in_bytes"), ("", "memory.max")] {
            let dir = Path::new("/sys/fs/cgroup").join(root);
            let group = dir.join(&name);
            let controls = root == "memory" && dir.join(limit).exists()
                || std::fs::read_to_string(dir.join("cgroup.subtree_control"))
                    .is_ok_and(|c| c.contains("memory"));
            if controls && std::fs::create_dir(&group).is_ok() {
                let group = Self(group);
                std::fs::write(group.0.join(limit), limit_bytes.to_string()).unwrap();
                return Some(group);
            }
        }
        None
    }
}

impl Drop for LimitedCgroup {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir(&self.0) {
            eprintln!("{} is left: {e}", self.0.display());
        }
    }
}

#[test]
fn a_writer_short_of_memory_is_slow_but_does_not_hang() {
    let group = LimitedCgroup::new(16 * MIB).expect("a memory cgroup");
    let home = Home::new(113, 2, 256 * MIB);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    let script = format!(
        "echo $$ > {}/cgroup.procs && exec timeout -s KILL 120 dd if=/dev/zero of={} bs=1M count=150 conv=fsync",
        group.0.display(),
        mount.join("large").display()
    );
    let done = Command::new("sh").args(["-c", &script]).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn invalid_input_at_port_and_socket_changes_nothing() {
    let home = Home::new(114, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    for node in [1, 2] {
        let radiator = &home.radiators[&node];
        let mut stream = std::net::TcpStream::connect((radiator.ip, home.record().port)).unwrap();
        // The refusal may arrive before everything is sent.
        drop(stream.write_all(&[0x5a; 100_000]));

        let socket = radiator.paths.dir.ancestors().nth(2).unwrap().join("volume-mail.sock");
        let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
        stream.write_all(b"{\"Attach\":{\"epoch\":\"all\"}}\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains("invalid request"), "{response}");
    }

    deliver(&mount, 0..3).unwrap();
    assert_eq!(home.record().in_sync.len(), 2);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn a_volume_process_survives_its_daemon_and_ends_on_request() {
    let mut home = Home::new(115, 1, SIZE);
    home.quit(1);
    let log = home.radiators[&1].paths.dir.join("log");
    let command = home.command(1);

    let daemon = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    daemon.block_on(async { VolumeControl::spawn(&command, &log).unwrap() });
    drop(daemon);

    home.until("it is found by its socket", || home.configure(1).is_ok());
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..2).unwrap();

    let pid = rustix::process::Pid::from_raw(home.status(1).pid as i32).unwrap();
    assert_eq!(rustix::process::getsid(Some(pid)).unwrap(), pid, "it leads a session of its own");
    rustix::process::kill_process(pid, Signal::TERM).unwrap();
    home.until("it has left", || !home.wait(home.radiators[&1].control.is_running()));
    home.until("its mounts are gone", || {
        let paths = &home.radiators[&1].paths;
        mountinfo::all().unwrap().iter().all(|m| !m.point.starts_with(&paths.dir))
    });
    home.assert_device_gone(1);
}
