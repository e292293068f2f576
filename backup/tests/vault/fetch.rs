//! Restores of what the real restic has backed up: exact, continued after every kind of break, and confined to their
//! folder.

use crate::faults::SmallDisk;
use crate::fixture::{VaultFixture, random_bytes, terms};
use crate::lossy_link::LossyLink;
use crate::restic_process::{backup, processes, program, repository, restic, settings, until};
use rustix::fs::{CWD, FileType, Mode, RenameFlags, XattrFlags};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use thermidor_backup::restic::{Restic, ResticError};
use thermidor_backup::restore::{self, Contents, FetchProgress, Selection};
use thermidor_backup::volume_files::OpenFolder;

const MIB: u64 = 1 << 20;

/// A vault with one backup of the folder `source`.
struct BackedUp {
    vault: VaultFixture,
    dir: TempDir,
    source: PathBuf,
    target: PathBuf,
    all: Selection,
}

impl BackedUp {
    /// `down` is the most that the vault sends, in bytes per second.
    async fn new(down: Option<u64>, fill: impl FnOnce(&Path)) -> Self {
        let mut terms = terms();
        terms.hours.down = down;
        let vault = VaultFixture::with(terms, |_| {}).await;
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        let target = dir.path().join("target");
        fs::create_dir_all(source.join("d")).unwrap();
        fill(&source);

        let restic = restic(dir.path()).await;
        let bobs = repository(vault.at);
        restic.init(&bobs).await.unwrap();
        backup(&restic, &bobs, &source).await.unwrap();
        let trees = vec![restic.snapshots(&bobs).await.unwrap()[0].tree.unwrap()];
        Self { vault, dir, source, target, all: Selection { trees, path: String::new(), present: None } }
    }

    /// Opens the repository as a daemon does after its start. A break longer than `retry_timeout` ends a restore.
    async fn open(&self, at: SocketAddr, retry_timeout: Duration) -> Contents {
        let mut settings = settings(self.dir.path());
        settings.timeouts.retrying = retry_timeout;
        let restic = Restic::find(settings).await.unwrap();
        Contents::new(restic.open(&repository(at), &self.dir.path().join("folders")).await.unwrap())
    }

    async fn fetch(&self, contents: &Contents, progress: &Arc<FetchProgress>) -> Result<(), ResticError> {
        contents.fetch(&self.all, &self.target, progress).await
    }

    fn assert_restored(&self) {
        assert_eq!(describe_tree(&self.target), describe_tree(&self.source));
    }
}

/// Everything that a backup records about each entry below a folder.
fn describe_tree(root: &Path) -> Vec<String> {
    let mut all = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
            let metadata = path.symlink_metadata().unwrap();
            let content = if metadata.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
            let attributes = ["user.note", "system.posix_acl_access"].map(|name| {
                let mut value = [0; 100];
                rustix::fs::lgetxattr(&path, name, &mut value).map(|length| value[..length].to_vec()).ok()
            });

            let owner = (metadata.mode(), metadata.uid(), metadata.gid(), metadata.nlink(), metadata.rdev());
            let name = path.strip_prefix(root).unwrap();
            let target = fs::read_link(&path).ok();
            let time = metadata.modified().unwrap();
            let hash = blake3::hash(&content);
            all.push(format!("{name:?} {owner:?} {time:?} {target:?} {attributes:?} {hash}"));
            if metadata.is_dir() {
                folders.push(path);
            }
        }
    }

    all.sort();
    all
}

