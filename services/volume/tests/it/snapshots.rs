//! Snapshots of real volume processes while mail is written: they are exact on the primary and on a secondary, in spite
//! of kills, full disks and failovers. Needs root.

use crate::home::Home;
use crate::home::letters::text;
use rustix::process::Signal;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use thermidor_host::mountinfo;
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{NodeId, SnapshotName};
use thermidor_volume::control::VolumeControl;
use thermidor_volume::file_system::FileSystem;
use thermidor_volume::loop_device::{VolumePaths, loops_of};
use thermidor_volume::snapshot::{SnapshotMethod, SnapshotView};

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;
/// A write is sent together with the next frame, or after this time.
const SENT_WITHIN: Duration = Duration::from_millis(400);

fn name(text: &str) -> SnapshotName {
    SnapshotName::new(text).unwrap()
}

fn deliver(mount: &Path, number: u32) -> std::io::Result<()> {
    let mut file = File::create(mount.join(format!("letter{number}")))?;
    file.write_all(text(number).as_bytes())?;
    file.sync_all()?;

    // Overwritten in place again and again, which would reveal a copy-on-write that came too late.
    let board = File::options().create(true).write(true).truncate(false).open(mount.join("board"))?;
    board.write_all_at(&number.to_le_bytes(), 0)?;
    board.write_all_at(&[number as u8; 200_000], 4096)?;
    board.sync_all()?;
    File::open(mount)?.sync_all()
}

/// A writer that runs in the background.
struct Writer {
    begun: Arc<AtomicU32>,
    done: Arc<AtomicU32>,
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    fn start(mount: &Path) -> Self {
        Self::resume(mount, 0)
    }

    /// Continues from a letter; all earlier ones exist.
    fn resume(mount: &Path, from: u32) -> Self {
        let begun = Arc::new(AtomicU32::new(from));
        let done = Arc::new(AtomicU32::new(from));
        let ended = Arc::<AtomicBool>::default();

        let thread_begun = begun.clone();
        let thread_done = done.clone();
        let thread_ended = ended.clone();
        let mount = mount.to_path_buf();

        let thread = std::thread::spawn(move || {
            for number in from.. {
                if thread_ended.load(Ordering::SeqCst) {
                    return;
                }
                thread_begun.store(number + 1, Ordering::SeqCst);
                if deliver(&mount, number).is_err() {
                    return;
                }
                thread_done.store(number + 1, Ordering::SeqCst);
            }
        });
        Self { begun, done, ended, thread: Some(thread) }
    }

    fn done(&self) -> u32 {
        self.done.load(Ordering::SeqCst)
    }

    fn wait_for_more(&self, home: &Home, more: u32) {
        let goal = self.done() + more;
        home.until("the writer goes on", || self.done() >= goal);
    }

    fn end(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
    }
}

/// A snapshot, and the letters between which it was taken.
struct Taken {
    node: NodeId,
    view: SnapshotView,
    /// All letters below this number were fsynced before.
    before: u32,
    /// No letter from this number on was begun.
    after: u32,
}

fn take(home: &Home, writer: &Writer, node: NodeId, text: &str) -> Taken {
    let before = writer.done();
    let view = home.wait(home.radiators[&node].control.take_snapshot(name(text)));
    let view = view.unwrap_or_else(|e| panic!("{text} on {node}: {e}\n{}", home.describe()));
    let after = writer.begun.load(Ordering::SeqCst);
    eprintln!(
        "{text} on {node}: {} held writes for {} us, letters {before}..{after}",
        view.method, view.held_us
    );
    Taken { node, view, before, after }
}

fn control(home: &Home, node: NodeId) -> &VolumeControl {
    &home.radiators[&node].control
}

fn mount(home: &Home, taken: &Taken) -> PathBuf {
    let mounted = home.wait(control(home, taken.node).mount_snapshot(taken.view.name.clone()));
    mounted.unwrap_or_else(|e| panic!("{:?}: {e}\n{}", taken.view, home.describe()))
}

