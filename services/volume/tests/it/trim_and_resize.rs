//! Disk space of real volume processes: freed when the file system no longer needs it, and grown while programs write,
//! in spite of kills, absent replicas and full disks. Needs root.
//!
//! Growing a mounted ext4 needs CAP_SYS_RESOURCE. If root lacks it, everything but this last step is tested: the loop
//! device grows, the process reports why the file system did not, and the new part of the device is written and
//! compared directly. `tests/machine/home.sh` tests the last step wherever it runs.

use crate::home::Home;
use crate::home::letters::{assert_has_letters, deliver};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::NodeId;
use thermidor_model::telemetry::ReplicaState;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;

/// The delay between two letters of the writer, so that no fast disk fills the volume.
const WRITE_DELAY: Duration = Duration::from_millis(3);

/// A writer that runs in the background until an error or the end.
struct Writer {
    done: Arc<AtomicU32>,
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    fn resume(mount: &Path, from: u32) -> Self {
        let done = Arc::new(AtomicU32::new(from));
        let ended = Arc::<AtomicBool>::default();
        let thread_done = done.clone();
        let thread_ended = ended.clone();
        let mount = mount.to_path_buf();
        let thread = std::thread::spawn(move || {
            for number in from.. {
                if thread_ended.load(Ordering::SeqCst) || deliver(&mount, number..number + 1).is_err() {
                    return;
                }
                thread_done.store(number + 1, Ordering::SeqCst);
                std::thread::sleep(WRITE_DELAY);
            }
        });
        Self { done, ended, thread: Some(thread) }
    }

    fn done(&self) -> u32 {
        self.done.load(Ordering::SeqCst)
    }

    fn wait_for_more(&self, home: &Home, more: u32) {
        let goal = self.done() + more;
        home.until("the writer goes on", || self.done() >= goal);
    }

    /// Ends the writer and returns the number of letters.
    fn end(&mut self) -> u32 {
        self.ended.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
        self.done()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
    }
}

/// Writes incompressible data and fsyncs it.
fn fill(path: &Path, mib: u64) {
    let mut file = File::create(path).unwrap();
    let mut block = vec![0_u8; MIB as usize];
    for number in 0..mib {
        let mut bytes = blake3::Hasher::new();
        bytes.update(&number.to_le_bytes());
        bytes.finalize_xof().fill(&mut block);
        file.write_all(&block).unwrap();
    }
    file.sync_all().unwrap();
}

fn used_mib(home: &Home, node: NodeId) -> u64 {
    home.status(node).used_bytes / MIB
}

/// Returns the size of a file system in MiB.
fn mib_of(mount: &Path) -> u64 {
    let found = rustix::fs::statvfs(mount).unwrap();
    found.f_blocks * found.f_frsize / MIB
}

/// Returns the size of the device in an image, in bytes.
fn device_bytes(home: &Home, node: NodeId) -> u64 {
    std::fs::metadata(home.radiators[&node].paths.image()).unwrap().len() - MIB
}

/// The loop device on an export.
fn loop_of(home: &Home, node: NodeId) -> PathBuf {
    let exported = home.radiators[&node].paths.exported();
    thermidor_volume::loop_device::loops_of(&exported).unwrap().remove(0)
}

/// Size of the loop device on an export, as the kernel reports it.
fn loop_bytes(home: &Home, node: NodeId) -> u64 {
    let device = loop_of(home, node);
    let size = Path::new("/sys/class/block").join(device.file_name().unwrap()).join("size");
    std::fs::read_to_string(size).unwrap().trim().parse::<u64>().unwrap() * 512
}

/// Whether this process may grow a mounted ext4 (CAP_SYS_RESOURCE).
fn may_resize() -> bool {
    rustix::thread::capabilities(None)
        .unwrap()
        .effective
        .contains(rustix::thread::CapabilitySet::SYS_RESOURCE)
}