fn files_of_every_kind(root: &Path) {
    let at = |name: &str| root.join(name);
    fs::write(at("d/text"), "dear Marie\n".repeat(5000)).unwrap();
    fs::write(at("d/the same"), "dear Marie\n".repeat(5000)).unwrap();
    fs::write(root.join(OsStr::from_bytes(b"odd \xff\n\"\\ \xc3\xa9\xc2\xa0*")), "odd").unwrap();
    fs::write(at("empty"), "").unwrap();
    fs::write(at("linked"), random_bytes(1, MIB as usize)).unwrap();
    (0..9).for_each(|n| fs::hard_link(at("linked"), at(&format!("d/link-{n}"))).unwrap());

    let image = File::create(at("image")).unwrap();
    image.set_len(40 * MIB).unwrap();
    image.write_all_at(&random_bytes(2, 5000), 20 * MIB + 77).unwrap();

    symlink("../nowhere", at("d/symlink")).unwrap();
    symlink("text", at("d/to-text")).unwrap();
    fs::create_dir(at("d/empty")).unwrap();
    rustix::fs::mknodat(CWD, at("pipe"), FileType::Fifo, Mode::from_raw_mode(0o640), 0).unwrap();

    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(at("d/text"), Some(5000), Some(5001)).unwrap();
        std::os::unix::fs::lchown(at("d/to-text"), Some(7), Some(8)).unwrap();
        let null = rustix::fs::makedev(1, 3);
        rustix::fs::mknodat(CWD, at("null"), FileType::CharacterDevice, Mode::RUSR, null).unwrap();
    }
    fs::set_permissions(at("d/text"), Permissions::from_mode(0o6751)).unwrap();
    fs::set_permissions(at("d/empty"), Permissions::from_mode(0o1777)).unwrap();

    // The ACL has entries for the owner, user 5000, the group, the mask and others, each with its rights.
    let entries: [[u32; 2]; 5] =
        [[0x6_0001, !0], [0x4_0002, 5000], [0x4_0004, !0], [0x4_0010, !0], [0x20, !0]];
    let acl: Vec<u8> =
        [2].iter().chain(entries.iter().flatten()).flat_map(|word| word.to_le_bytes()).collect();
    for (name, value) in [("user.note", &b"a\0b"[..]), ("system.posix_acl_access", &acl)] {
        rustix::fs::setxattr(at("empty"), name, value, XattrFlags::empty()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_file_comes_back_and_links_and_holes_take_no_space() {
    let setup = BackedUp::new(None, files_of_every_kind).await;
    let mut contents = setup.open(setup.vault.at, Duration::from_secs(5)).await;
    let listed = contents.size(setup.all.trees[0], "").await.unwrap();
    let needed = contents.needed_space(&setup.all).await.unwrap().size;
    assert_eq!((listed.files, listed.bytes), (15, 50 * MIB + 110_003));
    assert!(needed.bytes < 3 * MIB && needed.files == listed.entries - 9, "{needed:?} of {listed:?}");

    let progress = Arc::default();
    setup.fetch(&contents, &progress).await.unwrap();
    setup.assert_restored();
    assert_eq!(progress.done(), needed.bytes);
    assert!(setup.target.join("image").metadata().unwrap().blocks() * 512 < MIB, "its holes were filled");

    // The target is changed as a power cut, another snapshot or a service might have left it.
    let at = |name: &str| setup.target.join(name);
    File::options().write(true).open(at("image")).unwrap().write_all_at(b"x", 3 * MIB).unwrap();
    fs::remove_file(at("d/the same")).unwrap();
    fs::hard_link(at("d/text"), at("d/the same")).unwrap();
    fs::remove_dir(at("d/empty")).unwrap();
    fs::write(at("d/empty"), "a file").unwrap();
    fs::create_dir_all(at("d/other/below")).unwrap();

    let again = Arc::default();
    setup.fetch(&contents, &again).await.unwrap();
    setup.assert_restored();
    assert_eq!(again.fetched(), 55_000, "only the file that had become a link");

    // In several batches, and onto a disk of 4 MiB. What is there counts as free for the next attempt.
    contents.batch = 2;
    let small = setup.dir.path().join("small");
    fs::create_dir(&small).unwrap();
    {
        let _mounted = SmallDisk::new(&small);
        let before = restore::free_for_restore(&small, "staging").unwrap();
        contents.fetch(&setup.all, &small.join("staging"), &Arc::default()).await.unwrap();
        assert_eq!(fs::read(small.join("staging/image")).unwrap(), fs::read(at("image")).unwrap());
        assert_eq!(restore::free_for_restore(&small, "staging").unwrap().free, before.free);
    }

    fs::remove_dir_all(&setup.target).unwrap();
    setup.fetch(&contents, &Arc::default()).await.unwrap();
    setup.assert_restored();

    // A damaged pack is reported, and everything else is restored.
    let largest = largest_file(&setup.vault.folder("repo/mail/data"));
    let mut content = fs::read(&largest).unwrap();
    content[MIB as usize / 2] ^= 1;
    fs::set_permissions(&largest, Permissions::from_mode(0o600)).unwrap();
    fs::write(&largest, content).unwrap();
    fs::remove_dir_all(&setup.target).unwrap();

    let failed = setup.fetch(&contents, &Arc::default()).await.unwrap_err().to_string();
    assert!(failed.contains("damaged: 1 of the pieces") && failed.contains("d/link-0"), "{failed}");
    assert!(!at("d/link-0").exists());
    assert_eq!(at("d/link-0.damaged").metadata().unwrap().permissions().mode() & 0o777, 0);
    assert_eq!(fs::read(at("d/text")).unwrap(), fs::read(setup.source.join("d/text")).unwrap());

    let progress = Arc::default();
    let deleted = restore::DamagedFiles::Deleted;
    let damage = contents.fetch_intact(&setup.all, &setup.target, &progress, deleted).await.unwrap();
    assert_eq!(damage.files.len(), 10, "each of its names");
    assert!(!at("linked").exists() && !at("d/link-0.damaged").exists() && at("d/text").exists());
}

fn largest_file(dir: &Path) -> PathBuf {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.is_file() || fs::read_dir(path).unwrap().next().is_some());
    let files = files.map(|path| if path.is_dir() { largest_file(&path) } else { path });
    files.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_continues_after_breaks_restarts_and_a_new_address() {
    // A blob has at most 8 MiB, so the large file has several.
    let total = 12 * MIB + 16 * (256 << 10);
    let fill = |root: &Path| {
        fs::write(root.join("large"), random_bytes(99, 12 << 20)).unwrap();
        (0..16).for_each(|n| fs::write(root.join(format!("d/{n}")), random_bytes(n, 256 << 10)).unwrap());
    };
    let setup = BackedUp::new(Some(8 * MIB), fill).await;
    let short = Duration::from_millis(300);
    let long = Duration::from_secs(60);
    let link = LossyLink::for_downloads_from(setup.vault.at).await;

    // Three short breaks, then the daemon is stopped in the middle of the large file.
    let contents = setup.open(link.at, long).await;
    let first = Arc::<FetchProgress>::default();
    link.fail_after(MIB, true);
    let breaks = async {
        for next in [MIB, MIB, 10 * MIB] {
            let hits = link.hits();
            until("a break", || link.hits() > hits).await;
            link.fail_after(next, true);
        }
        until("a part of the large file", || first.done() > 4 * MIB).await;
    };
    tokio::select! {
        ended = setup.fetch(&contents, &first) => panic!("it has ended early: {ended:?}"),
        () = breaks => {}
    }

    // After a restart the friend is away for longer than the retry timeout.
    link.repair();
    let contents = setup.open(link.at, short).await;
    let second = Arc::<FetchProgress>::default();
    link.fail_after(0, true);
    let failed = setup.fetch(&contents, &second).await;
    assert!(matches!(failed, Err(ResticError::Unreachable(_))), "{failed:?}");
    assert_eq!(second.done(), first.done(), "what was there is kept");

    // After a failover a file has its length and not its content, and the friend has another address.
    let small =
        (0..16).map(|n| File::options().write(true).open(setup.target.join(format!("d/{n}"))).unwrap());
    small.take(2).for_each(|file| file.write_all_at(&[0; 4096], 8192).unwrap());
    let moved = LossyLink::for_downloads_from(setup.vault.at).await;
    let contents = setup.open(moved.at, long).await;
    let third = Arc::<FetchProgress>::default();
    setup.fetch(&contents, &third).await.unwrap();
    setup.assert_restored();
    let lacked = total - first.done() + 2 * (256 << 10);
    assert!(third.done() == total && third.fetched() <= lacked, "{third:?} after {first:?}");
    assert!(moved.sent() < lacked + MIB / 4, "the vault sent {} bytes for {lacked}", moved.sent());
    println!("{} bytes sent for {total}", link.sent() + moved.sent());

    // Breaks alone cost next to nothing, however many there are.
    fs::remove_dir_all(&setup.target).unwrap();
    let before = moved.sent();
    let fourth = Arc::default();
    let breaks = async {
        loop {
            let hits = moved.hits();
            moved.fail_after(2 * MIB, true);
            until("a break", || moved.hits() > hits).await;
        }
    };
    tokio::select! {
        ended = setup.fetch(&contents, &fourth) => ended.unwrap(),
        _ = breaks => {}
    }
    setup.assert_restored();
    let sent = moved.sent() - before;
    assert!(moved.hits() >= 5 && sent < total + total / 10, "{sent} bytes after {} breaks", moved.hits());
}

/// Exchanges a folder with a link to `outside`, again and again, as a service that was taken over could.
fn swap_with_link(folder: &Path, outside: &Path, stop: &AtomicBool) {
    let link = folder.with_file_name("link");
    while !stop.load(Ordering::SeqCst) {
        // Either may be missing or exist already at any moment.
        drop(symlink(outside, &link));
        let _ = rustix::fs::renameat_with(CWD, folder, CWD, &link, RenameFlags::EXCHANGE);
        std::thread::sleep(Duration::from_micros(200));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_link_leads_a_restore_out_of_its_folder() {
    let fill =
        |root: &Path| (0..300).for_each(|n| fs::write(root.join(format!("d/{n}")), format!("{n}")).unwrap());
    let setup = BackedUp::new(None, fill).await;
    let contents = setup.open(setup.vault.at, Duration::from_secs(5)).await;
    let outside = setup.dir.path().join("host/outside");
    let live = setup.dir.path().join("live");
    fs::create_dir_all(&outside).unwrap();
    fs::write(outside.join("7"), "the host's own").unwrap();
    let untouched = describe_tree(outside.parent().unwrap());

    let while_swapped = |folder: PathBuf| {
        let stop = Arc::new(AtomicBool::new(false));
        let outside = outside.clone();
        let held = stop.clone();
        let thread = std::thread::spawn(move || swap_with_link(&folder, &outside, &held));
        move || {
            stop.store(true, Ordering::SeqCst);
            thread.join().unwrap();
        }
    };

    for folder in [setup.target.clone(), setup.target.join("d")] {
        let end = while_swapped(folder);
        for _ in 0..10 {
            // It may fail.
            drop(setup.fetch(&contents, &Arc::default()).await);
        }
        end();
        assert_eq!(describe_tree(outside.parent().unwrap()), untouched);
        setup.fetch(&contents, &Arc::default()).await.unwrap();
        setup.assert_restored();
    }

    for _ in 0..5 {
        setup.fetch(&contents, &Arc::default()).await.unwrap();
        drop(fs::remove_dir_all(&live));
        fs::create_dir_all(live.join("d")).unwrap();
        let end = while_swapped(live.join("d"));
        let from = OpenFolder::open(&setup.target).unwrap();
        let into = OpenFolder::open(&live).unwrap();
        drop(restore::merge(&from, &into, "today"));
        end();
        assert_eq!(describe_tree(outside.parent().unwrap()), untouched);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_does_not_outlive_its_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(dir.path());
    let started = dir.path().join("started");
    settings.program = program(dir.path(), &format!(": > {}; exec sleep 100", started.display()));

    // For the kernel the end of this thread is the same as that of a killed daemon: nothing cleans up.
    let daemon = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.spawn(async move {
            let nowhere = repository(([127, 0, 0, 1], 0).into());
            Restic::find(settings).await.unwrap().snapshots(&nowhere).await
        });
        runtime.block_on(until("its start", || started.exists()));
        std::mem::forget(runtime);
    });
    daemon.join().unwrap();

    until("its end", || processes(dir.path()).is_empty()).await;
}