/// Checks the mounted snapshot: every letter fsynced before it, none begun after it, and no error in the file system.
fn assert_exact(taken: &Taken, point: &Path) {
    for number in 0..taken.before {
        let mut found = String::new();
        File::open(point.join(format!("letter{number}"))).unwrap().read_to_string(&mut found).unwrap();
        assert!(found == text(number), "letter {number} of {:?}", taken.view);
    }

    for entry in std::fs::read_dir(point).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        if let Some(number) = file.strip_prefix("letter") {
            assert!(number.parse::<u32>().unwrap() < taken.after, "{file} is later than {:?}", taken.view);
        }
    }

    if taken.before > 0 {
        let mut number = [0; 4];
        File::open(point.join("board")).unwrap().read_exact_at(&mut number, 0).unwrap();
        let number = u32::from_le_bytes(number);
        assert!((taken.before - 1..taken.after).contains(&number), "the board shows {number}");
    }

    assert!(File::create(point.join("mine")).is_err(), "a snapshot took a file");
    let devices = loops_of(&point.parent().unwrap().join("fuse/device")).unwrap();
    let checked = Command::new("e2fsck").arg("-fn").arg(&devices[0]).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stdout));
}

/// Mounts the snapshot for the same check.
fn check(home: &Home, taken: &Taken) {
    let point = mount(home, taken);
    assert_exact(taken, &point);
    home.wait(control(home, taken.node).unmount_snapshot(taken.view.name.clone())).unwrap();
    assert_unmounted(home, taken);
}

fn assert_unmounted(home: &Home, taken: &Taken) {
    let paths = home.radiators[&taken.node].paths.snapshot(&taken.view.name);
    assert!(loops_of(&paths.exported()).unwrap().is_empty());
    assert!(mountinfo::all().unwrap().iter().all(|m| !m.point.starts_with(&paths.dir)));
}

fn lost(home: &Home, node: NodeId, text: &str) -> Option<String> {
    let status = home.status(node);
    status.snapshots.into_iter().find(|s| s.name == name(text)).unwrap().lost
}

/// Takes a snapshot on the primary and one on a secondary while mail is written.
fn both_are_exact(home: &Home, method: SnapshotMethod) {
    let at = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    home.until("the replica follows", || home.status(2).state == ReplicaState::Following);

    let mut writer = Writer::start(&at);
    writer.wait_for_more(home, 20);
    let mut all = vec![];
    for round in 0..2 {
        for node in [1, 2] {
            all.push(take(home, &writer, node, &format!("s{round}")));
            writer.wait_for_more(home, 15);
        }
    }

    for taken in &all {
        assert_eq!(taken.view.method, method);
        // The goal is milliseconds; a machine that runs all other tests too gets more.
        assert!(taken.view.held_us < 1_000_000, "{:?}", taken.view);
        check(home, taken);
    }

    writer.wait_for_more(home, 30);
    writer.end();
    all.iter().for_each(|taken| check(home, taken));
    home.detach(1).unwrap();
    home.assert_device_gone(1);
    all.iter().for_each(|taken| check(home, taken));

    for taken in &all {
        home.wait(control(home, taken.node).remove_snapshot(taken.view.name.clone())).unwrap();
    }
    assert!(home.status(1).snapshots.is_empty() && home.status(2).snapshots.is_empty());
}

#[test]
fn copy_on_write_snapshots_work_on_the_active_and_on_a_replica() {
    // Memory file systems have no reflinks, whatever the machine's disk supports.
    both_are_exact(&Home::on_disks(141, 2, SIZE, &[(1, 300), (2, 300)]), SnapshotMethod::CopyOnWrite);
}

#[test]
fn snapshots_share_blocks_if_the_disk_supports_it() {
    let home = Home::over(142, 2, SIZE, |node, root, disk| {
        let file = root.join(format!("{node}.xfs"));
        File::create(&file).unwrap().set_len(512 * MIB).unwrap();
        let made = Command::new("mkfs.xfs").args(["-q", "-m", "reflink=1"]).arg(&file).status();
        assert!(made.unwrap().success());
        let done = Command::new("mount").args(["-t", "xfs", "-o", "loop"]).args([&*file, disk]).status();
        assert!(done.unwrap().success());
        true
    });
    both_are_exact(&home, SnapshotMethod::Reflink);
}

