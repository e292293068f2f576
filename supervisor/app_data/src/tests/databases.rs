//! `cp` and edits with real SQLite databases, and with the files of a server's.

use super::cp::{copy_in, copy_out, send, view};
use super::edits::{applied, apply, find};
use super::fixture::{DATA, TestLine, TwoEnds, put, text};
use crate::live::copy_in::CopyEnds;
use crate::live::copy_out::fetch;
use crate::live::database_copy::DatabaseRefusal;
use crate::live::followed::FolderBeginning;
use crate::live_orders::LiveOrder;
use crate::protocol::CopyOrder;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_model::spec::Arrival;

/// Adds rows to a database in WAL mode, and returns how many it has. With `leaves_log` they are only in its log.
pub(super) fn add_rows(file: &Path, rows: u32, leaves_log: bool) -> u32 {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    let closing = format!(".dbconfig no_ckpt_on_close {}", if leaves_log { "on" } else { "off" });
    let statements = format!(
        "PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS t (n); \
         INSERT INTO t SELECT randomblob(99) FROM generate_series(1, {rows}); SELECT count(*) FROM t"
    );
    let ran = Command::new("sqlite3").arg(file).args([closing, statements]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).unwrap().lines().last().unwrap().parse().unwrap()
}

pub(super) fn rows(file: &Path) -> u32 {
    add_rows(file, 0, false)
}

fn stopped(ends: &TwoEnds) -> TestLine {
    let mut line = ends.line(&[]);
    line.is_stopped = true;
    line
}

fn names(folder: &Path) -> Vec<std::ffi::OsString> {
    OpenFolder::open(folder).unwrap().names().unwrap()
}

#[test]
fn a_database_is_copied_with_its_own_log_and_never_meets_another() {
    for (has_log, meets_log) in [(false, true), (true, false), (true, true)] {
        let ends = TwoEnds::new();
        let good = ends.here.join("good");
        let in_app = ends.volume.join(DATA).join("db");
        let out = ends.here.join("out");
        add_rows(&good, 900, has_log);
        add_rows(&in_app, 50, meets_log);
        add_rows(&out, 7, meets_log);
        std::os::unix::fs::chown(&in_app, Some(5000), Some(5001)).unwrap();

        let refused = copy_in(&ends, "good", "/mnt/0/db").unwrap_err();
        assert!(matches!(refused.downcast_ref(), Some(DatabaseRefusal::AppRuns { .. })), "{refused}");
        send(&mut stopped(&ends), &good, "/mnt/0/db", None).unwrap();
        assert_eq!(in_app.metadata().unwrap().uid(), 5000);
        copy_out(&ends, "/mnt/0/db", "out").unwrap();
        assert_eq!([rows(&in_app), rows(&out)], [900, 900]);
    }
}

#[test]
fn a_new_name_that_would_leave_a_log_behind_is_refused() {
    let ends = TwoEnds::new();
    let there = ends.volume.join(DATA);
    put(&there, "wiki.script", "SET DATABASE UNIQUE NAME HSQLDB\n".repeat(200));
    put(&there, "wiki.log", "INSERT");
    add_rows(&there.join("db"), 900, true);

    // The name of the log would have 257 bytes.
    for (from, to) in [("/mnt/0/wiki.script", "wiki.script.bak"), ("/mnt/0/db", &"a".repeat(253))] {
        let refused = copy_out(&ends, from, to).unwrap_err();
        assert!(matches!(refused.downcast_ref(), Some(DatabaseRefusal::UnfitName { .. })), "{refused}");
        assert!(!ends.here.join(to).exists());
    }

    copy_out(&ends, "/mnt/0/wiki.script", ".").unwrap();
    assert_eq!(fs::read_to_string(ends.here.join("wiki.log")).unwrap(), "INSERT");
}

#[test]
fn a_new_database_arrives_whole_while_the_app_runs_wherever_the_line_breaks() {
    for breaks in (0..20).flat_map(|number| [(number, false), (number, true)]) {
        let ends = TwoEnds::new();
        add_rows(&ends.here.join("in/db"), 900, true);
        let mut line = ends.line(&[]);
        line.breaks = Some(breaks);
        line.is_patient = true;
        send(&mut line, &ends.here.join("in/."), "/mnt/0", None).unwrap();
        assert!(line.asked <= 21, "some requests were never lost");
        assert_eq!(rows(&ends.volume.join(DATA).join("db")), 900, "{breaks:?}");
    }
}

