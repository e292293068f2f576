//! Files of a backup's source that are not missed in its snapshot: what a restore has put beside a volume's data, the
//! cache, and what vanished while restic ran.

use crate::volume_files::exclusions::parts_of_kept_databases;
use crate::volume_files::volume_root::RESTORE_ENTRIES;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The folder for what a service can make again, such as mail's search index.
const CACHE: &str = ".thermidor-cache";

/// The arguments that leave out the cache and a restore's entries at the root of each volume, and nowhere else: a
/// person may have a folder of the same name. `patterns` are for `VOLUME/PATH`, with `*` and `?` as wildcards.
/// The patterns must cut no part out of a database, so this function searches the files for databases, and blocks.
pub(super) fn exclusions(dir: &Path, patterns: &[String]) -> io::Result<Vec<OsString>> {
    // restic compares patterns with the real, absolute path.
    let volumes = dir.canonicalize()?.join("volumes");
    let root = escaped(&volumes);

    let own = RESTORE_ENTRIES.iter().chain(&[CACHE]).map(|name| format!("*/{name}"));
    let declared = patterns.iter().map(|pattern| pattern.replace('\\', "\\\\").replace('[', "\\["));
    let excluded =
        own.chain(declared).map(|pattern| [&b"--exclude="[..], &root[..], b"/", pattern.as_bytes()].concat());

    // A later pattern with `!` takes back what earlier ones have matched.
    let parts = parts_of_kept_databases(&volumes, patterns)?;
    let kept = parts.iter().map(|part| [&b"--exclude=!"[..], &escaped(&volumes.join(part))[..]].concat());
    Ok(excluded.chain(kept).map(OsString::from_vec).collect())
}

/// The pattern that matches only this path.
fn escaped(path: &Path) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in path.as_os_str().as_bytes() {
        if b"*?[\\".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern
}

/// Whether a line of `backup --json` reports a file that was deleted after restic had listed its folder. Before version
/// 0.18 that is an error like any other.
pub(super) fn reports_vanished_file(line: &str, dir: &Path) -> bool {
    let Ok(report) = serde_json::from_str::<serde_json::Value>(line) else { return false };
    let error = &report["error"];
    if let Some(number) = error["Err"].as_i64() {
        return number == i64::from(rustix::io::Errno::NOENT.raw_os_error());
    }
    if let Some(message) = error["message"].as_str() {
        return message.ends_with("no such file or directory");
    }

    // Early versions print some errors without any content. A name that is not UTF-8 is printed with replacements.
    let item = report["item"].as_str().filter(|item| !item.contains(char::REPLACEMENT_CHARACTER));
    item.is_some_and(|item| {
        dir.join(item).symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
    })
}

/// The path below `dir` of a symbolic link whose target is not UTF-8.
pub(super) fn find_non_utf8_link(dir: &Path) -> io::Result<Option<PathBuf>> {
    let mut pending = vec![PathBuf::new()];
    while let Some(folder) = pending.pop() {
        for entry in std::fs::read_dir(dir.join(&folder))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(folder.join(entry.file_name()));
            } else if kind.is_symlink() && entry.path().read_link()?.to_str().is_none() {
                return Ok(Some(folder.join(entry.file_name())));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_does_not_exist_counts_as_vanished() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("there"), "").unwrap();
        let vanished = |error: &str, item: &str| {
            let line =
                format!(r#"{{"message_type":"error","error":{error},"during":"archival","item":"{item}"}}"#);
            reports_vanished_file(&line, dir.path())
        };

        assert!(vanished(r#"{"Op":"lstat","Path":"x","Err":2}"#, "there"), "it was created again");
        assert!(!vanished(r#"{"Op":"open","Path":"x","Err":5}"#, "gone"));
        assert!(vanished(r#"{"message":"lstat x: no such file or directory"}"#, "gone"));
        assert!(!vanished(r#"{"message":"open x: permission denied"}"#, "there"));
        assert!(vanished("{}", "gone") && !vanished("{}", "there") && !vanished("{}", r"caf\ufffd"));
    }

    #[test]
    fn the_log_of_a_database_is_taken_back_from_the_exclusions() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("volumes/box/db[1]");
        std::fs::create_dir_all(&folder).unwrap();
        for name in ["CURRENT", "MANIFEST-000002", "000003.log"] {
            std::fs::write(folder.join(name), "").unwrap();
        }

        let last = exclusions(dir.path(), &["*/**/*.log".to_owned()]).unwrap().pop().unwrap();
        let root = dir.path().canonicalize().unwrap();
        assert_eq!(
            last.to_str().unwrap(),
            format!(r"--exclude=!{}/volumes/box/db\[1]/000003.log", root.display())
        );
    }
}
