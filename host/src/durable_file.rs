//! Files that are written completely or not at all, and that survive a power loss. All are readable by their owner
//! only, unless the caller gives other permissions.
//!
//! A new version is written beside the file, as `NAME.new`, which then replaces it. The name is always the same, so
//! the next write removes what a crash has left, and two threads must not write a file at the same time.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Replaces a file. If that fails, the old one stays.
pub fn write_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(path, |file| {
        file.write_all(bytes)?;
        file.sync_all()
    })?;
    sync_parent(path)
}

/// Like [`write_atomic`], with these permissions whatever the umask is.
pub fn write_atomic_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    replace(path, |file| {
        file.write_all(bytes)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()
    })?;
    sync_parent(path)
}

/// Like [`write_atomic`], unless the file has this content already. Returns whether it was written.
pub fn write_if_changed(path: &Path, bytes: &[u8]) -> io::Result<bool> {
    if read_if_there(path)?.is_some_and(|present| present == bytes) {
        return Ok(false);
    }
    write_atomic(path, bytes)?;
    Ok(true)
}

/// Replaces a file that may be lost with the power: readers see it complete, but nothing waits for the disk.
pub fn write_volatile(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(path, |file| file.write_all(bytes))
}

/// Creates a file that must not exist yet. Its name is durable once the folder is, see [`sync_dir`].
pub fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = create_private(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates a folder and its parents, readable by their owner only.
pub fn make_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Flushes a folder, so that files created, renamed or removed in it stay so after a power loss.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// A file's bytes, or `None` if there is none.
pub fn read_if_there(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

/// The entries of a folder; none if it does not exist.
pub fn entries_in(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

/// The names in a folder; none if it does not exist.
pub fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    Ok(entries_in(dir)?.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Removes a file that may be gone already; returns whether it was there.
pub fn remove_if_there(path: &Path) -> io::Result<bool> {
    was_there(fs::remove_file(path))
}

/// Removes a folder that may be gone already; returns whether it was there.
pub fn remove_dir_if_there(path: &Path) -> io::Result<bool> {
    was_there(fs::remove_dir_all(path))
}

fn was_there(removed: io::Result<()>) -> io::Result<bool> {
    match removed {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn replace(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let new = new_version_path(path);
    remove_if_there(&new)?;
    let mut file = create_private(&new)?;

    let replaced = fill(&mut file).and_then(|()| fs::rename(&new, path));
    if replaced.is_err() {
        // If it can't be removed either, the next write tries again.
        fs::remove_file(&new).ok();
    }
    replaced
}

fn new_version_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_dir(parent.unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn names(dir: &Path) -> Vec<String> {
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_replaced_whole_and_nothing_stays_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        // What a crash has left, longer than the new content and readable by all.
        fs::write(dir.path().join("state.json.new"), "a longer text than the next").unwrap();

        for (text, write) in [("one", write_atomic as fn(&Path, &[u8]) -> _), ("two", write_volatile)] {
            write(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            assert_eq!(mode(&path), 0o600);
        }

        write_atomic_with_mode(&path, b"three", 0o755).unwrap();
        assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"three".to_vec(), 0o755));
        assert_eq!(names(dir.path()), ["state.json"]);
    }

    #[test]
    fn an_error_leaves_the_old_file_and_no_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        write_atomic(&path, b"old").unwrap();

        let full = |file: &mut File| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        };
        assert_eq!(replace(&path, full).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(names(dir.path()), ["state"]);

        // A folder can't be replaced by a file.
        let folder = dir.path().join("folder");
        fs::create_dir(&folder).unwrap();
        assert!(write_atomic(&folder, b"new").is_err() && folder.is_dir());
        assert_eq!(names(dir.path()), ["folder", "state"]);
    }

    #[test]
    fn an_equal_file_is_not_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let written = ["one", "one", "two"].map(|text| write_if_changed(&path, text.as_bytes()).unwrap());
        assert_eq!(written, [true, false, true]);
        assert_eq!(read_if_there(&path).unwrap(), Some(b"two".to_vec()));
    }

    #[test]
    fn a_present_file_is_not_created_and_an_absent_one_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        assert_eq!(read_if_there(&path).unwrap(), None);
        assert!(!remove_if_there(&path).unwrap() && !remove_dir_if_there(&path).unwrap());
        create(&path, b"one").unwrap();
        assert_eq!(create(&path, b"two").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"one".to_vec(), 0o600));
        assert!(remove_if_there(&path).unwrap());
    }
}
