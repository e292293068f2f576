//! The copy that is made once.

use super::fixture::{DATA, TwoEnds, described, put, text};
use crate::placing::{CopyRecord, RECORD};
use crate::protocol::{CHUNK_MAX, CopyOrder};
use crate::sender::send;
use crate::volume_files::write_record;
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;
use thermidor_model::spec::Arrival;

const CHUNK: usize = CHUNK_MAX as usize;

/// Fills `data` with one entry of each kind.
fn filled(ends: &TwoEnds) -> PathBuf {
    let data = ends.here.join("data");
    put(&data, "db/large", (0..9 * CHUNK + 5).map(|at| (at % 251) as u8).collect::<Vec<_>>());
    for name in ["a", "b", "c", "d", "empty/.keep"] {
        put(&data, name, name);
    }

    fs::write(data.join(OsStr::from_bytes(b"caf\xe9")), "").unwrap();
    fs::hard_link(data.join("a"), data.join("db/also-a")).unwrap();
    symlink("../../outside", data.join("link")).unwrap();
    rustix::fs::mknodat(CWD, data.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();

    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(data.join("db"), Some(999), Some(998)).unwrap();
    }
    fs::set_permissions(data.join("db"), Permissions::from_mode(0o2750)).unwrap();
    data
}

#[test]
fn everything_about_a_folder_is_kept_but_its_sockets() {
    let ends = TwoEnds::within(tempfile::tempdir().unwrap());
    let data = filled(&ends);
    let copied = ends.volume.join(DATA);
    let sparse = File::create(data.join("sparse")).unwrap();
    sparse.set_len(8 << 20).unwrap();
    sparse.write_all_at(b"middle", 4 << 20).unwrap();
    let has_attribute = rustix::fs::setxattr(data.join("b"), "user.tag", b"red", XattrFlags::empty()).is_ok();
    let _socket = std::os::unix::net::UnixListener::bind(data.join("socket")).unwrap();
    let mut expected = described(&data);
    expected.retain(|line| !line.starts_with("\"socket\""));

    let mut copy = ends.copy();
    assert!(copy.surveys[0].skipped_text().unwrap().ends_with("data/socket"));
    copy.at_rest(&mut ends.line(&[DATA])).unwrap();
    assert_eq!(described(&copied), expected);
    assert!(copied.join("sparse").metadata().unwrap().blocks() * 512 < 1 << 20);

    let mut value = [0; 3];
    let read = rustix::fs::getxattr(copied.join("b"), "user.tag", &mut value[..]);
    assert_eq!(read.is_ok() && value == *b"red", has_attribute);
}

#[test]
fn a_copy_that_is_interrupted_anywhere_shows_nothing_and_is_completed_by_the_next() {
    let whole = TwoEnds::new();
    filled(&whole);
    let mut line = whole.line(&[DATA]);
    whole.copy().at_rest(&mut line).unwrap();
    let large = 9 * CHUNK as u64;
    assert!(line.progress.iter().any(|done| (large / 3..large).contains(done)), "progress within a file");
    assert!(line.progress.iter().any(|done| *done > large));

    let requests = line.asked;
    for (number, arrives) in (0..requests).flat_map(|number| [(number, false), (number, true)]) {
        let ends = TwoEnds::new();
        let data = filled(&ends);
        let mut line = ends.line(&[DATA]);
        let mut copy = ends.copy();
        line.breaks = Some((number, arrives));

        copy.at_rest(&mut line).unwrap_err();
        let is_last = number + 1 == requests;
        assert_eq!((ends.volume.join(DATA).exists(), copy.is_undecided), (is_last && arrives, is_last));
        copy.at_rest(&mut line).unwrap();
        assert_eq!(described(&ends.volume.join(DATA)), described(&data), "request {number}");
        assert!(!copy.is_undecided);
    }
}

#[test]
fn bytes_that_were_not_durable_are_not_believed() {
    let ends = TwoEnds::new();
    let data = filled(&ends);
    let sources = ends.copy().sources;
    let mut line = ends.line(&[DATA]);
    // The offer, two requests with bytes, and the seal.
    line.breaks = Some((3, false));
    send(&sources, i64::MAX, &mut line).unwrap_err();

    let staged = ends.volume.join(".thermidor/incoming").join(DATA).join("db/large");
    File::options().write(true).open(staged).unwrap().write_all_at(&[0; 100], CHUNK_MAX).unwrap();

    let mut line = ends.line(&[DATA]);
    ends.copy().at_rest(&mut line).unwrap();
    assert_eq!(described(&ends.volume.join(DATA)), described(&data));
    assert!(line.written_bytes < 2 * CHUNK, "{} bytes", line.written_bytes);
}

