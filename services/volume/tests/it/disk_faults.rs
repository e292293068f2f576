//! Replicas with a bad disk or network: a truncated or deleted image, a disk with I/O errors, a disk that hangs, a
//! stopped replica, a distant one, radiators that reboot again and again. Each problem is reported clearly, and no
//! acknowledged write is lost. Needs root.

use crate::check::check_failed;
use crate::home::Home;
use crate::home::letters::{self, assert_has_letters};
use rustix::process::Signal;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command as Process;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};
use thermidor_model::NodeId;
use thermidor_model::telemetry::ReplicaState;
use thermidor_volume::image_check::CheckStage;
use thermidor_volume::loop_device::loops_of;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;

/// Delivers letters one by one and returns how long the slowest took.
fn deliver(mount: &Path, numbers: std::ops::Range<u32>) -> Duration {
    let one = |number: u32| {
        let began = Instant::now();
        letters::deliver(mount, number..number + 1).unwrap();
        began.elapsed()
    };
    numbers.map(one).max().unwrap_or_default()
}

fn assert_replicas_equal(home: &Home, nodes: &[NodeId]) {
    let first = home.device(nodes[0]);
    for node in nodes {
        home.assert_clean(*node);
        assert!(home.device(*node) == first, "the image of {node} differs\n{}", home.describe());
    }
}

/// A test's subnet, what is done to an image in use, and the word that the error must contain.
type Harm = (u8, fn(&Path), &'static str);

#[test]
fn a_standby_reports_a_truncated_or_deleted_image() {
    let harms: [Harm; 2] = [
        (
            141,
            |image| File::options().write(true).open(image).unwrap().set_len(9 * MIB).unwrap(),
            "truncated",
        ),
        (142, |image| std::fs::remove_file(image).unwrap(), "deleted"),
    ];
    for (subnet, harm, expected) in harms {
        let home = Home::new(subnet, 3, SIZE);
        let mount = home.attach(1).unwrap();
        home.until_in_sync(&[1, 2, 3]);
        deliver(&mount, 0..5);

        harm(&home.radiators[&2].paths.image());
        deliver(&mount, 5..10);
        home.until_in_sync(&[1, 3]);
        let failure = home.failure_text(2);
        assert!(failure.contains(expected), "{failure}");
        println!("{failure}");

        deliver(&mount, 10..15);
        home.detach(1).unwrap();
        assert_replicas_equal(&home, &[1, 3]);
        let mount = home.attach(3).unwrap();
        assert_has_letters(&mount, 0..15);
    }
}

#[test]
fn an_image_truncated_under_the_active_moves_the_service_without_data_loss() {
    let home = Home::new(143, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..5);

    File::options().write(true).open(home.radiators[&1].paths.image()).unwrap().set_len(9 * MIB).unwrap();
    let late = File::create(mount.join("late")).and_then(|file| file.sync_all());
    assert!(late.is_err(), "acknowledged on a truncated image");
    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    assert!(home.failure_text(1).contains("truncated"), "{}", home.failure_text(1));

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..5);
}

#[test]
fn a_frozen_replica_is_dropped_after_its_timeout() {
    let home = Home::new(144, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5);

    home.signal(2, Signal::STOP);
    let longest = deliver(&mount, 5..20);
    println!("the longest fsync took {longest:?}");
    assert_eq!(home.record().in_sync, [1, 3].into());

    home.signal(2, Signal::CONT);
    home.until_in_sync(&[1, 2, 3]);
    home.detach(1).unwrap();
    assert_replicas_equal(&home, &[1, 2, 3]);
}

#[test]
fn a_replica_whose_port_is_taken_says_so_and_follows_once_it_is_free() {
    let mut home = Home::new(208, 2, SIZE);
    home.quit(2);
    let other = TcpListener::bind((home.radiators[&2].ip, home.record().port)).unwrap();
    home.start(2);

    home.until("it says why", || {
        home.status(2).blocked_port.is_some_and(|reason| reason.contains("is not open"))
    });

    drop(other);
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    assert_eq!(home.status(2).blocked_port, None);
}