/// Waits until the loop device on the primary has this size and the file system fills it, apart from what ext4
/// itself needs. Without the right to resize, it waits for the error instead.
fn until_grown(home: &Home, node: NodeId, mount: &Path, size_bytes: u64) {
    home.until("the loop device is longer", || {
        home.configure_all();
        loop_bytes(home, node) == size_bytes
    });

    if may_resize() {
        home.until("the file system is longer", || mib_of(mount) * MIB > size_bytes * 85 / 100);
    } else {
        home.until("it says why the file system is not longer", || {
            home.status(node).growth_error.is_some_and(|message| message.contains("resize2fs"))
        });
    }
}

/// Writes this much beyond the old end, durably.
fn write_beyond(home: &Home, node: NodeId, mount: &Path, end_bytes: u64, mib: u64) {
    if may_resize() {
        return fill(&mount.join("big"), mib);
    }
    // Writes to the file below the loop device, because a kernel may forbid writes to a mounted device.
    let device = File::options().write(true).open(home.radiators[&node].paths.exported()).unwrap();
    for number in 0..mib {
        let mut bytes = vec![0; MIB as usize];
        blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
        device.write_all_at(&bytes, end_bytes + number * MIB).unwrap();
    }
    device.sync_all().unwrap();
}

/// Checks that a radiator has what `write_beyond` wrote to the device. Nothing is checked if that wrote a file.
fn assert_written_beyond(home: &Home, node: NodeId, end_bytes: u64, mib: u64) {
    let device = home.device(node);
    if may_resize() {
        return;
    }

    for number in 0..mib {
        let mut bytes = vec![0; MIB as usize];
        blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
        let at = (end_bytes + number * MIB) as usize;
        assert!(device[at..at + bytes.len()] == bytes, "MiB {number} beyond the old end");
    }
}

/// Writes a shell script that replaces the system's tool of that name.
fn tool(dir: &Path, name: &str, script: &str) {
    let path = dir.join(name);
    std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// Checks that after a planned detach every replica has the same data, without errors.
fn assert_replicas_equal(home: &Home) {
    let nodes = home.nodes();
    let first = home.device(nodes[0]);
    for node in &nodes {
        home.assert_device_gone(*node);
        home.assert_clean(*node);
        assert!(first == home.device(*node), "radiator {node} differs\n{}", home.describe());
    }
}

#[test]
fn trimming_frees_deleted_blocks_on_every_radiator() {
    let home = Home::new(151, 2, 256 * MIB);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    deliver(&mount, 0..1).unwrap();
    fill(&mount.join("big"), 100);
    for node in [1, 2] {
        home.until("the blocks are there", || used_mib(&home, node) >= 100);
    }

    std::fs::remove_file(mount.join("big")).unwrap();
    rustix::fs::syncfs(File::open(&mount).unwrap()).unwrap();
    assert!(used_mib(&home, 1) >= 100, "a deleted file alone gives nothing back");

    let trim = |node: NodeId| home.wait(home.radiators[&node].control.trim());
    let refused = trim(2).unwrap_err().to_string();
    assert!(refused.contains("not mounted here"), "{refused}");
    assert!(trim(1).unwrap() >= 100 * MIB);
    for node in [1, 2] {
        home.until("the blocks are given back", || used_mib(&home, node) < 30);
    }
    eprintln!("used after the trim: {} and {} MiB", used_mib(&home, 1), used_mib(&home, 2));

    assert_has_letters(&mount, 0..1);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn deleted_blocks_are_trimmed_periodically() {
    let mut home = Home::new(152, 1, 256 * MIB);
    home.quit(1);
    home.trim_interval_ms = 300;
    home.start(1);

    let mount = home.attach(1).unwrap();
    let mut writer = Writer::resume(&mount, 0);
    fill(&mount.join("big"), 100);
    assert!(used_mib(&home, 1) >= 100);

    std::fs::remove_file(mount.join("big")).unwrap();
    home.until("the blocks are given back", || used_mib(&home, 1) < 60);

    writer.wait_for_more(&home, 5);
    let letters = writer.end();
    assert_has_letters(&mount, 0..letters);
    home.detach(1).unwrap();
    home.assert_clean(1);
}

#[test]
fn a_running_trim_does_not_block_detaching() {
    let tools = tempfile::tempdir().unwrap();
    tool(tools.path(), "fstrim", "exec 3<\"$2\"\necho begun >\"$2/begun\"\nexec sleep 1000");
    let mut home = Home::new(153, 1, SIZE);
    home.quit(1);
    home.tools = Some(tools.path().into());
    home.start(1);

    let mount = home.attach(1).unwrap();
    let control = home.radiators[&1].control.clone();
    let trimming = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(control.trim())
    });

    home.until("it is being trimmed", || mount.join("begun").exists());
    let again = home.wait(home.radiators[&1].control.trim()).unwrap_err().to_string();
    assert!(again.contains("trimmed already"), "{again}");

    home.detach(1).unwrap();
    let ended = trimming.join().unwrap().unwrap_err().to_string();
    assert!(ended.contains("being detached"), "{ended}");
    home.assert_device_gone(1);
    home.assert_clean(1);
}

