//! Each exchange is interrupted before each of its steps and continued; each merge runs twice.

use super::free_space::without_reserve;
use super::swap::{ensure_no_interrupted_exchange, exchange_in_steps};
use super::*;
use crate::restic::ContentSize;
use crate::volume_files::volume_root::JOURNAL;
use crate::volume_files::{BEFORE, OpenFolder, STAGING, is_not_service_data};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use tempfile::TempDir;
use thermidor_host::disk_space::DiskSpace;

const DAY: &str = "2026-11-26";

/// Everything below a folder that is data: files with their content, folders with nothing.
pub(super) fn below(root: &Path) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let entry = entry.unwrap();
            if folder == root && is_not_service_data(&entry.file_name()) {
                continue;
            }
            let path = entry.path();
            let metadata = path.symlink_metadata().unwrap();
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
            if metadata.is_dir() {
                all.insert(format!("{name}/"), String::new());
                folders.push(path);
            } else if metadata.is_symlink() {
                all.insert(name, format!("-> {}", std::fs::read_link(&path).unwrap().display()));
            } else {
                all.insert(name, std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    all
}

pub(super) fn put(root: &Path, files: &[(&str, &str)]) {
    for (name, content) in files {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
}

fn restore_entries(root: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        std::fs::read_dir(root).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name.starts_with(".thermidor"));
    names.sort();
    names
}

fn merge(from: &Path, into: &Path, label: &str) -> io::Result<MergeResult> {
    super::merge(&OpenFolder::open(from)?, &OpenFolder::open(into)?, label)
}

const OLD: [(&str, &str); 3] = [("marie/cur/1", "late"), ("queue/a", "q"), (".hidden", "h")];
const NEW: [(&str, &str); 3] = [("marie/cur/1", "early"), ("luc/cur/2", "two"), (".hidden", "g")];

/// A volume with data and restored files beside them.
fn volume() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), &OLD);
    std::fs::create_dir(dir.path().join("lost+found")).unwrap();
    let staged = new_staging(dir.path()).unwrap().join("volumes/box");
    put(&staged, &NEW);
    std::fs::set_permissions(&staged, Permissions::from_mode(0o711)).unwrap();
    dir
}

fn tree_of(files: &[(&str, &str)]) -> BTreeMap<String, String> {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), files);
    below(dir.path())
}

fn from() -> &'static Path {
    Path::new("volumes/box")
}

#[test]
fn restored_files_replace_the_earlier_ones_and_can_be_swapped_back() {
    let dir = volume();
    let root = dir.path();
    let mode = || root.metadata().unwrap().mode() & 0o777;
    let first = mode();

    assert!(has_restored(root, 1, from()).unwrap());
    assert_eq!(exchange(root, 1, 0, from()).unwrap(), ExchangeResult { earlier: true });
    assert_eq!(below(root), tree_of(&NEW));
    assert_eq!(mode(), 0o711, "the root has its former owner and permissions");
    assert_eq!(below(&root.join(BEFORE)), tree_of(&OLD));
    assert!(root.join("lost+found").is_dir());
    assert_eq!(restore_entries(root), [BEFORE, JOURNAL]);

    // A turn that is requested twice is done once.
    exchange(root, 1, 0, from()).unwrap();
    assert_eq!(below(root), tree_of(&NEW));

    // Something is written, and then the person wants the earlier files after all.
    put(root, &[("luc/cur/3", "three")]);
    assert_eq!(exchange(root, 1, 1, from()).unwrap(), ExchangeResult { earlier: true });
    assert_eq!((below(root), mode()), (tree_of(&OLD), first));
    assert_eq!(below(&root.join(BEFORE))["luc/cur/3"], "three", "files that were written since are kept too");

    exchange(root, 1, 2, from()).unwrap();
    assert_eq!(below(root)["luc/cur/3"], "three");

    delete_kept_files(root).unwrap();
    assert!(restore_entries(root).is_empty());
    assert_eq!(below(root)["luc/cur/2"], "two");
}