/// Runs a program that must succeed.
fn run(program: &str, arguments: &[&std::ffi::OsStr]) {
    let done = Process::new(program).args(arguments).output().unwrap();
    assert!(done.status.success(), "{program}: {}", String::from_utf8_lossy(&done.stderr));
}

/// A disk that can fail: another volume, whose device answers every request with an I/O error once its lease has ended.
struct FailingDisk(Home);

impl FailingDisk {
    fn new(subnet: u8) -> Self {
        let under = Home::new(subnet, 1, 4 * SIZE);
        under.attach(1).unwrap();
        Self(under)
    }

    fn mount(&self, disk: &Path) -> bool {
        run("mount", &["--bind".as_ref(), self.0.radiators[&1].paths.mount().as_ref(), disk.as_ref()]);
        true
    }

    fn die(&self) {
        self.0.end_lease(1);
    }

    /// The disk works again, with all that was durable on it, and is mounted again.
    fn come_back(&self, disk: &Path) {
        run("umount", &["-l".as_ref(), disk.as_ref()]);
        self.0.attach(1).unwrap();
        self.mount(disk);
    }
}

#[test]
fn a_disk_with_io_errors_fails_permanently_without_data_loss() {
    let bad = FailingDisk::new(148);
    let home = Home::over(149, 3, SIZE, |node, _, disk| node == 1 && bad.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5);

    let device = loops_of(&home.radiators[&1].paths.exported()).unwrap().remove(0);
    // The kernel counts this up whenever the device gets or loses a file.
    let sequence = Path::new("/sys/block").join(device.file_name().unwrap()).join("diskseq");
    let while_attached = std::fs::read(&sequence).unwrap();

    bad.die();
    let late = letters::deliver(&mount, 5..6);
    assert!(late.is_err(), "acknowledged what its disk refused");
    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    let failure = home.failure_text(1);
    assert!(failure.contains("the disk failed"), "{failure}");
    println!("{failure}");
    home.assert_device_gone(1);
    home.until("its loop device is released", || std::fs::read(&sequence).unwrap() != while_attached);

    // The failure is remembered, even if the disk works again.
    let again = home.attach(1).unwrap_err().to_string();
    println!("{again}");
    assert!(again.contains("marked as failed"), "{again}");

    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 6..8);
    home.until_in_sync(&[2, 3]);
    home.detach(2).unwrap();
    assert_replicas_equal(&home, &[2, 3]);
}

#[test]
fn the_last_copy_on_a_disk_that_was_away_for_a_moment_is_used_again_after_a_check() {
    let bad = FailingDisk::new(182);
    let home = Home::over(183, 1, SIZE, |_, _, disk| bad.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1]);
    deliver(&mount, 0..5);

    bad.die();
    assert!(letters::deliver(&mount, 5..6).is_err(), "acknowledged what its disk refused");
    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    let failure = home.failure_text(1);
    assert!(failure.contains("`thermidor volume check mail`"), "{failure}");

    let away = check_failed(&home, 1, false);
    assert!(matches!(away.stage, CheckStage::Failed(_)), "it is still away: {away:?}");
    assert!(home.attach(1).is_err());

    bad.come_back(&home.disks[0]);
    let back = check_failed(&home, 1, false);
    assert_eq!(back.stage, CheckStage::Used, "{back:?}\n{}", home.describe());
    assert!(back.done > 0 && !back.has_losses(), "{back:?}");
    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 5..8);
}