#[test]
fn a_volume_grows_during_writes_and_on_replicas_that_were_away() {
    let mut home = Home::new(154, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    let mut writer = Writer::resume(&mount, 0);
    writer.wait_for_more(&home, 10);

    home.kill(3);
    home.until_in_sync(&[1, 2]);

    let began = Instant::now();
    let set = home.record().set_version;
    home.grow(3 * SIZE);
    until_grown(&home, 1, &mount, 3 * SIZE);
    eprintln!("{} MiB after {:?}, letter {}", mib_of(&mount), began.elapsed(), writer.done());
    assert_eq!(loop_bytes(&home, 1), 3 * SIZE);
    assert_eq!(home.record().set_version, set, "nobody is dropped for it");

    writer.wait_for_more(&home, 10);
    home.until_in_sync(&[1, 2]);
    assert_eq!(device_bytes(&home, 2), 3 * SIZE);
    assert_eq!(device_bytes(&home, 3), SIZE, "whoever is away knows nothing of it");

    home.start(3);
    home.until_in_sync(&[1, 2, 3]);
    assert_eq!(device_bytes(&home, 3), 3 * SIZE);

    // Beyond the old end, on every replica.
    write_beyond(&home, 1, &mount, SIZE + MIB, 100);
    writer.wait_for_more(&home, 10);
    let letters = writer.end();

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
    assert_written_beyond(&home, 3, SIZE + MIB, 100);
    let mount = home.attach(3).unwrap();
    assert_has_letters(&mount, 0..letters);
    until_grown(&home, 3, &mount, 3 * SIZE);
}

/// Returns folders of tools, each of which kills its parent, the volume process, at one step of growing.
fn killers(dir: &Path) -> Vec<(&'static str, PathBuf)> {
    let losetup = "exec /usr/sbin/losetup \"$@\"";
    let resize = "/usr/sbin/resize2fs \"$@\"";

    let at = |what: &'static str, name: &str, script: String| {
        let tools = dir.join(what.replace(' ', "-"));
        std::fs::create_dir(&tools).unwrap();
        tool(&tools, name, &script);
        (what, tools)
    };
    let only_c = |script: &str| format!("if [ \"$1\" = -c ]; then {script}; fi\n{losetup}");
    vec![
        at("before the loop device", "losetup", only_c("kill -9 $PPID; exit 1")),
        at("after the loop device", "losetup", only_c("/usr/sbin/losetup \"$@\"; kill -9 $PPID; exit 1")),
        at("before the file system", "resize2fs", "kill -9 $PPID".into()),
        at("within the file system", "resize2fs", format!("{resize} & sleep 0.01; kill -9 $PPID; wait")),
        at("after the file system", "resize2fs", format!("{resize}; kill -9 $PPID")),
    ]
}

