//! Limits restic's cache. It has the index and the trees of each repository, gigabytes for millions of files,
//! and whatever is deleted from it comes again over the friend's uplink. So the cache of a repository that is in use
//! gives way only to a disk that is short of space.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::entries_in;

/// A repository that was not opened for this long is no longer in use. This is longer than any interval of backups.
const IDLE_AGE: Duration = Duration::from_secs(35 * 24 * 3600);
/// The cache takes at most the space that would be free without it, divided by this number.
const DISK_DIVISOR: u64 = 4;

/// A file, or the cache of a repository. The oldest sorts first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cached {
    modified: SystemTime,
    size: u64,
    path: PathBuf,
}

/// Reduces the cache; returns the remaining bytes. No restic may use it meanwhile.
pub(super) fn trim(dir: &Path, max: u64) -> io::Result<u64> {
    match DiskSpace::of(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
        disk => trim_on(dir, max, disk?.free, SystemTime::now()),
    }
}

/// Deletes what a killed restic left, and idle repositories beyond `max` bytes. On a disk with too little `free`, the
/// oldest packs go next, and the indexes last, since every run needs all of an index.
fn trim_on(dir: &Path, max: u64, free: u64, now: SystemTime) -> io::Result<u64> {
    let repositories = remove_leftovers_and_list(dir)?;
    let mut used: u64 = repositories.iter().map(|cached| cached.size).sum();
    let room = free.saturating_add(used) / DISK_DIVISOR;

    let is_idle = |cached: &Cached| now.duration_since(cached.modified).is_ok_and(|age| age >= IDLE_AGE);
    let mut kept = Vec::new();
    for repository in repositories {
        if used > max.min(room) && is_idle(&repository) {
            fs::remove_dir_all(&repository.path)?;
            used -= repository.size;
        } else {
            kept.push(repository.path);
        }
    }

    for part in ["data", "index"] {
        if used <= room {
            break;
        }
        let mut all = Vec::new();
        for repository in &kept {
            list_files(&repository.join(part), &mut all)?;
        }
        all.sort();
        for file in all {
            if used > room {
                fs::remove_file(&file.path)?;
                used = used.saturating_sub(file.size);
            }
        }
    }
    Ok(used)
}

/// Deletes the temporary folders of killed runs, and returns the caches of the repositories, the oldest first.
fn remove_leftovers_and_list(dir: &Path) -> io::Result<Vec<Cached>> {
    let mut repositories = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            continue;
        }

        let path = entry.path();
        let name = entry.file_name();
        if name == "tmp" || name.to_string_lossy().starts_with("restic-check-cache-") {
            fs::remove_dir_all(path)?;
        } else {
            repositories.push(Cached { modified: entry.metadata()?.modified()?, size: size(&path)?, path });
        }
    }
    repositories.sort();
    Ok(repositories)
}

fn size(dir: &Path) -> io::Result<u64> {
    let mut files = Vec::new();
    list_files(dir, &mut files)?;
    Ok(files.iter().map(|file| file.size).sum())
}

fn list_files(dir: &Path, files: &mut Vec<Cached>) -> io::Result<()> {
    for entry in entries_in(dir)? {
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            list_files(&entry.path(), files)?;
        } else {
            files.push(Cached { modified: metadata.modified()?, size: metadata.len(), path: entry.path() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLENTY: u64 = 1 << 40;

    fn day(number: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(number * 24 * 3600)
    }

    /// Writes a file of 1000 bytes on a day, which is then the last use of its repository too.
    fn write(dir: &Path, file: &str, on: u64) {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, [0; 1000]).unwrap();
        for path in [path, dir.join(file.split('/').next().unwrap())] {
            fs::File::open(path).unwrap().set_modified(day(on)).unwrap();
        }
    }

    #[test]
    fn leftovers_and_idle_repositories_go_and_one_in_use_stays_beyond_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let exists = |name: &str| dir.path().join(name).exists();
        assert_eq!(trim(&dir.path().join("none"), 0).unwrap(), 0);

        for (name, on) in
            [("oldest", 1), ("old", 2), ("used", 99), ("tmp", 99), ("restic-check-cache-17", 99)]
        {
            write(dir.path(), &format!("{name}/index/x"), on);
        }
        fs::write(dir.path().join("CACHEDIR.TAG"), "tag").unwrap();

        assert_eq!(trim_on(dir.path(), 3000, PLENTY, day(100)).unwrap(), 3000);
        assert!(!exists("tmp") && !exists("restic-check-cache-17"));
        assert_eq!(trim_on(dir.path(), 2999, PLENTY, day(100)).unwrap(), 2000);
        assert!(!exists("oldest") && exists("old") && exists("CACHEDIR.TAG"));
        assert_eq!(trim_on(dir.path(), 0, PLENTY, day(100)).unwrap(), 1000);
        assert!(exists("used/index/x"));
    }

    #[test]
    fn on_a_short_disk_the_oldest_packs_go_before_any_index() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["a/index/x", "a/data/00/old", "b/data/01/new"];
        for (on, file) in files.iter().enumerate() {
            write(dir.path(), file, 90 + on as u64);
        }
        let left_with = |free| {
            trim_on(dir.path(), PLENTY, free, day(100)).unwrap();
            files.map(|file| dir.path().join(file).exists())
        };
        assert_eq!(left_with(9000), [true, true, true]);
        assert_eq!(left_with(8000), [true, false, true]);
        assert_eq!(left_with(2000), [true, false, false]);
        assert_eq!(left_with(0), [false, false, false]);
    }
}
