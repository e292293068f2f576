//! A disk that cannot read one sector, under the last copy of a volume and under others: only one place of one file is
//! lost. Needs root.

use crate::check::{check_failed, check_result};
use crate::home::Home;
use crate::home::letters::{self, assert_has_letters};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command as Process;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{Outcome, ReplicaId, SnapshotName};
use thermidor_replication::{Op, OpKind};
use thermidor_volume::device::{Device, Done, Fault};
use thermidor_volume::fuse_export;
use thermidor_volume::health::FullCheck;
use thermidor_volume::image::Image;
use thermidor_volume::image::header::Header;
use thermidor_volume::image_check::{CheckStage, Loss};

const MIB: u64 = 1 << 20;
const SIZE: u64 = 64 * MIB;

fn deliver(mount: &Path, numbers: std::ops::Range<u32>) {
    letters::deliver(mount, numbers).unwrap();
}

fn run(program: &str, arguments: &[&std::ffi::OsStr]) {
    let done = Process::new(program).args(arguments).output().unwrap();
    assert!(done.status.success(), "{program}: {}", String::from_utf8_lossy(&done.stderr));
}

/// A disk with sectors that cannot be read until they are written: a file system on a loop device on the test's own
/// file.
struct AgeingDisk {
    sectors: Arc<Sectors>,
    _served: Box<dyn std::any::Any>,
    root: tempfile::TempDir,
}

struct Sectors {
    file: File,
    bad: Mutex<BTreeSet<u64>>,
    /// Whether bad sectors refuse writes too.
    stuck: AtomicBool,
}

const SECTOR: u64 = 4096;

impl Sectors {
    fn of(offset: u64, length: u64) -> std::ops::Range<u64> {
        offset / SECTOR..(offset + length).div_ceil(SECTOR)
    }
}

impl Device for Sectors {
    fn size_bytes(&self) -> u64 {
        256 * MIB
    }

    fn read(&self, into: &mut [u8], offset: u64) -> Result<(), Fault> {
        let sectors = Self::of(offset, into.len() as u64);
        if self.bad.lock().unwrap().range(sectors).next().is_some() {
            return Err(Fault::Failed);
        }
        self.file.read_exact_at(into, offset).map_err(|_| Fault::Failed)
    }

    fn write(&self, data: &[u8], offset: u64, done: Done) {
        let sectors = Self::of(offset, data.len() as u64);
        let refused = {
            let mut bad = self.bad.lock().unwrap();
            let refused = self.stuck.load(Ordering::Relaxed) && bad.range(sectors.clone()).next().is_some();
            bad.retain(|sector| refused || !sectors.contains(sector));
            refused
        };
        if refused {
            return done(Err(Fault::Failed));
        }
        done(self.file.write_all_at(data, offset).map_err(|_| Fault::Failed));
    }

    fn punch(&self, offset: u64, length: u64, done: Done) {
        self.write(&vec![0; length as usize], offset, done);
    }

    fn flush(&self, done: Done) {
        done(Ok(()));
    }
}

impl AgeingDisk {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let point = root.path().join("point");
        std::fs::create_dir(&point).unwrap();
        let file = root.path().join("sectors");
        let file = File::options().read(true).write(true).create_new(true).open(file).unwrap();
        file.set_len(256 * MIB).unwrap();