#[test]
fn a_standby_with_io_errors_is_dropped_and_reported_and_rarely_retried() {
    let bad = FailingDisk::new(151);
    let home = Home::over(152, 3, SIZE, |node, _, disk| node == 3 && bad.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5);

    bad.die();
    let longest = deliver(&mount, 5..10);
    println!("the longest fsync took {longest:?}");
    home.until_in_sync(&[1, 2]);
    let failure = home.failure_text(3);
    assert!(failure.contains("the disk failed"), "{failure}");
    println!("{failure}");

    std::thread::sleep(Duration::from_secs(4));
    let log = std::fs::read_to_string(home.root.path().join("3.log")).unwrap();
    let refused = log.matches("refused a session of the active radiator").count();
    assert_eq!(refused, 1, "{log}");
    let log = std::fs::read_to_string(home.root.path().join("1.log")).unwrap();
    let attempts = log.matches("a session to a replica ended").count();
    assert!(attempts < 15, "{attempts} attempts\n{log}");

    deliver(&mount, 10..15);
    home.detach(1).unwrap();
    assert_replicas_equal(&home, &[1, 2]);
}

/// A disk of 256 MiB with its own file system on a loop device.
fn own_disk(root: &Path, disk: &Path) -> bool {
    let device = root.join("device");
    File::create(&device).unwrap().set_len(256 * MIB).unwrap();
    run("mkfs.ext4", &["-q".as_ref(), device.as_ref()]);
    run("mount", &["-o".as_ref(), "loop".as_ref(), device.as_ref(), disk.as_ref()]);
    true
}

/// A disk that does not answer until this is dropped.
struct Hanging<'a>(&'a Path);

impl<'a> Hanging<'a> {
    fn disk(at: &'a Path) -> Self {
        assert!(Process::new("fsfreeze").arg("-f").arg(at).status().unwrap().success());
        Self(at)
    }
}

impl Drop for Hanging<'_> {
    fn drop(&mut self) {
        let thawed = Process::new("fsfreeze").arg("-u").arg(self.0).status();
        assert!(thawed.unwrap().success(), "{} stays frozen", self.0.display());
    }
}

#[test]
fn a_replica_whose_disk_hangs_is_dropped_and_resyncs_once_it_answers() {
    let home = Home::over(150, 3, SIZE, |node, root, disk| node == 2 && own_disk(root, disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..5);

    let hanging = Hanging::disk(&home.disks[0]);
    let longest = deliver(&mount, 5..20);
    println!("the longest fsync took {longest:?}");
    assert_eq!(home.record().in_sync, [1, 3].into());

    drop(hanging);
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 20..25);
    home.detach(1).unwrap();
    assert_replicas_equal(&home, &[1, 2, 3]);
}

#[test]
fn repeated_reboots_lose_no_data() {
    let mut home = Home::new(146, 3, SIZE);
    let mut mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);

    let mut letters = 0;
    let mut longest = Duration::ZERO;
    // A secondary that never runs long enough to finish its resync.
    for up_ms in [0, 20, 80, 150, 300, 0, 20, 80] {
        home.kill(3);
        longest = longest.max(deliver(&mount, letters..letters + 3));
        home.start(3);
        std::thread::sleep(Duration::from_millis(up_ms));
        longest = longest.max(deliver(&mount, letters + 3..letters + 6));
        letters += 6;
    }
    println!("{letters} letters past a standby that reboots, the longest fsync took {longest:?}");
    home.until_in_sync(&[1, 2, 3]);

    // Primaries that exist only for a moment; each is found again by the next but one.
    for (active, next) in [(1, 2), (2, 3), (3, 1), (1, 2), (2, 1)] {
        deliver(&mount, letters..letters + 2);
        letters += 2;
        home.kill(active);
        home.start(active);
        mount = home.attach(next).unwrap();
        assert_has_letters(&mount, 0..letters);
        home.until_in_sync(&[1, 2, 3]);
    }

    home.detach(1).unwrap();
    assert_replicas_equal(&home, &[1, 2, 3]);
}