#[test]
fn an_interrupted_exchange_continues_from_any_step() {
    for turns in 1..=2_u32 {
        for end in 0.. {
            let dir = volume();
            let root = dir.path();
            for turn in 0..turns - 1 {
                exchange(root, 1, turn, from()).unwrap();
            }

            let mut steps_left = end;
            let mut crash = || {
                if steps_left == 0 {
                    return Err(io::Error::other("the power is gone"));
                }
                steps_left -= 1;
                Ok(())
            };
            let ended = exchange_in_steps(root, 1, turns - 1, from(), None, &mut crash);
            if ended.is_ok() {
                assert!(end > 5, "{end} steps in all");
                break;
            }

            // No file is ever in two places or missing.
            let mut seen: Vec<_> = below(root).into_values().filter(|text| !text.is_empty()).collect();
            for aside in [STAGING, BEFORE] {
                if root.join(aside).is_dir() {
                    seen.extend(below(&root.join(aside)).into_values().filter(|text| !text.is_empty()));
                }
            }
            seen.sort();
            assert_eq!(seen, ["early", "g", "h", "late", "q", "two"], "turn {turns}, step {end}");

            let done = exchange(root, 1, turns - 1, from()).unwrap();
            assert_eq!(done, ExchangeResult { earlier: true });
            let (is, was) = if turns == 1 { (&NEW, &OLD) } else { (&OLD, &NEW) };
            assert_eq!(below(root), tree_of(is), "turn {turns}, step {end}");
            assert_eq!(below(&root.join(BEFORE)), tree_of(was), "turn {turns}, step {end}");
            assert_eq!(restore_entries(root), [BEFORE, JOURNAL]);
        }
    }
}

#[test]
fn an_exchange_without_restored_files_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    put(root, &OLD);
    assert!(exchange(root, 1, 0, from()).is_err());
    new_staging(root).unwrap();
    assert!(exchange(root, 1, 0, from()).is_err(), "there are no restored files in an empty staging folder");
    assert!(exchange(root, 1, 1, from()).is_err(), "nothing was kept");
    assert!(!has_restored(root, 1, from()).unwrap());
    assert_eq!(below(root), tree_of(&OLD));
    assert!(exchange(root, 1, 0, Path::new("../../etc")).is_err());

    // A service has created a link where the restored files should be.
    let elsewhere = tempfile::tempdir().unwrap();
    put(elsewhere.path(), &[("box/passwd", "root")]);
    symlink(elsewhere.path(), root.join(STAGING).join("volumes")).unwrap();
    assert!(exchange(root, 1, 0, from()).is_err());

    delete_kept_files(root).unwrap();
    symlink(elsewhere.path(), root.join(STAGING)).unwrap();
    staging(root).unwrap();
    assert!(root.join(STAGING).symlink_metadata().unwrap().is_dir());
    assert_eq!(below(elsewhere.path()).len(), 2, "nothing in it was changed");
    assert_eq!(below(root), tree_of(&OLD));
}

#[test]
fn an_exchange_on_an_empty_volume_keeps_no_earlier_files() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("lost+found")).unwrap();
    put(&new_staging(dir.path()).unwrap().join(from()), &NEW);
    assert_eq!(exchange(dir.path(), 1, 0, from()).unwrap(), ExchangeResult { earlier: false });
    assert_eq!(below(dir.path()), tree_of(&NEW));
}

#[test]
fn an_early_turn_and_a_journal_of_a_later_version_are_refused() {
    let dir = volume();
    let root = dir.path();
    exchange_in_steps(root, 1, 0, from(), None, &mut {
        let mut steps_left = 3;
        move || {
            steps_left -= 1;
            if steps_left == 0 { Err(io::Error::other("ended")) } else { Ok(()) }
        }
    })
    .unwrap_err();

    assert!(exchange(root, 1, 1, from()).is_err(), "turn 0 is not complete");
    exchange(root, 1, 0, from()).unwrap();
    exchange(root, 1, 1, from()).unwrap();
    assert!(exchange(root, 1, 0, from()).is_err(), "that turn is over");

    std::fs::write(root.join(JOURNAL), "{\"version\":3,\"turn\":1,\"phase\":\"Done\"}").unwrap();
    assert!(exchange(root, 1, 1, from()).unwrap_err().to_string().contains("newer thermidor"));
}