        let sectors = Arc::new(Sectors { file, bad: Mutex::default(), stuck: AtomicBool::new(false) });
        let _served = Box::new(fuse_export::serve(sectors.clone(), &point, "ageing").unwrap());
        let device = point.join(fuse_export::FILE);
        run("mkfs.ext4", &["-qF".as_ref(), "-b".as_ref(), "4096".as_ref(), device.as_ref()]);
        Self { sectors, _served, root }
    }

    fn device(&self) -> std::path::PathBuf {
        self.root.path().join("point").join(fuse_export::FILE)
    }

    fn mount(&self, disk: &Path) -> bool {
        run("mount", &["-o".as_ref(), "loop".as_ref(), self.device().as_ref(), disk.as_ref()]);
        // Or the page cache below this disk would return a write that the disk has refused.
        let direct = r#"losetup --direct-io=on "$(findmnt -no SOURCE "$0")""#;
        run("sh", &["-c".as_ref(), direct.as_ref(), disk.as_ref()]);
        true
    }

    /// A child that another test is starting may have a file open for a moment.
    fn unmount(&self, disk: &Path) {
        let free = r#"umount -l "$0" && while [ -n "$(losetup -j "$1")" ]; do sleep 0.05; done"#;
        let arguments = ["20", "sh", "-c", free].map(std::ffi::OsStr::new);
        run("timeout", &[&arguments[..], &[disk.as_ref(), self.device().as_ref()]].concat());
    }

    /// Makes the sector under these bytes of a file unreadable, and drops it from all caches.
    fn lose(&self, bytes: &[u8], home: &Home, file: &Path) {
        let paths = &home.radiators[&1].paths;
        for cached in [file.to_path_buf(), paths.exported(), paths.image(), self.device()] {
            let cached = File::open(cached).unwrap();
            cached.sync_all().unwrap();
            rustix::fs::fadvise(&cached, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        }
        self.spoil(bytes);
    }

    /// Makes the sector under these bytes refuse both reads and writes.
    fn refuse_writes_over(&self, bytes: &[u8]) {
        self.sectors.stuck.store(true, Ordering::Relaxed);
        self.spoil(bytes);
    }

    fn spoil(&self, bytes: &[u8]) {
        let mut part = vec![0; MIB as usize];
        let place = (0..256 * MIB).step_by(MIB as usize).find_map(|at| {
            self.sectors.file.read_exact_at(&mut part, at).unwrap();
            let found = part.chunks(1024).position(|block| block.starts_with(bytes));
            found.map(|block| at + block as u64 * 1024)
        });
        self.sectors.bad.lock().unwrap().insert(place.expect("it is on the disk") / SECTOR);
    }
}

/// Bytes that occur nowhere else, 3 MiB of them.
fn film() -> Vec<u8> {
    let mut bytes = vec![0; 3 * MIB as usize];
    blake3::Hasher::new().update(b"film").finalize_xof().fill(&mut bytes);
    bytes
}

fn write_film(mount: &Path) -> std::path::PathBuf {
    let path = mount.join("film");
    let mut file = File::create(&path).unwrap();
    file.write_all(&film()).unwrap();
    file.sync_all().unwrap();
    path
}

/// The offset of the middle of the film.
const MIDDLE: usize = 3 * MIB as usize / 2;

/// Checks that one place of the film gives an error, and that this is reported to people.
fn assert_one_place_unreadable(home: &Home, film: &Path) {
    rustix::fs::fadvise(File::open(film).unwrap(), 0, None, rustix::fs::Advice::DontNeed).unwrap();
    assert!(std::fs::read(film).is_err(), "it was read from a sector that can't be read");

    home.until("it is told", || home.status(1).scrub.is_some_and(|e| !e.open.is_empty()));
    let open = home.status(1).scrub.unwrap().open;
    let descriptions: Vec<_> =
        open.iter().map(|(extent, f)| f.describe(*extent, |node| format!("r{node}"))).collect();
    println!("{descriptions:?}");
    assert!(
        descriptions.len() == 1 && descriptions[0].contains("can't be read on r1, and no other"),
        "{descriptions:?}"
    );
    assert_eq!(home.status(1).state, ReplicaState::Active, "{}", home.describe());
}

#[test]
fn an_unreadable_sector_of_the_last_copy_affects_one_file_and_the_rest_is_replicated() {
    let ageing = AgeingDisk::new();
    let mut home = Home::over(153, 2, SIZE, |node, _, disk| node == 1 && ageing.mount(disk));
    home.kill(2);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1]);
    deliver(&mount, 0..5);
    let path = write_film(&mount);

    ageing.lose(&film()[MIDDLE..MIDDLE + 32], &home, &path);
    assert_one_place_unreadable(&home, &path);
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 5..10);

    home.start(2);
    home.until_in_sync(&[1, 2]);
    assert_one_place_unreadable(&home, &path);
    deliver(&mount, 10..15);

    home.detach(1).unwrap();
    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..15);

    let copied = std::fs::read(mount.join("film")).unwrap();
    let film = film();
    let lacking: Vec<usize> = (0..film.len()).filter(|at| copied[*at] != film[*at]).collect();
    assert!(lacking.len() <= SECTOR as usize, "{} bytes are lacking", lacking.len());
    assert!(lacking.iter().all(|at| copied[*at] == 0 && at.abs_diff(MIDDLE) < SECTOR as usize));

    home.detach(2).unwrap();
    home.assert_clean(2);
}

