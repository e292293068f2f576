//! Begins a copy of a volume's snapshot inside that volume. Files that have not changed since become hard links, so
//! going back takes only the time and space of what has changed.

use super::claim::FolderClaim;
use super::staging::new_staging;
use crate::volume_files::volume_root::{is_not_service_data, metadata_if_there};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The most that Linux returns for the names of a file's extended attributes, and for one value.
const ATTRIBUTE_MAX: usize = 64 << 10;

const CHUNK_BYTES: u64 = 1 << 20;

/// Makes the folder `restored` in a new staging folder, with a link to each file that is as in the snapshot, and
/// returns its path. The caller copies the rest. Nothing else may use the volume meanwhile.
pub fn link_unchanged(
    root: &Path,
    snapshot: &Path,
    restored: &Path,
    is_wanted: impl Fn() -> bool,
) -> io::Result<PathBuf> {
    let staging = new_staging(root)?;
    let _claim = FolderClaim::wait_for(&staging);
    let copy = staging.join(restored);

    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        fs::create_dir_all(copy.join(&folder))?;
        for entry in fs::read_dir(snapshot.join(&folder))? {
            if !is_wanted() {
                return Err(io::ErrorKind::Interrupted.into());
            }

            let entry = entry?;
            let path = folder.join(entry.file_name());
            let present = root.join(&path);
            // Neither of these calls follows a link, and only folders are entered.
            let Some(now) = metadata_if_there(&present)? else { continue };
            let then = entry.metadata()?;
            if then.is_dir() && now.is_dir() && !is_not_service_data(path.as_os_str()) {
                folders.push(path);
            } else if is_unchanged((entry.path().as_path(), &then), (present.as_path(), &now))? {
                fs::hard_link(&present, copy.join(&path))?;
            }
        }
    }
    Ok(copy)
}

fn is_unchanged((earlier, then): (&Path, &Metadata), (present, now): (&Path, &Metadata)) -> io::Result<bool> {
    let identity =
        |of: &Metadata| (of.ino(), of.mode(), of.uid(), of.gid(), of.len(), of.mtime(), of.mtime_nsec());
    if !then.is_file() || identity(then) != identity(now) {
        return Ok(false);
    }

    // No program can set the ctime. A file system that counts only seconds would miss a change.
    if (then.ctime(), then.ctime_nsec()) == (now.ctime(), now.ctime_nsec()) && now.ctime_nsec() != 0 {
        return Ok(true);
    }

    // A `chown` at the start, or the link of an earlier attempt, changes only the ctime.
    Ok(attributes(earlier)? == attributes(present)? && has_same_bytes(earlier, present)?)
}

fn attributes(path: &Path) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut names = Vec::with_capacity(ATTRIBUTE_MAX);
    match rustix::fs::llistxattr(path, spare_capacity(&mut names)) {
        Err(Errno::NOTSUP) => return Ok(BTreeMap::new()),
        listed => listed?,
    };

    let mut all = BTreeMap::new();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = Vec::with_capacity(ATTRIBUTE_MAX);
        rustix::fs::lgetxattr(path, name, spare_capacity(&mut value))?;
        all.insert(name.to_vec(), value);
    }
    Ok(all)
}

fn has_same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    let one = File::open(one)?;
    let other = File::open(other)?;
    let next = |file: &File| {
        let mut chunk = Vec::new();
        file.take(CHUNK_BYTES).read_to_end(&mut chunk).map(|_| chunk)
    };

    loop {
        let chunk = next(&one)?;
        if chunk != next(&other)? {
            return Ok(false);
        }
        if chunk.is_empty() {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_file_is_linked_and_no_link_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let snapshot = dir.path().join("snapshot");
        for folder in [root.join("photos"), snapshot.join("photos"), snapshot.join("moved")] {
            fs::create_dir_all(folder).unwrap();
        }
        for name in ["photos/a", "photos/b", "moved/a", "gone"] {
            fs::write(snapshot.join(name), "then").unwrap();
        }

        // A file has the same inode number in a snapshot.
        fs::hard_link(snapshot.join("photos/a"), root.join("photos/a")).unwrap();
        fs::write(root.join("photos/b"), "then").unwrap();
        std::os::unix::fs::symlink(snapshot.join("moved"), root.join("moved")).unwrap();

        let copy = link_unchanged(&root, &snapshot, Path::new("box"), || true).unwrap();
        let names =
            |folder: &Path| fs::read_dir(folder).unwrap().map(|e| e.unwrap().file_name()).collect::<Vec<_>>();
        assert_eq!(names(&copy), ["photos"]);
        assert_eq!(names(&copy.join("photos")), ["a"]);

        let given_up = link_unchanged(&root, &snapshot, Path::new("box"), || false).unwrap_err();
        assert_eq!(given_up.kind(), io::ErrorKind::Interrupted);
    }

    #[test]
    fn files_are_compared_to_their_last_byte() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, last: u8| {
            fs::write(dir.path().join(name), [vec![0; CHUNK_BYTES as usize], vec![last]].concat()).unwrap();
            dir.path().join(name)
        };
        assert!(has_same_bytes(&file("a", 1), &file("b", 1)).unwrap());
        assert!(!has_same_bytes(&file("a", 1), &file("b", 2)).unwrap());
    }
}