/// Puts other restored files beside the data, as another restore would.
fn bring_again(root: &Path) {
    put(&new_staging(root).unwrap().join(from()), &[("marie/cur/1", "again")]);
}

#[test]
fn the_next_restore_replaces_the_files_of_the_previous_one() {
    let dir = volume();
    let root = dir.path();
    exchange(root, 1, 0, from()).unwrap();
    assert!(!has_restored(root, 2, from()).unwrap(), "it has no restored files yet");
    assert!(exchange(root, 2, 1, from()).is_err(), "it has no earlier files to put back");

    bring_again(root);
    assert!(has_restored(root, 2, from()).unwrap());
    for _ in ["done", "told again"] {
        assert_eq!(exchange(root, 2, 0, from()).unwrap(), ExchangeResult { earlier: true });
        assert_eq!(below(root), tree_of(&[("marie/cur/1", "again")]));
        assert_eq!(below(&root.join(BEFORE)), tree_of(&NEW));
    }

    exchange(root, 2, 1, from()).unwrap();
    assert_eq!(below(root), tree_of(&NEW));

    // A third restore is cancelled: the files that the second has kept don't belong to it.
    bring_again(root);
    discard_restored(root).unwrap();
    assert_eq!(restore_entries(root), [BEFORE, JOURNAL]);
}