#[test]
fn a_returning_replica_keeps_data_that_the_last_copy_cannot_read() {
    let ageing = AgeingDisk::new();
    let mut home = Home::over(154, 2, SIZE, |node, _, disk| node == 1 && ageing.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    let path = write_film(&mount);

    home.kill(2);
    deliver(&mount, 0..5);
    home.until_in_sync(&[1]);
    // Writes beside the bad sector, so that its whole extent has to be copied.
    let file = File::options().write(true).open(&path).unwrap();
    for at in [MIDDLE - 9 * SECTOR as usize, MIDDLE + 9 * SECTOR as usize] {
        file.write_all_at(b"a later scene", at as u64).unwrap();
    }
    file.sync_all().unwrap();
    drop(file);

    // Writes more than the primary keeps of its latest writes.
    let mut more = File::create(mount.join("more")).unwrap();
    more.write_all(&vec![7; 20 * MIB as usize]).unwrap();
    more.sync_all().unwrap();
    drop(more);

    ageing.lose(&film()[MIDDLE..MIDDLE + 32], &home, &path);
    assert_one_place_unreadable(&home, &path);

    home.start(2);
    home.until_in_sync(&[1, 2]);
    home.detach(1).unwrap();
    let mount = home.attach(2).unwrap();
    assert_has_letters(&mount, 0..5);

    let mut film = film();
    for at in [MIDDLE - 9 * SECTOR as usize, MIDDLE + 9 * SECTOR as usize] {
        film[at..at + 13].copy_from_slice(b"a later scene");
    }
    assert!(std::fs::read(mount.join("film")).unwrap() == film, "the copy lost what it had");
}

#[test]
fn a_restart_checks_a_failed_image_and_uses_it_if_no_other_replica_has_the_data() {
    let mut home = Home::new(155, 2, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    deliver(&mount, 0..5);
    home.detach(1).unwrap();

    home.kill(1);
    let image =
        Image::open(&home.radiators[&1].paths.image(), &crate::home::volume(), home.record().replicas[&1]);
    let give_up = |header: &mut Header| {
        header.image.failed = true;
        header.error = "the disk failed: Input/output error".into();
    };
    image.unwrap().update(give_up).unwrap();

    home.launch(1);
    let refused = home.configure(1).unwrap_err().to_string();
    assert!(refused.contains("marked as failed"), "radiator 2 has the data: {refused}");

    assert!(matches!(home.drop_from_set(2), Outcome::Set(_)));
    home.kill(1);
    home.launch(1);
    assert!(home.configure(1).is_err(), "it was opened unchecked");
    let found = check_result(&home, 1);
    assert!(found.stage == CheckStage::Used && found.done > 0, "{found:?}");

    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..5);
    deliver(&mount, 5..8);
}

#[test]
fn the_last_copy_with_lost_parts_is_used_again_only_if_a_person_accepts_the_loss() {
    let ageing = AgeingDisk::new();
    let mut home = Home::over(181, 1, SIZE, |_, _, disk| ageing.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1]);
    deliver(&mount, 0..5);
    let path = write_film(&mount);

    ageing.lose(&film()[MIDDLE..MIDDLE + 32], &home, &path);
    ageing.sectors.stuck.store(true, Ordering::Relaxed);
    // Whole blocks, so that nothing has to be read first.
    let file = File::options().write(true).open(&path).unwrap();
    let scene = [7; 4 * SECTOR as usize];
    let cut = file.write_all_at(&scene, MIDDLE as u64 - 2 * SECTOR).and_then(|()| file.sync_all());
    assert!(cut.is_err(), "acknowledged what its disk refused");
    drop(file);

    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    let failure = home.failure_text(1);
    assert!(failure.contains("`thermidor volume check mail`"), "{failure}");

    let found = check_failed(&home, 1, false);
    assert_eq!(found.stage, CheckStage::Lossy, "{found:?}\n{}", home.describe());
    assert!(found.lost.len() == 1 && found.lost[0].first == found.lost[0].last, "{found:?}");
    assert!(found.lost[0].loss == Loss::Unreadable && !found.is_older, "{found:?}");
    let refused = home.attach(1).unwrap_err().to_string();
    assert!(refused.contains("marked as failed"), "nobody has accepted the loss: {refused}");

    home.kill(1);
    home.launch(1);
    assert!(home.configure(1).is_err(), "a restart has accepted the loss");
    assert_eq!(check_result(&home, 1), found);
    assert!(home.attach(1).is_err());

    let accepted = check_failed(&home, 1, true);
    assert_eq!(accepted.stage, CheckStage::Used, "{accepted:?}\n{}", home.describe());
    assert_eq!(accepted.lost, found.lost);
    let mount = home.attach(1).unwrap();
    assert_has_letters(&mount, 0..5);
    assert_one_place_unreadable(&home, &mount.join("film"));
    deliver(&mount, 5..8);
}