#[test]
fn a_snapshot_survives_a_killed_volume_process() {
    let mut home = Home::on_disks(143, 1, SIZE, &[(1, 300)]);
    let mut taken: Option<Taken> = None;
    let mut delivered: u32 = 0;
    for round in 0..3 {
        let at = home.attach(1).unwrap();
        let mut writer = Writer::resume(&at, delivered);
        if let Some(taken) = &taken {
            writer.wait_for_more(&home, 10);
            check(&home, taken);
            home.wait(control(&home, 1).remove_snapshot(taken.view.name.clone())).unwrap();
        }

        writer.wait_for_more(&home, 10);
        let now = take(&home, &writer, 1, &format!("s{round}"));
        let point = mount(&home, &now);
        writer.wait_for_more(&home, 10);

        // The process is killed while files are being written and read.
        let letters = point.join("board");
        let reader = std::thread::spawn(move || while std::fs::read(&letters).is_ok() {});
        home.kill(1);
        // Cached data may still be readable; the mount disappears with the next process.
        home.start(1);
        reader.join().unwrap();
        writer.end();

        assert_unmounted(&home, &now);
        assert_eq!(lost(&home, 1, now.view.name.as_str()), None);
        check(&home, &now);
        delivered = writer.done();
        taken = Some(now);
    }
}

#[test]
fn a_snapshot_survives_a_failover() {
    let mut home = Home::on_disks(144, 2, SIZE, &[(1, 300), (2, 300)]);
    let at = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    home.until("the replica follows", || home.status(2).state == ReplicaState::Following);

    let mut writer = Writer::start(&at);
    writer.wait_for_more(&home, 10);
    let all = [take(&home, &writer, 1, "old"), take(&home, &writer, 2, "new")];
    writer.wait_for_more(&home, 10);

    home.kill(1);
    writer.end();
    let at = home.attach(2).unwrap();
    let mut writer = Writer::resume(&at, writer.done());
    writer.wait_for_more(&home, 20);
    check(&home, &all[1]);

    // The old primary resyncs while its snapshot exists.
    home.start(1);
    let refused = home.wait(control(&home, 1).take_snapshot(name("early"))).unwrap_err().to_string();
    assert!(refused.contains("not in sync"), "{refused}");
    home.until_in_sync(&[1, 2]);
    writer.wait_for_more(&home, 10);
    all.iter().for_each(|taken| check(&home, taken));

    let later = take(&home, &writer, 1, "later");
    writer.wait_for_more(&home, 10);
    writer.end();
    check(&home, &later);
    all.iter().for_each(|taken| check(&home, taken));
    home.detach(2).unwrap();
}

