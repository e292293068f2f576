//! Files that travel with `apply`, between their source and an app that changes them.

use super::databases::{add_rows, rows};
use super::fixture::{TwoEnds, put, text};
use crate::archive::FileArchive;
use crate::delivery::{Delivery, kept_files};
use crate::live::edits::FolderEdits;
use crate::live::followed::{FolderBeginning, FollowedFolder};
use crate::source::DataSource;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use thermidor_model::spec::Arrival;
use thermidor_model::testing::app_with_contents;

const CONTENTS: [(&str, Arrival); 3] = [
    ("folder/acme.json", Arrival::File),
    ("folder/conf", Arrival::SettingsFolder),
    ("secrets/db", Arrival::File),
];

fn prepared() -> TwoEnds {
    let ends = TwoEnds::new();
    for name in ["acme.json", "conf/a", "conf/sites/b"] {
        put(&ends.here, name, "1");
    }
    ends
}

/// Applies and starts. Returns whether a delivery was due, and the files that the app keeps.
fn start(ends: &TwoEnds) -> (bool, Vec<String>) {
    let source = DataSource { at: "folder".into(), origin: ends.here.clone(), left_out: Default::default() };
    let mut archive = FileArchive::read(&source, 1 << 20, &mut Vec::new()).unwrap().unwrap();
    archive.0.pop_first();
    let packed = archive.pack().unwrap();

    let mut app = app_with_contents(&CONTENTS);
    app.files_hash = Some(blake3::hash(&packed).to_string());
    let delivery = Delivery::of(&app, BTreeMap::from([("secrets/db".into(), "hunter2".into())])).unwrap();
    let is_due = !delivery.is_done(&ends.root()).unwrap();
    if is_due {
        delivery.deliver(&ends.root(), FileArchive::unpack(&packed).unwrap()).unwrap();
    }
    (is_due, kept_files(&ends.root()).unwrap())
}

#[test]
fn changes_and_deletions_follow_and_a_start_without_any_does_nothing() {
    let ends = prepared();
    // The engine leaves such a folder for a container that has not run.
    fs::create_dir_all(ends.volume.join("folder/acme.json")).unwrap();
    assert_eq!(start(&ends), (true, vec![]));
    assert_eq!([text(&ends.volume, "folder/acme.json"), text(&ends.volume, "secrets/db")], ["1", "hunter2"]);
    assert_eq!(start(&ends), (false, vec![]));

    put(&ends.here, "conf/a", "22");
    fs::remove_dir_all(ends.here.join("conf/sites")).unwrap();
    assert_eq!(start(&ends), (true, vec![]));
    assert_eq!(text(&ends.volume, "folder/conf/a"), "22");
    assert!(!ends.volume.join("folder/conf/sites").exists());
}

#[test]
fn a_file_that_the_app_has_changed_never_goes_back() {
    let ends = prepared();
    start(&ends);
    put(&ends.volume, "folder/acme.json", "the app's");
    put(&ends.volume, "folder/conf/sites/b", "the app's");
    put(&ends.here, "conf/a", "22");
    fs::remove_file(ends.here.join("conf/sites/b")).unwrap();
    assert_eq!(start(&ends), (true, vec![]), "its source is as it was");
    assert_eq!(text(&ends.volume, "folder/conf/sites/b"), "the app's");

    put(&ends.here, "acme.json", "22");
    for _ in 0..2 {
        assert_eq!(start(&ends).1, ["folder/acme.json"]);
        assert_eq!(text(&ends.volume, "folder/acme.json"), "the app's");
    }

    put(&ends.here, "acme.json", "the app's");
    assert!(start(&ends).1.is_empty(), "one way out");

    put(&ends.volume, "folder/acme.json", "the app's next");
    put(&ends.here, "acme.json", "333");
    assert_eq!(start(&ends).1.len(), 1);
    fs::remove_file(ends.volume.join("folder/acme.json")).unwrap();
    assert!(start(&ends).1.is_empty(), "the other");
    assert_eq!(text(&ends.volume, "folder/acme.json"), "333");
}

#[test]
fn a_database_whose_changes_are_in_its_log_counts_as_changed_by_the_app() {
    let ends = prepared();
    let mine = ends.here.join("conf/db");
    let apps = ends.volume.join("folder/conf/db");
    add_rows(&mine, 10, false);
    start(&ends);
    add_rows(&apps, 1, true);
    add_rows(&mine, 100, false);
    assert_eq!(start(&ends).1, ["folder/conf/db"]);
    assert_eq!(rows(&apps), 11);
}