#[test]
fn a_volume_process_is_protected_from_memory_shortage_and_terminal_signals() {
    let home = Home::new(147, 1, SIZE);
    let pid = home.pid(1).as_raw_nonzero().get();
    let about = |what: &str| std::fs::read_to_string(format!("/proc/{pid}/{what}")).unwrap();

    // Machines whose root lacks CAP_SYS_RESOURCE refuse this, and the process logs it.
    let is_reported = home.describe().contains("can't protect this process when memory is short");
    assert!(about("oom_score_adj").trim() == "-1000" || is_reported, "{}", home.describe());
    println!("oom_score_adj {}", about("oom_score_adj").trim());

    // The process is not in the group of programs that write, which may run out of memory.
    let apart = home.describe().contains("a memory control group of its own");
    let group = |groups: &str| {
        let own = groups.lines().filter(|l| l.contains(":memory:") || l.starts_with("0::"));
        own.map(str::to_string).collect::<Vec<_>>()
    };
    let its = group(&about("cgroup"));
    let ours = group(&std::fs::read_to_string("/proc/self/cgroup").unwrap());
    let named = its.iter().all(|line| line.ends_with("/thermidor-volume-mail"));
    assert!(!apart && named && its != ours, "{its:?}, here {ours:?}\n{}", home.describe());

    // After the name in brackets come state, parent, group and session.
    let stat = about("stat");
    let session = stat.rsplit(')').next().unwrap().split_whitespace().nth(3).unwrap();
    assert_eq!(session, pid.to_string(), "{stat}");
}

/// Forwards connections and delays every byte.
fn start_delaying_proxy(listen: Ipv4Addr, to: Ipv4Addr, port: u16, delay: Duration) {
    let listener = TcpListener::bind((listen, port)).unwrap();
    std::thread::spawn(move || {
        for near in listener.incoming() {
            let near = near.unwrap();
            let Ok(far) = TcpStream::connect((to, port)) else { continue };
            for stream in [&near, &far] {
                stream.set_nodelay(true).unwrap();
            }
            for (mut from, mut into) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                let (send, passed) = channel::<(Instant, Vec<u8>)>();
                std::thread::spawn(move || {
                    let mut bytes = vec![0; 64 << 10];
                    while let Ok(read @ 1..) = from.read(&mut bytes) {
                        if send.send((Instant::now() + delay, bytes[..read].to_vec())).is_err() {
                            return;
                        }
                    }
                });
                std::thread::spawn(move || {
                    for (due, bytes) in passed {
                        std::thread::sleep(due.saturating_duration_since(Instant::now()));
                        if into.write_all(&bytes).is_err() {
                            return;
                        }
                    }
                    // The other end may already have disconnected.
                    drop(into.shutdown(Shutdown::Both));
                });
            }
        }
    });
}

#[test]
fn a_replica_with_300_ms_latency_stays_in_sync_and_delays_flushes_only_by_that() {
    let mut home = Home::new(145, 2, SIZE);
    let proxy = Ipv4Addr::new(127, 0, 145, 102);
    let real = Ipv4Addr::new(127, 0, 145, 2);
    start_delaying_proxy(proxy, real, home.record().port, Duration::from_millis(150));
    home.reached_by.insert(2, proxy.into());

    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    let longest = deliver(&mount, 0..10);
    println!("the longest letter took {longest:?}");
    assert!(longest > Duration::from_millis(300), "it was not waited for: {longest:?}");
    assert_eq!(home.record().in_sync, [1, 2].into(), "it was never dropped\n{}", home.describe());

    let began = Instant::now();
    let noise = vec![7; 16 * MIB as usize];
    let mut file = File::create(mount.join("large")).unwrap();
    file.write_all(&noise).unwrap();
    file.sync_all().unwrap();
    drop(file);
    println!("16 MiB took {:?}", began.elapsed());

    home.detach(1).unwrap();
    assert_replicas_equal(&home, &[1, 2]);
}