#[test]
fn a_journal_of_an_earlier_version_without_number_is_read() {
    let dir = volume();
    let root = dir.path();
    let write = |text: &str| std::fs::write(root.join(JOURNAL), text).unwrap();

    // Any caller continues an exchange that was interrupted in the middle.
    put(&root.join(BEFORE), &[("queue/a", "q")]);
    std::fs::remove_dir_all(root.join("queue")).unwrap();
    write(r#"{"version":1,"turn":0,"phase":"Out"}"#);
    assert!(has_restored(root, 7, from()).unwrap());
    exchange(root, 7, 0, from()).unwrap();
    assert_eq!((below(root), below(&root.join(BEFORE))), (tree_of(&NEW), tree_of(&OLD)));

    // A complete exchange is not repeated, and can be undone.
    write(r#"{"version":1,"turn":0,"phase":"Done"}"#);
    exchange(root, 7, 0, from()).unwrap();
    assert_eq!(below(root), tree_of(&NEW));
    exchange(root, 7, 1, from()).unwrap();
    assert_eq!(below(root), tree_of(&OLD));

    // Restored files that wait beside a complete or undone exchange belong to another restore.
    for (restore, turn) in [(8, 0), (9, 1)] {
        write(&format!(r#"{{"version":1,"turn":{turn},"phase":"Done"}}"#));
        put(root, &[("marie/cur/1", "late")]);
        bring_again(root);
        exchange(root, restore, 0, from()).unwrap();
        assert_eq!(below(root), tree_of(&[("marie/cur/1", "again")]));
    }
}

#[test]
fn an_abandoned_exchange_is_finished_without_removing_files() {
    for end in 2..12 {
        let dir = volume();
        let root = dir.path();
        assert!(!finish(root, from()).unwrap(), "there is no exchange");
        let mut steps_left = end;
        exchange_in_steps(root, 1, 0, from(), None, &mut || {
            steps_left -= 1;
            if steps_left == 0 { Err(io::Error::other("ended")) } else { Ok(()) }
        })
        .unwrap_err();

        let is_over = ensure_no_interrupted_exchange(root).is_ok();
        if !is_over {
            assert!(new_staging(root).is_err() && delete_kept_files(root).is_err(), "step {end}");
            assert!(exchange(root, 2, 0, from()).is_err(), "the exchange belongs to another restore");
        }

        assert_eq!(finish(root, from()).unwrap(), !is_over, "step {end}");
        assert_eq!((below(root), below(&root.join(BEFORE))), (tree_of(&NEW), tree_of(&OLD)), "step {end}");
        assert!(!finish(root, from()).unwrap(), "the exchange is complete");
    }

    // A service has run meanwhile, and has created the files that it missed.
    let dir = volume();
    let root = dir.path();
    put(&root.join(BEFORE), &[("marie/cur/1", "late")]);
    std::fs::write(root.join(JOURNAL), r#"{"version":1,"turn":0,"phase":"Out"}"#).unwrap();
    put(root, &[("marie/cur/1", "since")]);

    assert!(finish(root, from()).unwrap());
    let before = below(&root.join(BEFORE));
    assert_eq!((before["marie/cur/1"].as_str(), before["marie.other-1/cur/1"].as_str()), ("late", "since"));
    assert_eq!(below(root), tree_of(&NEW));
}

#[test]
fn folders_that_are_made_for_mounts_meanwhile_do_not_displace_restored_files() {
    let dir = volume();
    let root = dir.path();
    exchange_in_steps(root, 1, 0, from(), None, &mut || std::fs::create_dir_all(root.join("marie/cur")))
        .unwrap();
    assert_eq!((below(root), below(&root.join(BEFORE))), (tree_of(&NEW), tree_of(&OLD)));
}

#[test]
fn a_long_name_is_shortened_to_put_its_file_beside() {
    let dir = tempfile::tempdir().unwrap();
    let name = "語".repeat(85);
    let from = dir.path().join("from");
    let into = dir.path().join("into");
    put(&into, &[(&name, "new")]);
    put(&from, &[(&name, "old"), ("語録", "deleted")]);

    let merged = merge(&from, &into, DAY).unwrap();
    assert_eq!((merged.added, merged.beside), (1, 1));
    let beside = format!("{}.restored-{DAY}", "語".repeat(78));
    assert_eq!(below(&into), tree_of(&[(&name, "new"), (&beside, "old"), ("語録", "deleted")]));
}

#[test]
fn a_merge_adds_missing_files_and_replaces_none() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("from");
    let into = dir.path().join("into");
    put(&into, &[("notes/a", "a"), ("notes/b", "changed"), ("plain", "file"), ("only-here", "x")]);
    put(&from, &[("notes/a", "a"), ("notes/b", "b"), ("notes/deep/c", "c"), ("plain/d", "d"), ("new", "n")]);
    symlink("a", from.join("notes/link")).unwrap();
    symlink("/etc/passwd", into.join("trap")).unwrap();
    put(&from, &[("trap/x", "x")]);

    let done = merge(&from, &into, DAY).unwrap();
    let mut expected: BTreeMap<String, String> = tree_of(&[
        ("notes/a", "a"),
        ("notes/b", "changed"),
        ("notes/b.restored-2026-11-26", "b"),
        ("notes/deep/c", "c"),
        ("plain", "file"),
        ("plain.restored-2026-11-26/d", "d"),
        ("only-here", "x"),
        ("new", "n"),
        ("trap.restored-2026-11-26/x", "x"),
    ]);
    expected.insert("notes/link".into(), "-> a".into());
    expected.insert("trap".into(), "-> /etc/passwd".into());
    assert_eq!(below(&into), expected);
    assert_eq!(done, MergeResult { added: 3, messages: 0, existing: 1, beside: 3, ..MergeResult::default() });

    // The merge is repeated, as after a crash that lost the result of the first run.
    put(&from, &[("notes/a", "a"), ("notes/b", "b"), ("notes/deep/c", "c"), ("new", "n")]);
    let again = merge(&from, &into, DAY).unwrap();
    assert_eq!((again.added, again.existing), (0, 3));
    assert_eq!(below(&into), expected);
}

#[test]
fn a_merge_duplicates_no_maildir_message() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("from");
    let into = dir.path().join("into");
    let live = [
        ("marie/cur/100.M1P1.salon,S=5:2,RS", "read since"),
        ("marie/new/101.M1P1.salon", "new"),
        ("marie/tmp/x", "under way"),
        ("marie/dovecot-uidlist", "of now"),
        ("marie/.Archive/cur/90.M1P1.salon:2,S", "old"),
    ];
    put(&into, &live);
    std::fs::create_dir_all(into.join("marie/.Archive/new")).unwrap();
    std::fs::create_dir_all(into.join("marie/.Archive/tmp")).unwrap();

    put(
        &from,
        &[
            ("marie/new/100.M1P1.salon,S=5", "read since"),
            ("marie/cur/101.M1P1.salon:2,S", "new"),
            ("marie/cur/102.M1P1.salon:2,FSac", "gone since"),
            ("marie/new/103.M1P1.salon", "gone unread"),
            ("marie/tmp/y", "under way then"),
            ("marie/dovecot-uidlist", "of then"),
            ("marie/dovecot.index", "of then"),
            ("marie/.Archive/cur/90.M1P1.salon:2,", "old"),
            ("marie/.Archive/cur/91.M1P1.salon:2,S", "archived"),
            ("marie/.Gone/cur/80.M1P1.salon:2,S", "its folder is gone too"),
            ("marie/.Gone/dovecot-uidlist", "of then"),
        ],
    );
    for part in ["new", "tmp"] {
        std::fs::create_dir(from.join("marie/.Gone").join(part)).unwrap();
    }

    let done = merge(&from, &into, DAY).unwrap();
    let mut expected = live.to_vec();
    expected.extend([
        ("marie/subscriptions", "V\t2\n\nGone\n"),
        // No list explains the letters.
        ("marie/cur/102.M1P1.salon:2,FS", "gone since"),
        ("marie/new/103.M1P1.salon", "gone unread"),
        ("marie/.Archive/cur/91.M1P1.salon:2,S", "archived"),
        ("marie/.Gone/cur/80.M1P1.salon:2,S", "its folder is gone too"),
        ("marie/.Gone/dovecot-uidlist", "of then"),
    ]);
    let mut expected = tree_of(&expected);
    for empty in ["Archive/new", "Archive/tmp", "Gone/new", "Gone/tmp"] {
        expected.insert(format!("marie/.{empty}/"), String::new());
    }
    assert_eq!(below(&into), expected);
    assert_eq!(done, MergeResult { added: 5, messages: 4, existing: 3, ..MergeResult::default() });

    let again = merge(&from, &into, DAY).unwrap();
    assert_eq!(again.added, 0);
    assert_eq!(below(&into), expected);
}

#[test]
fn maildir_flags_with_the_same_meaning_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("from");
    let into = dir.path().join("into");
    for folder in ["cur", "new", "tmp"] {
        std::fs::create_dir_all(into.join(folder)).unwrap();
    }
    put(&into, &[("dovecot-keywords", "0 urgent\n")]);
    put(&from, &[("dovecot-keywords", "0 urgent\n"), ("cur/1.a.b:2,Sa", "m")]);

    merge(&from, &into, DAY).unwrap();
    assert!(into.join("cur/1.a.b:2,Sa").exists());
}

#[test]
fn free_space_is_checked_before_any_change() {
    let mail = ContentSize { files: 5000, bytes: 1 << 30 };
    let free = |free| DiskSpace { used: 0, free, size: 1 << 40, free_files: None };
    assert!(check_space(&mail, free(2 << 30)).is_ok());
    let short = check_space(&mail, free(1 << 30)).unwrap_err();
    assert!(short.to_string().starts_with("1099 MiB are needed and 1024 MiB are free"), "{short}");
    assert!(
        check_space(&ContentSize::default(), free(1 << 20)).is_err(),
        "a file system needs some space for itself"
    );

    let here = DiskSpace::of(Path::new("/")).unwrap();
    assert!(here.free > 0);
    assert!(DiskSpace::of(Path::new("/nowhere")).is_err());
    let spare = free_for_test_restore(Path::new("/")).unwrap();
    assert!(spare.free < here.free, "a test restore does not fill the disk");
}

#[test]
fn the_number_of_free_files_is_checked_too() {
    let mail = ContentSize { files: 5000, bytes: 1 << 20 };
    let free = |free_files| DiskSpace { used: 0, free: 1 << 40, size: 1 << 40, free_files };
    assert_eq!(check_space(&mail, free(Some(5250))), Ok(()));
    assert_eq!(check_space(&mail, free(None)), Ok(()));
    let short = check_space(&mail, free(Some(5249))).unwrap_err().to_string();
    assert_eq!(short, "no room for so many files: 5250 are needed and 5249 more fit");
    assert!(
        check_space(&ContentSize::default(), free(Some(0))).is_err(),
        "a disk without room for files is full"
    );
    let spare = without_reserve(free(Some(5250)));
    assert!(check_space(&mail, spare).is_err(), "a test restore leaves room for other files");
}

/// A file system in a file, mounted until it is dropped.
struct Disk(std::path::PathBuf);

impl Disk {
    fn mount(file: &Path, at: &Path) -> Self {
        std::fs::create_dir(at).unwrap();
        run("mount", &["-o".as_ref(), "loop".as_ref(), file.as_os_str(), at.as_os_str()]);
        Self(at.to_owned())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run("umount", &[self.0.as_os_str()]);
    }
}

fn run(program: &str, arguments: &[&OsStr]) {
    let done = std::process::Command::new(program).args(arguments).output().unwrap();
    assert!(done.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
}

/// Runs `work` on a small mounted disk, then passes `check` the disk's files as after a power failure at that moment.
fn after_power_failure(work: impl FnOnce(&Path), check: impl FnOnce(&Path)) {
    assert!(rustix::process::geteuid().is_root(), "mounting a file takes root");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("disk");
    let later = dir.path().join("later");
    File::create(&file).unwrap().set_len(64 << 20).unwrap();
    run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), file.as_os_str()]);

    let disk = Disk::mount(&file, &dir.path().join("now"));
    work(&disk.0);

    std::fs::copy(&file, &later).unwrap();
    let after = Disk::mount(&later, &dir.path().join("after"));
    check(&after.0);
}