#[test]
fn a_servers_files_replace_all_of_its_former_ones_and_a_part_of_them_is_refused() {
    let ends = TwoEnds::new();
    let there = ends.volume.join(DATA);
    ["PG_VERSION", "base/1/1", "pg_wal/1"].iter().for_each(|name| put(&ends.here.join("pg"), name, "old"));
    for side in [&there, &ends.here.join("out")] {
        ["PG_VERSION", "base/1/2", "pg_wal/2", "dump.sql"].iter().for_each(|name| put(side, name, "new"));
    }
    add_rows(&ends.here.join("db"), 1, true);
    add_rows(&there.join("db"), 1, false);

    for (from, to) in [("pg/pg_wal", ""), ("pg/base/1/1", "base/1"), ("pg/PG_VERSION", ""), ("db-wal", "")] {
        let refused =
            send(&mut stopped(&ends), &ends.here.join(from), &format!("/mnt/0/{to}"), None).unwrap_err();
        assert!(matches!(refused.downcast_ref(), Some(DatabaseRefusal::Mixed { .. })), "{from}: {refused}");
    }
    assert!(copy_out(&ends, "/mnt/0/pg_wal/2", "pg/pg_wal").is_err());

    send(&mut stopped(&ends), &ends.here.join("pg/."), "/mnt/0", None).unwrap();
    copy_out(&ends, "/mnt/0/.", "out").unwrap();
    for side in [&there, &ends.here.join("out")] {
        assert_eq!([names(&side.join("base/1")), names(&side.join("pg_wal"))], [["1"], ["1"]]);
        assert_eq!([text(side, "PG_VERSION"), text(side, "dump.sql")], ["old", "new"]);
    }
}

#[test]
fn a_copy_deletes_nothing_but_a_database_and_takes_no_half_of_one() {
    let ends = TwoEnds::new();
    let there = ends.volume.join(DATA);
    let refusal = |from: &str, to: &str| {
        let refused = send(&mut stopped(&ends), &ends.here.join(from), to, None).unwrap_err();
        refused.downcast::<DatabaseRefusal>().unwrap()
    };

    ["pg/PG_VERSION", "pg/base/1", "pg/pg_wal/1"].iter().for_each(|name| put(&there, name, "theirs"));
    ["notes/base/plan", "dumps/pg_dump.sql"].iter().for_each(|name| put(&ends.here, name, "mine"));
    assert!(copy_out(&ends, "/mnt/0/pg/.", "notes").is_err());
    copy_out(&ends, "/mnt/0/pg/.", "dumps").unwrap();
    assert_eq!([text(&ends.here, "notes/base/plan"), text(&ends.here, "dumps/pg_dump.sql")], ["mine"; 2]);

    put(&ends.here, "redis/dump.rdb", "REDIS0011");
    ["redis/dump.rdb", "redis/appendonlydir/log"].iter().for_each(|name| put(&there, name, "theirs"));
    for from in ["redis/dump.rdb", "redis/."] {
        assert!(matches!(refusal(from, "/mnt/0/redis"), DatabaseRefusal::Mixed { .. }), "{from}");
    }
    assert_eq!(text(&there, "redis/appendonlydir/log"), "theirs");

    ["sql/data/ibdata1", "sql/log/ib_logfile0"].iter().for_each(|name| put(&ends.here, name, "mine"));
    for half in ["sql/data", "sql/log"] {
        assert!(matches!(refusal(half, "/mnt/0"), DatabaseRefusal::Split { .. }), "{half}");
    }
    send(&mut stopped(&ends), &ends.here.join("sql"), "/mnt/0", None).unwrap();
    assert_eq!(names(&there.join("sql")), ["data", "log"]);
}