#[test]
fn what_an_import_has_brought_is_newer_than_the_archive() {
    let ends = prepared();
    put(&ends.volume, "folder/acme.json", "at the stop");
    assert_eq!(start(&ends), (true, vec![]));
    assert_eq!(text(&ends.volume, "folder/acme.json"), "at the stop");
}

#[test]
fn a_delivery_whose_record_was_not_written_is_repeated_without_a_complaint() {
    let ends = prepared();
    start(&ends);
    let record = text(&ends.volume, ".thermidor/delivered.json");
    put(&ends.here, "acme.json", "22");
    start(&ends);

    put(&ends.volume, ".thermidor/delivered.json", record);
    put(&ends.volume, ".thermidor/next", "half");
    put(&ends.here, "conf/a", "22");
    assert_eq!(start(&ends), (true, vec![]));
    assert_eq!([text(&ends.volume, "folder/acme.json"), text(&ends.volume, "folder/conf/a")], ["22", "22"]);
}

#[test]
fn nothing_is_delivered_through_a_link() {
    let ends = prepared();
    let outside = TwoEnds::new();
    start(&ends);
    put(&outside.here, "b", "1");
    fs::remove_dir_all(ends.volume.join("folder/conf/sites")).unwrap();
    std::os::unix::fs::symlink(&outside.here, ends.volume.join("folder/conf/sites")).unwrap();

    put(&ends.here, "conf/sites/b", "22");
    assert!(start(&ends).1.contains(&"folder/conf/sites/b".to_owned()));
    assert_eq!(text(&outside.here, "b"), "1");
}

#[test]
fn a_secret_that_is_removed_leaves_the_volume() {
    let ends = prepared();
    start(&ends);
    let without = Delivery::of(&app_with_contents(&[]), BTreeMap::new()).unwrap();
    assert!(!without.is_done(&ends.root()).unwrap());
    without.deliver(&ends.root(), FileArchive::default()).unwrap();
    assert!(!ends.volume.join("secrets/db").exists());
    assert_eq!(text(&ends.volume, "folder/acme.json"), "1", "a former mount stays");
}

#[test]
fn an_edit_keeps_the_apps_mode_unless_the_mode_was_changed_here() {
    let ends = prepared();
    start(&ends);
    let here = ends.here.join("acme.json");
    let there = ends.volume.join("folder/acme.json");
    fs::set_permissions(&there, fs::Permissions::from_mode(0o600)).unwrap();

    let mode_after = |edit: &str| {
        fs::write(&here, edit).unwrap();
        start(&ends);
        assert_eq!(fs::read_to_string(&there).unwrap(), edit);
        there.metadata().unwrap().permissions().mode() & 0o777
    };
    assert_eq!(mode_after("22"), 0o600);
    fs::set_permissions(&here, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(mode_after("333"), 0o755);
}

#[test]
fn a_single_file_that_both_have_changed_is_shown_and_can_be_overwritten() {
    let ends = prepared();
    let at = "folder/acme.json";
    let conflicts = |overwrites: bool| {
        let source =
            DataSource { at: at.into(), origin: ends.here.join("acme.json"), left_out: Default::default() };
        let file =
            FollowedFolder { name: "./acme.json".into(), source, beginning: FolderBeginning::Delivered };
        let edits = FolderEdits::find(&mut ends.line(&[]), file, &ends.here, &Default::default()).unwrap();
        assert!(edits.send(&mut ends.line(&[]), overwrites).unwrap().is_empty());
        edits.summary.conflicts.count
    };

    start(&ends);
    put(&ends.here, "acme.json", "mine");
    assert_eq!(conflicts(false), 0);

    put(&ends.volume, at, "theirs");
    assert_eq!(conflicts(false), 1);
    assert_eq!(start(&ends).1, [at]);
    assert_eq!((conflicts(true), text(&ends.volume, at).as_str()), (1, "mine"));
    assert!(kept_files(&ends.root()).unwrap().is_empty());

    put(&ends.volume, at, "later");
    assert_eq!((conflicts(true), text(&ends.volume, at).as_str()), (0, "later"));
}
