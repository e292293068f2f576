//! Commands whose output goes to a reader that has left, or to a full disk.

use crate::program::thermidor;
use std::fs::File;
use std::io::PipeWriter;
use std::process::Stdio;

fn unread_pipe() -> PipeWriter {
    std::io::pipe().unwrap().1
}

#[test]
fn a_reader_that_has_left_does_not_change_the_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("bad.yaml"), "home: maison\nradiatros: {}\n").unwrap();
    for arguments in [&["apply", "--dry-run", "bad.yaml"][..], &["status"], &["schema"], &["doctor"]] {
        let read = thermidor(dir.path(), arguments).output().unwrap();
        let unread = thermidor(dir.path(), arguments).stdout(unread_pipe()).stderr(unread_pipe()).status();
        assert_eq!(unread.unwrap().code(), read.status.code(), "{arguments:?}");
    }
}

#[test]
fn output_that_a_disk_does_not_take_fails_the_command() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&["schema"][..], &["completions", "bash"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = thermidor(dir.path(), arguments).stdout(full).stderr(Stdio::piped()).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {stderr}");
        assert!(stderr.contains("can't write the output: No space left"), "{arguments:?}: {stderr}");
    }
}