#[test]
fn interrupted_growing_is_finished_at_the_next_attach() {
    let dir = tempfile::tempdir().unwrap();
    let mut home = Home::new(155, 2, SIZE);
    let mut letters = 0;
    let mut size = SIZE;

    for (round, (when, tools)) in killers(dir.path()).into_iter().enumerate() {
        let next = if round % 2 == 0 { 1 } else { 2 };
        home.quit(1);
        home.tools = Some(tools);
        home.start(1);
        let mount = home.attach(1).unwrap();
        home.until_in_sync(&[1, 2]);

        let mut writer = Writer::resume(&mount, letters);
        let is_killed = || {
            use rustix::process::{WaitId, WaitIdOptions, waitid};
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(home.pid(1)), options).unwrap().is_some()
        };
        // If root may not grow a file system, this step is still open and starts at once.
        home.until("the writer goes on", || writer.done() >= letters + 3 || is_killed());

        size += SIZE;
        home.grow(size);
        home.until("it is killed", is_killed);
        home.kill(1);
        home.tools = None;
        home.start(1);
        letters = writer.end();
        eprintln!("killed {when}: {letters} letters, radiator {next} goes on");

        let mount = home.attach(next).unwrap();
        assert_has_letters(&mount, 0..letters);
        until_grown(&home, next, &mount, size);
        home.until_in_sync(&[1, 2]);
        deliver(&mount, letters..letters + 1).unwrap();
        letters += 1;

        home.detach(next).unwrap();
        assert_replicas_equal(&home);
        assert_eq!([device_bytes(&home, 1), device_bytes(&home, 2)], [size, size]);
    }
}

fn remount(disk: &Path, mib: u64) {
    let options = format!("remount,size={mib}m");
    assert!(Command::new("mount").args(["-o", &options]).arg(disk).status().unwrap().success());
}

/// Shrinks a disk in memory until it has room for some letters, but not for growing a volume.
fn leave_little_room(disk: &Path) {
    remount(disk, DiskSpace::of(disk).unwrap().used / MIB + 16);
}

#[test]
fn a_volume_grows_by_far_more_than_its_disks_have_free() {
    let home = Home::on_disks(171, 2, SIZE, &[(1, 100), (2, 100)]);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    let set = home.record().set_version;

    for size in [1024 * MIB, 10_240 * MIB] {
        home.grow(size);
        until_grown(&home, 1, &mount, size);
        home.until("the secondary has grown", || device_bytes(&home, 2) == size);
        deliver(&mount, 0..5).unwrap();
        assert!(used_mib(&home, 2) < 32, "{} MiB", used_mib(&home, 2));
    }
    assert_eq!(home.record().set_version, set, "nobody is dropped for it");
}

#[test]
fn a_replica_without_space_to_grow_is_reported_and_dropped() {
    let home = Home::on_disks(156, 2, SIZE, &[(2, 100)]);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    let mut writer = Writer::resume(&mount, 0);
    writer.wait_for_more(&home, 5);
    let letters = writer.end();

    leave_little_room(&home.disks[0]);
    home.grow(4 * SIZE);
    until_grown(&home, 1, &mount, 4 * SIZE);
    home.until_in_sync(&[1]);

    let mut writer = Writer::resume(&mount, letters);
    let message = home.status(2).growth_error.unwrap();
    assert!(message.contains("needs 33 MiB to grow") && message.contains("MiB left"), "{message}");
    assert!(!matches!(home.status(2).state, ReplicaState::Failed(_)), "it is a replica still");
    writer.wait_for_more(&home, 5);

    remount(home.radiators[&2].paths.dir.parent().unwrap(), 1000);
    home.until_in_sync(&[1, 2]);
    assert_eq!((home.status(2).growth_error, device_bytes(&home, 2)), (None, 4 * SIZE));
    writer.wait_for_more(&home, 5);
    let letters = writer.end();

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
    assert_has_letters(&home.attach(2).unwrap(), 0..letters);
}