/// The place in an image that the following tests write.
const PLACE: Op = Op { kind: OpKind::Write, offset: MIB, len: SECTOR };

/// Gives `check` an image that has the beginning of the film at [`PLACE`], its folder, and the disk under it.
fn with_an_image(check: impl FnOnce(Image, &Path, &AgeingDisk)) {
    let ageing = AgeingDisk::new();
    let disk = tempfile::tempdir().unwrap();
    ageing.mount(disk.path());
    let image =
        Image::create(&disk.path().join("image"), &crate::home::volume(), ReplicaId(1), 8 * MIB).unwrap();
    image.store(&PLACE, &film()[..SECTOR as usize]).unwrap();
    image.sync().unwrap();

    let checked = catch_unwind(AssertUnwindSafe(|| check(image, disk.path(), &ageing)));
    ageing.unmount(disk.path());
    checked.unwrap();
}

#[test]
fn a_flush_reports_a_lost_write_that_another_call_has_met_first() {
    with_an_image(|image, _, ageing| {
        image.store(&PLACE, &[7; SECTOR as usize]).unwrap();
        ageing.refuse_writes_over(&film()[..32]);
        assert!(image.grow(9 * MIB).is_err(), "the disk has taken the write");
        assert!(image.sync().is_err(), "a flush succeeded without the data");
    });
}

#[test]
fn the_next_process_does_not_read_what_the_disk_has_refused() {
    with_an_image(|image, dir, ageing| {
        image.store(&PLACE, &[7; SECTOR as usize]).unwrap();
        ageing.refuse_writes_over(&film()[..32]);
        assert!(image.sync().is_err(), "the disk has taken the write");

        drop(image);
        ageing.sectors.bad.lock().unwrap().clear();
        let image = Image::open(&dir.join("image"), &crate::home::volume(), ReplicaId(1)).unwrap();
        let mut read = [0; 32];
        image.read(&mut read, PLACE.offset).unwrap();
        assert_eq!(read, film()[..32]);
    });
}

#[test]
fn a_snapshot_whose_data_the_disk_has_refused_is_given_up() {
    with_an_image(|image, dir, ageing| {
        let snapshot =
            image.snapshots().begin(&SnapshotName::new("backup").unwrap(), &image.origin(dir)).unwrap();

        // So the sector is known in which the snapshot will keep the film.
        let kept = File::options().write(true).open(snapshot.dir().join("bytes")).unwrap();
        kept.write_all_at(&[9; SECTOR as usize], PLACE.offset).unwrap();
        kept.sync_all().unwrap();

        image.store(&PLACE, &[7; SECTOR as usize]).unwrap();
        ageing.refuse_writes_over(&[9; 32]);
        assert!(kept.sync_data().is_err(), "the disk has taken the write");

        ageing.sectors.bad.lock().unwrap().clear();
        rustix::fs::fadvise(&kept, 0, None, rustix::fs::Advice::DontNeed).unwrap();

        for _ in 0..2 {
            let refused = snapshot.read(&mut [0; 32], PLACE.offset).unwrap_err().to_string();
            assert!(refused.contains("the disk has refused its data"), "{refused}");
        }
    });
}