#[test]
fn a_disk_that_fills_up_drops_the_snapshot_and_not_the_volume() {
    let mut home = Home::on_disks(145, 1, SIZE, &[(1, 64)]);
    let at = home.attach(1).unwrap();

    let noise = |from: u32| -> Vec<u8> {
        (0..10 * MIB as u32).map(|n| n.wrapping_add(from).wrapping_mul(2_654_435_761) as u8 | 1).collect()
    };
    let board = File::create(at.join("large")).unwrap();
    board.write_all_at(&noise(0), 0).unwrap();
    board.sync_all().unwrap();

    let mut writer = Writer::start(&at);
    writer.wait_for_more(&home, 5);
    let taken = take(&home, &writer, 1, "s");
    assert_eq!(taken.view.method, SnapshotMethod::CopyOnWrite);
    writer.end();
    let point = mount(&home, &taken);

    board.write_all_at(&noise(9), 0).unwrap();
    board.sync_all().unwrap();
    let kept = home.status(1).snapshots[0].kept_bytes;
    assert!(kept >= 10 * MIB && lost(&home, 1, "s").is_none(), "{kept}");

    // Another program fills the disk to the last byte.
    let disk = home.radiators[&1].paths.dir.parent().unwrap().to_path_buf();
    let filler = File::create(disk.join("filler")).unwrap();
    let free = rustix::fs::statvfs(&disk).unwrap();
    let filled =
        rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, free.f_bavail * free.f_frsize);
    // The volume may have taken some blocks meanwhile. The filler then has the rest.
    assert!(matches!(filled, Ok(()) | Err(rustix::io::Errno::NOSPC)), "{filled:?}");

    let from = writer.done();
    for number in from..from + 5 {
        deliver(&at, number).unwrap();
    }

    home.until("the snapshot is given up", || lost(&home, 1, "s").is_some());
    let message = lost(&home, 1, "s").unwrap();
    assert!(message.contains("the disk became"), "{message}");
    home.until("its mount is taken away", || home.status(1).snapshots[0].mounted.is_none());
    assert_unmounted(&home, &taken);
    assert!(std::fs::read_dir(&point).unwrap().next().is_none());

    // Its space was freed, and the volume needs it now.
    std::fs::write(at.join("more"), &noise(3)[..7 * MIB as usize]).unwrap();
    File::open(at.join("more")).unwrap().sync_all().unwrap();
    assert_eq!(home.status(1).state, ReplicaState::Active);
    let mounting = home.wait(control(&home, 1).mount_snapshot(name("s"))).unwrap_err().to_string();
    assert!(mounting.contains("was given up: the disk became"), "{mounting}");
    let again = home.wait(control(&home, 1).take_snapshot(name("t"))).unwrap_err().to_string();
    assert!(again.contains("the disk is nearly full"), "{again}");

    // The next process reports the same.
    drop(board);
    home.detach(1).unwrap();
    home.kill(1);
    home.start(1);
    assert_eq!(lost(&home, 1, "s"), Some(message));

    drop(filler);
    std::fs::remove_file(disk.join("filler")).unwrap();
    home.assert_clean(1);
    home.wait(control(&home, 1).take_snapshot(name("s"))).unwrap();
    assert_eq!(lost(&home, 1, "s"), None, "the name was free");
}

#[test]
fn invalid_snapshot_requests_are_refused_with_the_reason() {
    let home = Home::on_disks(146, 1, SIZE, &[(1, 300)]);
    let control = control(&home, 1);
    let refused = |outcome: Result<(), thermidor_volume::control::ControlError>, message: &str| {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(message), "{error} is not: {message}");
    };

    // Before the first attach there is no file system.
    home.wait(control.take_snapshot(name("blank"))).unwrap();
    refused(home.wait(control.mount_snapshot(name("blank"))).map(drop), "has never started");

    let at = home.attach(1).unwrap();
    let mut writer = Writer::start(&at);
    writer.wait_for_more(&home, 3);
    let taken = take(&home, &writer, 1, "a");

    refused(home.wait(control.take_snapshot(name("a"))).map(drop), "the snapshot a already exists");
    for text in ["b", "c"] {
        home.wait(control.take_snapshot(name(text))).unwrap();
    }
    refused(home.wait(control.take_snapshot(name("d"))).map(drop), "remove one first");
    refused(home.wait(control.mount_snapshot(name("d"))).map(drop), "there is no snapshot d here");
    refused(home.wait(control.unmount_snapshot(name("d"))), "there is no snapshot d here");
    refused(home.wait(control.remove_snapshot(name("d"))), "there is no snapshot d here");

    let point = mount(&home, &taken);
    assert_eq!(mount(&home, &taken), point, "mounted already");
    refused(home.wait(control.remove_snapshot(name("a"))), "mounted: unmount it first");
    let open = File::open(point.join("board")).unwrap();
    refused(home.wait(control.unmount_snapshot(name("a"))), "in use");
    assert_exact(&taken, &point);
    drop(open);
    home.wait(control.unmount_snapshot(name("a"))).unwrap();
    home.wait(control.remove_snapshot(name("a"))).unwrap();
    assert!(!home.radiators[&1].paths.snapshot(&name("a")).dir.exists());

    for bad in ["../image", "", "A", "a b"] {
        let socket = home.radiators[&1].paths.dir.ancestors().nth(2).unwrap().join("volume-mail.sock");
        let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
        stream.write_all(format!("{{\"TakeSnapshot\":\"{bad}\"}}\n").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains("is not a valid snapshot name"), "{response}");
    }

    home.wait(control.remove_snapshot(name("b"))).unwrap();

    // Without a lease, the primary takes no snapshot.
    home.end_lease(1);
    if let Err(e) = home.wait(control.take_snapshot(name("late"))) {
        assert!(e.to_string().contains("cut off"), "{e}");
        home.until("it follows again", || home.status(1).state != ReplicaState::Active);
        home.wait(control.take_snapshot(name("late"))).unwrap();
    }
    writer.end();
}

