//! Finds the databases in a folder that has no snapshots. A copy that is read while their service writes may not open.

use super::databases::{CopySide, FileTree, TreeEntry, databases_among};
use super::exclusions::Patterns;
use super::open_folder::OpenFolder;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// The search ends after so many entries. It begins at the top, where programs keep their databases.
const SEARCHED_ENTRIES_MAX: usize = 50_000;

/// The folders with a database below some root. None lies inside another of its list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DatabaseFolders {
    /// The folders that together fit into the given room.
    pub small: Vec<PathBuf>,
    pub large: Vec<PathBuf>,
}

/// Searches `root`, which is called `volume` in the backup, and skips what `patterns` exclude. Each small folder takes
/// its size from `room_bytes`. Blocks on the disk.
pub fn database_folders(
    root: &OpenFolder,
    volume: &str,
    patterns: &[String],
    room_bytes: &mut u64,
) -> io::Result<DatabaseFolders> {
    let mut pending = VecDeque::from([(PathBuf::new(), Patterns::of_volume(volume, patterns))]);
    let mut found = DatabaseFolders::default();
    let mut searched = 0;

    while let Some((folder, patterns)) = pending.pop_front()
        && searched < SEARCHED_ENTRIES_MAX
    {
        let mut tree = root;
        let side = CopySide::read(&mut tree, &folder)?;
        let entries = patterns.spared(&side.entries, folder.as_os_str().is_empty());
        searched += side.entries.len();

        if !databases_among(&mut [side], entries.keys().map(OsString::as_os_str))?.is_empty() {
            if let Some(bytes) = size_within(root, &folder, *room_bytes)? {
                *room_bytes -= bytes;
                found.small.push(folder);
                continue;
            }
            if !found.large.iter().any(|above| folder.starts_with(above)) {
                found.large.push(folder.clone());
            }
        }

        let folders = entries.into_iter().filter(|(_, entry)| *entry == TreeEntry::Folder);
        pending.extend(folders.map(|(name, _)| (folder.join(&name), patterns.below(&name))));
    }
    Ok(found)
}

/// Returns the size of all files in a folder, or `None` if it is above `max_bytes`.
fn size_within(mut root: &OpenFolder, folder: &Path, max_bytes: u64) -> io::Result<Option<u64>> {
    let mut pending = vec![folder.to_owned()];
    let mut bytes = 0u64;
    while let Some(folder) = pending.pop() {
        for (name, entry) in root.list(&folder)? {
            match entry {
                TreeEntry::Folder => pending.push(folder.join(name)),
                TreeEntry::File { size, .. } => bytes = bytes.saturating_add(size),
                TreeEntry::Other => {}
            }
        }
        if bytes > max_bytes {
            return Ok(None);
        }
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE_BYTES: u64 = 4096;

    #[test]
    fn folders_with_a_database_are_found_unless_they_are_excluded_and_are_told_apart_by_size() {
        let dir = tempfile::tempdir().unwrap();
        let files = "photos/a.jpg config/app.db config/more/other.db cache/index.db films/list.db films/1 films/2 \
                     films/3 films/tags/tags.db .thermidor-before/app.db";
        for path in files.split(' ').map(|file| dir.path().join(file)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let head = if path.extension().is_some_and(|extension| extension == "db") {
                "SQLite format 3\0"
            } else {
                ""
            };
            std::fs::write(path, format!("{head:<4096}")).unwrap();
        }

        let root = OpenFolder::open(dir.path()).unwrap();
        let mut room_bytes = 4 * FILE_BYTES;
        let found = database_folders(&root, "box", &["box/cache".to_owned()], &mut room_bytes).unwrap();
        assert_eq!(found.small, ["config", "films/tags"].map(PathBuf::from));
        assert_eq!(found.large, [PathBuf::from("films")]);
        assert_eq!(room_bytes, FILE_BYTES);
    }
}