/// Fifty letters, as restored.
fn letters() -> Vec<(String, String)> {
    (0..50).map(|n| (format!("marie/cur/{n}.a:2,S"), "dear Marie\n".repeat(1000))).collect()
}

fn put_letters(staged: &Path) {
    let letters = letters();
    put(staged, &letters.iter().map(|(name, letter)| (name.as_str(), letter.as_str())).collect::<Vec<_>>());
}

#[test]
fn merged_files_are_synced_to_the_disk() {
    let merge_in = |root: &Path| {
        let folders = ["cur", "new", "tmp"].map(|folder| root.join("marie").join(folder));
        folders.iter().for_each(|folder| std::fs::create_dir_all(folder).unwrap());
        let staged = new_staging(root).unwrap().join("volumes/box");
        put_letters(&staged);
        assert_eq!(merge(&staged, root, DAY).unwrap().added, 50);
    };
    after_power_failure(merge_in, |after| {
        let files = below(after);
        for (name, letter) in letters() {
            assert!(
                files.get(&name) == Some(&letter),
                "{name}: {:?} bytes",
                files.get(&name).map(String::len)
            );
        }
    });
}

#[test]
fn fetched_files_are_synced_to_the_disk() {
    let fetch = |root: &Path| {
        put_letters(&new_staging(root).unwrap());
        sync_staging(root).unwrap();
    };
    after_power_failure(fetch, |after| {
        let files = below(&after.join(STAGING));
        for (name, letter) in letters() {
            assert!(files.get(&name) == Some(&letter), "{name} is missing or incomplete");
        }
    });
}