#[test]
fn a_later_pass_sends_only_the_difference_and_deletes_what_is_gone() {
    let ends = TwoEnds::new();
    let data = filled(&ends);
    let sources = ends.copy().sources;
    send(&sources, i64::MAX, &mut ends.line(&[DATA])).unwrap();
    let mut line = ends.line(&[DATA]);
    send(&sources, i64::MAX, &mut line).unwrap();
    assert_eq!(line.written_bytes, 0);

    let large = File::options().write(true).open(data.join("db/large")).unwrap();
    large.write_all_at(b"changed", 3 * CHUNK_MAX).unwrap();
    large.set_len(8 * CHUNK_MAX).unwrap();
    for gone in ["b", "c", "pipe", "db/also-a"] {
        fs::remove_file(data.join(gone)).unwrap();
    }
    fs::remove_dir_all(data.join("empty")).unwrap();
    put(&data, "c/now-a-folder", "x");
    put(&data, "db/also-a", "a file of its own");

    ends.copy().at_rest(&mut line).unwrap();
    assert_eq!(described(&ends.volume.join(DATA)), described(&data));
    assert!((CHUNK..2 * CHUNK).contains(&line.written_bytes), "{} bytes", line.written_bytes);
}

#[test]
fn a_folder_that_keeps_changing_is_not_given_to_the_app() {
    let ends = TwoEnds::new();
    let data = filled(&ends);
    let mut line = ends.line(&[DATA]);
    let mut log = String::new();
    line.before = Box::new(move |order| {
        if matches!(order, CopyOrder::Seal(_)) {
            log.push('x');
            put(&data, "log", &log);
        }
    });

    let refused = ends.copy().at_rest(&mut line).unwrap_err();
    assert!(refused.to_string().contains("keeps changing"), "{refused}");
    assert!(!ends.volume.join(DATA).exists());
}

#[test]
fn an_end_that_was_interrupted_is_completed_without_copying_again() {
    let ends = TwoEnds::new();
    let data = filled(&ends);
    let expected = described(&data);
    send(&ends.copy().sources, 0, &mut ends.line(&[DATA])).unwrap();
    let record =
        CopyRecord { arrived: [DATA.to_owned()].into(), to_place: vec![DATA.into()], ..Default::default() };
    write_record(&ends.root(), RECORD, &record).unwrap();

    put(&data, "later", "no longer wanted");
    ends.copy().at_rest(&mut ends.line(&[DATA])).unwrap();
    assert_eq!(described(&ends.volume.join(DATA)), expected);
}

#[test]
fn nothing_is_copied_over_data_or_through_a_link() {
    let ends = TwoEnds::new();
    filled(&ends);
    put(&ends.volume, "folder/data/db/own", "the app's");
    let mut line = ends.line(&[DATA]);
    let mut copy = ends.copy();
    line.app.settled.insert("folder/data/db".into(), Arrival::Empty);
    copy.at_rest(&mut line).unwrap();
    assert_eq!(text(&ends.volume, "folder/data/b"), "b");
    assert_eq!(fs::read_dir(ends.volume.join("folder/data/db")).unwrap().count(), 1);

    let ends = TwoEnds::new();
    filled(&ends);
    put(&ends.volume, "folder/data/b", "the app's");
    let mut copy = ends.copy();
    copy.at_rest(&mut ends.line(&[DATA])).unwrap();
    assert_eq!(
        (text(&ends.volume, "folder/data/b").as_str(), copy.kept),
        ("the app's", vec![DATA.to_owned()])
    );

    let ends = TwoEnds::new();
    filled(&ends);
    fs::create_dir(ends.here.join("outside")).unwrap();
    symlink(ends.here.join("outside"), ends.volume.join("folder")).unwrap();
    ends.copy().at_rest(&mut ends.line(&[DATA])).unwrap_err();
    assert_eq!(fs::read_dir(ends.here.join("outside")).unwrap().count(), 0);
}

#[test]
fn a_volume_that_is_too_small_is_told_the_size_that_will_do() {
    let ends = TwoEnds::new();
    let wiki = "wiki".parse().unwrap();
    filled(&ends);
    let mut copy = ends.copy();
    assert_eq!(copy.size_refusal(&wiki, 64 << 20, &[]), None);

    copy.surveys[0].stored_bytes = 30 << 30;
    assert!(copy.size_refusal(&wiki, 10 << 30, &[]).unwrap().ends_with("give it `size: 40g` or more"));

    copy.surveys[0].stored_bytes = 0;
    copy.surveys[0].entries = 1_000_000;
    assert!(copy.size_refusal(&wiki, 10 << 30, &[]).unwrap().contains("1000000 files"));
}
