//! Merges beside databases, and the exchange of one path, which is interrupted before each of its steps.

use super::swap::exchange_in_steps;
use super::tests::{below, put};
use super::*;
use crate::volume_files::databases::tests::{SQLITE, WAL, put_pages};
use crate::volume_files::{BEFORE, OpenFolder};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

fn names(folder: &Path) -> Vec<OsString> {
    OpenFolder::open(folder).unwrap().names().unwrap()
}

/// Returns the names that the volume has afterwards, and the databases that were left alone.
fn merged(present: &[(&str, &[u8])], restored: &[(&str, &[u8])]) -> (String, String) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let staged = dir.path().join("staged");
    fs::create_dir(&root).unwrap();
    put_pages(&root, present);
    put_pages(&staged, restored);

    let result =
        merge(&OpenFolder::open(&staged).unwrap(), &OpenFolder::open(&root).unwrap(), "today").unwrap();
    let left_alone: Vec<_> =
        result.left_alone.into_iter().map(|database| format!("/{}", database.path)).collect();
    (names(&root).join(" ".as_ref()).into_string().unwrap(), left_alone.join(" "))
}

#[test]
fn a_merge_adds_to_no_database_that_is_there_in_part_and_brings_back_one_that_is_gone() {
    let backup = [("db", SQLITE), ("db-wal", WAL), ("photo", b"x")];
    let result = |names: &str, left_alone: &str| (names.to_owned(), left_alone.to_owned());
    assert_eq!(merged(&[("db", b"SQLite format 3\0newer")], &backup), result("db photo", "/db"));
    assert_eq!(merged(&[("db", b"damaged")], &backup), result("db photo", "/db"));
    assert_eq!(merged(&[("db-wal", WAL)], &[("db", b"encrypted")]), result("db-wal", "/db"));
    assert_eq!(merged(&[], &[("db-wal", WAL)]), result("", "/db"));
    assert_eq!(merged(&[], &backup), result("db db-wal photo", ""));

    let server: [(&str, &[u8]); 3] = [("PG_VERSION", b"17"), ("base/1", b"x"), ("pg_wal/1", b"x")];
    assert_eq!(merged(&server[..2], &server), result("PG_VERSION base", "/"));
    assert_eq!(
        merged(&server[..2], &[("pg_wal/1", b"x"), ("photo", b"x")]),
        result("PG_VERSION base photo", "/PG_VERSION")
    );
    assert_eq!(merged(&[], &server), result("", "/"), "it could start on half of its files");
}

/// Does a turn, which is cut off after `allowed` steps and then completed. Returns whether it was cut off.
fn turn_with_power_cut(root: &Path, turn: u32, path: &str, allowed: usize) -> bool {
    let here = Path::new("");
    let path = Path::new(path);
    let mut steps = 0..allowed;
    let mut step = || steps.next().map(drop).ok_or_else(|| io::ErrorKind::Interrupted.into());

    let is_cut = exchange_in_steps(root, 1, turn, here, Some(path), &mut step).is_err();
    // The next start of the service may come first, and knows no path.
    if allowed.is_multiple_of(2) {
        finish(root, here).unwrap();
    }
    assert!(exchange_part(root, 1, turn, here, path).unwrap().earlier);
    is_cut
}

#[test]
fn one_database_changes_places_with_its_logs_wherever_the_power_is_cut() {
    for allowed in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        put(
            root,
            &[
                ("app/db", "SQLite format 3\0new"),
                ("app/db-wal", "new"),
                ("app/photo", "new"),
                ("top", "new"),
            ],
        );
        let before = below(root);
        put(&new_staging(root).unwrap(), &[("app/db", "SQLite format 3\0old"), ("app/db-journal", "old")]);

        let mut is_cut = turn_with_power_cut(root, 0, "app/db", allowed);
        assert_eq!(names(&root.join("app")), ["db", "db-journal", "photo"], "step {allowed}");
        assert!(below(root)["app/db"].ends_with("old"));

        // The service has run on the restored database.
        fs::remove_file(root.join("app/db-journal")).unwrap();
        put(root, &[("app/db-shm", "since")]);
        let restored = below(root);
        is_cut |= turn_with_power_cut(root, 1, "app/db", allowed);
        assert_eq!(below(root), before, "step {allowed}");
        is_cut |= turn_with_power_cut(root, 2, "app/db", allowed);
        assert_eq!(below(root), restored, "step {allowed}");

        delete_kept_files(root).unwrap();
        assert_eq!(names(root), ["app", "top"]);
        if !is_cut {
            return assert!(allowed > 8, "{allowed} steps in all");
        }
    }
}

#[test]
fn a_database_in_the_root_is_replaced_without_its_neighbours_or_what_an_update_has_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    put(root, &[("CURRENT", "new"), ("MANIFEST-9", "new"), ("9.log", "new"), ("photo", "new")]);
    put(&root.join(BEFORE), &[("written", "during an update")]);
    put(&new_staging(root).unwrap(), &[("CURRENT", "old"), ("MANIFEST-2", "old")]);

    exchange_part(root, 1, 0, "".as_ref(), "CURRENT".as_ref()).unwrap();
    delete_kept_files(root).unwrap();
    assert_eq!(names(root), [BEFORE, "CURRENT", "MANIFEST-2", "photo"]);
    assert_eq!(names(&root.join(BEFORE)), ["written"]);
}

#[test]
fn missing_folders_above_a_replaced_path_come_back_with_their_owners() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let owner = |folder: &str| root.join(folder).metadata().unwrap().uid();
    let swap =
        |number, turn| exchange_part(root, number, turn, "".as_ref(), "a/b/file".as_ref()).unwrap().earlier;
    let stage = |text| {
        let staged = new_staging(root).unwrap();
        put(&staged, &[("a/b/file", text)]);
        std::os::unix::fs::chown(staged.join("a/b"), Some(5000), None).unwrap();
    };

    stage("first");
    assert!(!swap(1, 0), "nothing is set aside");
    assert_eq!((below(root)["a/b/file"].as_str(), owner("a/b")), ("first", 5000));
    delete_kept_files(root).unwrap();

    stage("second");
    assert!(swap(2, 0));
    fs::remove_dir_all(root.join("a")).unwrap();
    swap(2, 1);
    assert_eq!((below(root)["a/b/file"].as_str(), owner("a/b")), ("first", 5000));
}