#[test]
fn a_database_that_is_written_between_two_of_its_files_is_not_copied() {
    let ends = TwoEnds::new();
    let in_app = ends.volume.join(DATA).join("db");
    let here = ends.here.join("db");
    for (db, is_inward) in [(in_app, false), (here, true)] {
        add_rows(&db, 50, true);
        let mut line = ends.line(&[]);
        let written = db.clone();
        line.before = Box::new(move |order| {
            if matches!(order, CopyOrder::Live(LiveOrder::Read(_) | LiveOrder::Stage { .. })) {
                add_rows(&written, 1, true);
            }
        });

        let out = CopyEnds { from: Path::new("/mnt/0/db"), to: &ends.here.join("copy"), keeps_owners: true };
        let done = if is_inward {
            send(&mut line, &db, "/mnt/0/copy", None)
        } else {
            fetch(&mut line, &view(), &out, (0, 0))
        };
        assert_eq!(done.map(|tally| (tally.files, tally.changing.count)).unwrap(), (0, 1));
        assert!(!ends.here.join("copy").exists() && !ends.volume.join(DATA).join("copy").exists());
    }
}

#[test]
fn a_copy_does_not_replace_a_database_that_is_open_here() {
    let ends = TwoEnds::new();
    add_rows(&ends.volume.join(DATA).join("db"), 50, false);
    add_rows(&ends.here.join("db"), 7, false);
    let _open = fs::File::options().write(true).open(ends.here.join("db")).unwrap();
    let refused = copy_out(&ends, "/mnt/0/db", ".").unwrap_err();
    assert!(matches!(refused.downcast_ref(), Some(DatabaseRefusal::OpenHere { .. })), "{refused}");
}

#[test]
fn an_inbox_keeps_a_database_of_several_files() {
    let ends = TwoEnds::new();
    add_rows(&ends.here.join("logged"), 50, true);
    add_rows(&ends.here.join("single"), 50, false);
    let moved = send(&mut ends.line(&[]), &ends.here.join("."), "/mnt/0", Some(i64::MAX)).unwrap();
    assert_eq!((moved.databases.count, rows(&ends.here.join("logged"))), (1, 50));
    assert_eq!(names(&ends.volume.join(DATA)), ["single"]);
}

#[test]
fn an_edit_replaces_only_a_database_that_the_app_never_writes_to() {
    let (ends, here, there) = applied(&["settings"]);
    let mine = here.join("db");
    let apps = there.join("db");
    for count in [10, 20] {
        add_rows(&mine, 10, false);
        assert!(apply(&ends, false).databases.is_empty());
        assert_eq!(fs::read(&mine).unwrap(), fs::read(&apps).unwrap(), "{count} rows");
    }

    // The app begins a log after the preview, and its main file is still the one that was sent.
    add_rows(&mine, 100, false);
    let edits = find(&ends, FolderBeginning::Empty);
    add_rows(&apps, 1, true);
    assert_eq!(edits.send(&mut ends.line(&[]), true).unwrap().to_string(), "./data/db");

    put(&here, "settings", "edited");
    for leaves_log in [false, true] {
        add_rows(&mine, 100, leaves_log);
        assert_eq!(apply(&ends, true).databases.to_string(), "./data/db");
        assert_eq!((rows(&apps), text(&there, "settings").as_str()), (21, "edited"));
    }
}

#[test]
fn no_edit_reaches_into_a_servers_folder() {
    let (ends, here, there) = applied(&["settings"]);
    ["pg/PG_VERSION", "pg/base/1"].iter().for_each(|name| put(&there, name, "theirs"));
    put(&here, "pg/base/2", "mine");
    assert_eq!(apply(&ends, true).databases.count, 1);
    assert_eq!(names(&there.join("pg/base")), ["1"]);
}

#[test]
fn the_first_copy_of_a_folder_brings_no_log_to_a_database_that_the_app_has_already() {
    let ends = TwoEnds::new();
    add_rows(&ends.here.join("data/db"), 50, true);
    put(&ends.here, "data/photo", "1");
    add_rows(&ends.volume.join(DATA).join("db"), 900, false);
    let mut line = ends.line(&[DATA]);
    line.app.settled.insert("folder/data/db".into(), Arrival::File);
    ends.copy().at_rest(&mut line).unwrap();
    assert_eq!(names(&ends.volume.join(DATA)), ["db", "photo"]);
}