/// Writes to a file, freezes the primary, and asks the secondary for a snapshot. Returns whether that was refused
/// for lack of a flush. On a busy machine it may rightly not be: the write is not sent yet, or flushed already, or the
/// secondary was too slow to stay in sync.
fn is_refused_after_unflushed_write(home: &Home, file: &Path) -> bool {
    home.until_in_sync(&[1, 2]);

    // The write bypasses the page cache, so that it is sent at once.
    let written = Command::new("dd")
        .args(["if=/dev/urandom", "bs=4096", "count=8", "seek=1", "conv=notrunc", "oflag=direct"])
        .arg(format!("of={}", file.display()))
        .output()
        .unwrap();
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    std::thread::sleep(SENT_WITHIN);

    home.signal(1, Signal::STOP);
    let early = home.wait(control(home, 2).take_snapshot(name("early")));
    home.signal(1, Signal::CONT);

    let Err(refused) = early else {
        home.wait(control(home, 2).remove_snapshot(name("early"))).unwrap();
        return false;
    };
    let message = refused.to_string();
    eprintln!("refused: {message}");
    message.contains("does not flush") || message.contains("broke off")
}

#[test]
fn a_snapshot_on_a_replica_has_only_flushed_data() {
    let home = Home::with_real_timeout(147, 2, SIZE, &[(1, 300), (2, 300)]);
    let at = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&at, 0).unwrap();

    home.until("a snapshot of flushed data", || {
        home.until_in_sync(&[1, 2]);
        home.wait(control(&home, 2).take_snapshot(name("quiet"))).is_ok()
    });

    // A replica that does not wait for the flush is never refused.
    let is_refused = (0..5).any(|_| is_refused_after_unflushed_write(&home, &at.join("board")));
    assert!(is_refused, "no snapshot waited for a flush\n{}", home.describe());
    assert!(home.status(2).snapshots.iter().all(|s| s.name == name("quiet")));

    File::open(at.join("board")).unwrap().sync_all().unwrap();
    home.until_in_sync(&[1, 2]);
    home.until("it flushes", || home.wait(control(&home, 2).take_snapshot(name("early"))).is_ok());
}

#[test]
fn a_snapshot_of_an_idle_volume_waits_for_no_flush() {
    let home = Home::with_real_timeout(148, 2, SIZE, &[(1, 300), (2, 300)]);
    let at = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&at, 0).unwrap();

    // The write goes behind the file system's back into the last block, which no file uses, so nothing needs a flush.
    let exported = VolumePaths { dir: at.parent().unwrap().into() }.exported();
    let last = SIZE / 4096 - 1;
    let written = Command::new("dd")
        .args(["if=/dev/urandom", "bs=4096", "count=1", "conv=notrunc", "oflag=direct"])
        .args([format!("seek={last}"), format!("of={}", exported.display())])
        .output()
        .unwrap();
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    std::thread::sleep(SENT_WITHIN);

    home.wait(control(&home, 2).take_snapshot(name("rest"))).unwrap();
}

#[test]
fn files_that_nobody_fsynced_are_in_every_snapshot_once_they_were_written_back() {
    let home = Home::on_disks(207, 2, SIZE, &[(1, 300), (2, 300)]);
    let at = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    assert!(FileSystem::open(&home.radiators[&2].paths).unwrap().is_none());
    let mounted = FileSystem::open(&home.radiators[&1].paths).unwrap().unwrap();
    std::fs::write(at.join("draft"), text(7)).unwrap();

    let in_snapshot = |node, called: &str| {
        home.wait(control(&home, node).take_snapshot(name(called))).unwrap();
        let point = home.wait(control(&home, node).mount_snapshot(name(called))).unwrap();
        std::fs::read_to_string(point.join("draft")).is_ok_and(|found| found == text(7))
    };

    assert!(!in_snapshot(1, "before"));
    mounted.write_back().unwrap();
    assert!(in_snapshot(2, "after") && in_snapshot(1, "after"));
}