#[test]
fn a_returning_replica_survives_a_bad_sector_in_an_extent_that_it_has_missed() {
    let ageing = AgeingDisk::new();
    let mut home = Home::over(219, 2, SIZE, |node, _, disk| node == 2 && ageing.mount(disk));
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    let path = write_film(&mount);
    home.kill(2);
    home.until_in_sync(&[1]);

    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"a later scene", MIDDLE as u64).unwrap();
    // More than the primary keeps of its latest writes.
    file.write_all_at(&vec![7; 20 * MIB as usize], 3 * MIB).unwrap();
    file.sync_all().unwrap();
    drop(file);
    File::open(home.radiators[&2].paths.image()).unwrap().sync_all().unwrap();
    ageing.spoil(&film()[MIDDLE..MIDDLE + 32]);

    home.start(2);
    home.until_in_sync(&[1, 2]);
    assert!(home.describe().contains("it is copied again"), "{}", home.describe());
    home.detach(1).unwrap();
    assert!(home.device(1) == home.device(2));
}

#[test]
fn a_repairs_snapshot_loses_only_the_bad_sector_that_a_write_heals() {
    with_an_image(|image, dir, ageing| {
        let mut then = [[1; SECTOR as usize], [2; SECTOR as usize], [3; SECTOR as usize]];
        let three = Op { len: 3 * SECTOR, ..PLACE };
        image.store(&three, then.as_flattened()).unwrap();
        let snapshot = image.snapshots().take_before_repair(&image.origin(dir), &[]).unwrap();
        let cached = File::open(dir.join("image")).unwrap();
        rustix::fs::fadvise(&cached, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        ageing.spoil(&[2; 32]);

        image.store(&three, &[7; 3 * SECTOR as usize]).unwrap();
        image.sync().unwrap();

        let mut kept = [0; 3 * SECTOR as usize];
        snapshot.read(&mut kept, PLACE.offset).unwrap();
        then[1].fill(0);
        assert!(kept == then.as_flattened());
    });
}

#[test]
fn a_repair_of_an_unreadable_folder_has_a_snapshot() {
    let ageing = AgeingDisk::new();
    // From this size on a block of ext4 is a whole sector, so that writing it heals the sector.
    let home = Home::over(160, 1, 512 * MIB, |_, _, disk| ageing.mount(disk));
    let mount = home.attach(1).unwrap();
    let folder = mount.join("inbox");
    std::fs::create_dir(&folder).unwrap();
    deliver(&folder, 0..3);
    home.detach(1).unwrap();

    let image = home.radiators[&1].paths.image();
    let file_system = format!("{}?offset={MIB}", image.display());
    let mapped = Process::new("debugfs").args(["-R", "bmap /inbox 0", &file_system]).output().unwrap();
    let block: u64 = String::from_utf8(mapped.stdout).unwrap().trim().parse().unwrap();
    // The journal has a copy of the block, so the one in its place gets bytes of its own.
    let file = File::options().write(true).open(&image).unwrap();
    file.write_all_at(&film()[..32], MIB + block * SECTOR).unwrap();
    home.attach(1).unwrap();
    ageing.lose(&film()[..32], &home, &image);

    home.wait(home.radiators[&1].control.full_check(FullCheck { accept_loss: false })).unwrap();
    home.detach(1).unwrap();
    home.attach(1).unwrap();

    let health = home.status(1).health;
    assert_eq!((&health.damage, health.snapshots.len()), (&None, 1), "{health:?}");
    home.detach(1).unwrap();
    home.assert_clean(1);
}
