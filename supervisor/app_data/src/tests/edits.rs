//! What `apply` sends of a folder that the app has already.

use super::fixture::{DATA, TwoEnds, put, text};
use crate::live::edits::{EditSummary, FolderEdits};
use crate::live::followed::{FolderBeginning, FollowedFolder};
use crate::media::media_advice;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use thermidor_model::spec::Origin;

pub(super) fn find(ends: &TwoEnds, beginning: FolderBeginning) -> FolderEdits {
    let folder = FollowedFolder { name: "./data".into(), source: ends.copy().sources.remove(0), beginning };
    FolderEdits::find(&mut ends.line(&[]), folder, &ends.here, &Default::default()).unwrap()
}

pub(super) fn apply(ends: &TwoEnds, overwrites: bool) -> EditSummary {
    let edits = find(ends, FolderBeginning::Empty);
    assert!(edits.send(&mut ends.line(&[]), overwrites).unwrap().is_empty());
    edits.summary
}

/// Applies a folder with these files. Returns the two ends, the folder here, and the app's folder.
pub(super) fn applied(files: &[&str]) -> (TwoEnds, PathBuf, PathBuf) {
    let ends = TwoEnds::new();
    let here = ends.here.join("data");
    let there = ends.volume.join(DATA);
    files.iter().for_each(|name| put(&here, name, "1"));
    apply(&ends, false);
    (ends, here, there)
}

fn touch(path: &Path) {
    File::open(path).unwrap().set_modified(SystemTime::now() + Duration::from_secs(5)).unwrap();
}

#[test]
fn an_edit_arrives_and_what_the_app_has_changed_stays() {
    let all = ["a/mine", "a.theirs", "both", "deleted"];
    let (ends, here, there) = applied(&all);
    ["a/mine", "both", "new"].iter().for_each(|name| put(&here, name, "mine"));
    ["a.theirs", "both"].iter().for_each(|name| put(&there, name, "theirs"));
    touch(&here.join("a.theirs"));
    fs::remove_file(here.join("deleted")).unwrap();

    let EditSummary { added, changed, conflicts, deleted, .. } = apply(&ends, false);
    let shown = [added, changed, conflicts, deleted].map(|paths| paths.to_string());
    assert_eq!(shown, ["./data/new", "./data/a/mine", "./data/both", "./data/deleted"]);
    assert_eq!(all.map(|name| text(&there, name)), ["mine", "theirs", "theirs", "1"]);

    let again = apply(&ends, true);
    assert_eq!((again.conflicts.count, again.deleted.count), (1, 0));
    assert_eq!(all.map(|name| text(&there, name)), ["mine", "theirs", "mine", "1"]);
    assert!(!find(&ends, FolderBeginning::Empty).sends_files(true));
}

#[test]
fn a_change_by_the_app_after_the_preview_is_not_overwritten() {
    let (ends, here, there) = applied(&["a"]);
    put(&here, "a", "mine");
    let edits = find(&ends, FolderBeginning::Empty);
    put(&there, "a", "theirs");
    assert_eq!(edits.send(&mut ends.line(&[]), true).unwrap().to_string(), "./data/a");
    assert_eq!((apply(&ends, false).conflicts.count, text(&there, "a").as_str()), (1, "theirs"));
}

#[test]
fn a_consumed_file_does_not_come_back_but_another_of_its_name_arrives() {
    let (ends, here, there) = applied(&["other"]);
    put(&here, "scan", vec![1; 5 << 20]);
    apply(&ends, false);
    fs::remove_file(there.join("scan")).unwrap();
    touch(&here.join("scan"));
    apply(&ends, true);
    assert!(!there.join("scan").exists());

    put(&here, "scan", "second");
    apply(&ends, false);
    assert_eq!(text(&there, "scan"), "second");
}

#[test]
fn two_versions_of_a_database_are_not_mixed() {
    let (ends, here, there) = applied(&["control", "table"]);
    ["control", "table", "log"].iter().for_each(|name| put(&here, name, "\0mine"));
    put(&there, "control", "\0theirs");
    assert!(apply(&ends, false).has_diverged);
    assert!(text(&there, "table") == "1" && !there.join("log").exists());
}

#[test]
fn without_a_record_old_files_count_as_copied_and_an_edited_one_needs_consent() {
    let ends = TwoEnds::new();
    ["data/consumed", "data/edited"].iter().for_each(|name| put(&ends.here, name, "1"));
    ends.copy().at_rest(&mut ends.line(&[DATA])).unwrap();
    fs::remove_file(ends.volume.join(DATA).join("consumed")).unwrap();
    put(&ends.here, "data/edited", "mine");
    touch(&ends.here.join("data/edited"));

    let edits = find(&ends, FolderBeginning::Copied);
    assert!(!edits.sends_files(false));
    assert_eq!(edits.summary.conflicts.to_string(), "./data/edited");
}

#[test]
fn a_link_in_place_of_a_folder_is_not_followed() {
    let (ends, here, there) = applied(&["sub/a"]);
    fs::remove_dir_all(there.join("sub")).unwrap();
    std::os::unix::fs::symlink(&ends.here, there.join("sub")).unwrap();
    put(&here, "sub/a", "mine");
    assert_eq!(apply(&ends, false).conflicts.count, 1);
    assert!(find(&ends, FolderBeginning::Empty).send(&mut ends.line(&[]), true).is_err());
    assert!(!ends.here.join("a").exists());
}

#[test]
fn a_large_folder_counts_as_media_if_it_is_only_read() {
    let ends = TwoEnds::new();
    ["data/film", "wiki/compose.yaml"].iter().for_each(|name| put(&ends.here, name, "1"));
    for (mount, bytes, count) in
        [("./data:ro", 1 << 30, 1), ("./data:ro", 2 << 20, 0), ("./data", 1 << 30, 0)]
    {
        let mut copy = ends.copy();
        copy.surveys[0].bytes = bytes;
        let advice = media_advice(&super::arrivals::mounting(&[mount]), &ends.here, &copy, Some(25 << 30));
        assert_eq!(advice.unwrap().len(), count, "{mount} {bytes}");
    }
}

#[test]
fn a_shared_folder_away_from_home_yaml_gets_advice_too() {
    let ends = TwoEnds::new();
    ["data/film", "home/home.yaml"].iter().for_each(|name| put(&ends.here, name, "1"));
    let mut app = super::arrivals::mounting(&["./data"]);
    let mut copy = ends.copy();
    app.is_folder = true;
    app.folder = ends.here.join("data").display().to_string();
    app.contents.get_mut(&copy.sources[0].at).unwrap().origin = Origin::Path(app.folder.clone());
    copy.surveys[0].bytes = 2 << 30;

    let advice = media_advice(&app, &ends.here.join("home"), &copy, Some(1 << 30)).unwrap().concat();
    assert!(advice.contains("`host: [") && advice.contains("remove this `folder:`"), "{advice}");
}

#[test]
fn an_edit_keeps_the_apps_mode_unless_the_mode_was_changed_here() {
    let (ends, here, there) = applied(&["a"]);
    let here = here.join("a");
    let there = there.join("a");
    fs::set_permissions(&there, fs::Permissions::from_mode(0o600)).unwrap();

    let mode_after = |edit: &str| {
        fs::write(&here, edit).unwrap();
        apply(&ends, false);
        assert_eq!(fs::read_to_string(&there).unwrap(), edit);
        there.metadata().unwrap().permissions().mode() & 0o777
    };
    assert_eq!(mode_after("22"), 0o600);
    fs::set_permissions(&here, fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(mode_after("333"), 0o755);
}