#[test]
fn an_active_without_space_keeps_its_size_until_there_is_some() {
    let home = Home::on_disks(157, 2, SIZE, &[(1, 100)]);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    leave_little_room(&home.disks[0]);
    let was = mib_of(&mount);
    home.grow(4 * SIZE);
    home.until("it says so", || home.status(1).growth_error.is_some());
    let message = home.status(1).growth_error.unwrap();
    assert!(message.contains("needs 33 MiB to grow"), "{message}");

    deliver(&mount, 0..5).unwrap();
    assert_eq!((mib_of(&mount), device_bytes(&home, 1)), (was, SIZE));
    home.until_in_sync(&[1, 2]);

    remount(home.radiators[&1].paths.dir.parent().unwrap(), 1000);
    until_grown(&home, 1, &mount, 4 * SIZE);
    let room = |message: String| message.contains("to grow and");
    home.until("it says nothing of room any more", || !home.status(1).growth_error.is_some_and(room));

    home.until_in_sync(&[1, 2]);
    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}

#[test]
fn an_empty_tebibyte_uses_a_few_mebibytes() {
    let home = Home::new(158, 1, 1 << 40);
    let began = Instant::now();
    let mount = home.attach(1).unwrap();
    let attached = began.elapsed();
    deliver(&mount, 0..1).unwrap();

    let trimmed = home.wait(home.radiators[&1].control.trim()).unwrap();
    assert!(trimmed > 900 << 30, "{trimmed}");
    let used = used_mib(&home, 1);
    eprintln!("{} GiB: attached within {attached:?}, {used} MiB used", mib_of(&mount) >> 10);
    assert!(used < 64, "{used} MiB");

    assert_has_letters(&mount, 0..1);
    home.detach(1).unwrap();
}

#[test]
fn when_a_volume_grows_snapshots_keep_their_size_and_scrubs_reach_the_new_end() {
    // Not a multiple of an extent, so that the last piece of the shorter device grows too.
    let size = SIZE - 3 * MIB / 4;
    let home = Home::new(159, 2, size);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..20).unwrap();

    let check = || {
        let control = &home.radiators[&1].control;
        let pass = home.wait(control.check()).unwrap();
        let now = || home.status(1).scrub.unwrap();
        home.until("the comparison ends", || now().pass > pass || now().pass == pass && !now().running);
        now()
    };

    // From now on every extent has a checksum.
    let record = check();
    assert!(record.replicas_match() && record.extents == 64, "{record:?}");

    let name = |text: &str| thermidor_model::SnapshotName::new(text).unwrap();
    for (node, text) in [(1, "active"), (2, "standby")] {
        home.wait(home.radiators[&node].control.take_snapshot(name(text))).unwrap();
    }

    home.grow(3 * SIZE);
    until_grown(&home, 1, &mount, 3 * SIZE);
    write_beyond(&home, 1, &mount, size, 80);
    std::fs::remove_file(mount.join("letter0")).unwrap();

    let record = check();
    assert!(
        record.replicas_match() && record.extents == 3 * SIZE / MIB && record.repaired_ever == 0,
        "{record:?}"
    );

    for (node, text) in [(1, "active"), (2, "standby")] {
        let control = &home.radiators[&node].control;
        let then = home.wait(control.mount_snapshot(name(text))).unwrap();
        assert!(mib_of(&then) * MIB < size && !then.join("big").exists(), "{} MiB", mib_of(&then));
        assert_has_letters(&then, 0..20);
        home.wait(control.unmount_snapshot(name(text))).unwrap();
    }

    home.detach(1).unwrap();
    assert_replicas_equal(&home);
}
