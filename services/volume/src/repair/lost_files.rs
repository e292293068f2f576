//! The files that a repair has lost. They are found by comparing the repaired file system with the snapshot from
//! before, in which a file still has its name although its inode is destroyed. The list is stored with that snapshot.

use super::damaged_folder::FolderListing;
use crate::loop_device::VolumePaths;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{read_if_there, write_atomic};
use thermidor_model::SnapshotName;
pub use thermidor_model::lost_files::{LossKind, LostFile};

/// The list's file in the snapshot's folder. It has one JSON object in each line.
const FILE: &str = "lost-files";

/// The list of the repair that followed a snapshot; `None` if it could not be made.
pub fn read(volume: &VolumePaths, snapshot: &SnapshotName) -> io::Result<Option<Vec<LostFile>>> {
    let Some(text) = read_if_there(&list_path(volume, snapshot))? else { return Ok(None) };
    let lost = serde_json::Deserializer::from_slice(&text).into_iter().collect::<Result<_, _>>()?;
    Ok(Some(lost))
}

pub(super) fn write(volume: &VolumePaths, snapshot: &SnapshotName, lost: &[LostFile]) -> io::Result<()> {
    let mut text = Vec::new();
    for file in lost {
        serde_json::to_writer(&mut text, file)?;
        text.push(b'\n');
    }
    write_atomic(&list_path(volume, snapshot), &text)
}

pub fn list_path(volume: &VolumePaths, snapshot: &SnapshotName) -> PathBuf {
    volume.snapshot(snapshot).dir.join(FILE)
}

/// Lists what `after` lacks of `before`. Nothing may write to either. Fails once `is_wanted` returns `false`.
pub(super) fn compare(
    before: &Path,
    after: &Path,
    is_wanted: impl Fn() -> bool,
) -> io::Result<Vec<LostFile>> {
    let mut lost = Vec::new();
    let mut record_loss =
        |path: &Path, loss| lost.push(LostFile { path: path.to_string_lossy().into_owned(), loss });
    let mut folders = vec![PathBuf::from(".")];
    let mut seen_folders = std::collections::HashSet::new();

    while let Some(folder) = folders.pop() {
        if !is_wanted() {
            return Err(io::ErrorKind::Interrupted.into());
        }

        let listing = FolderListing::read(&before.join(&folder));
        if listing.error.is_some() {
            record_loss(&folder, LossKind::UnknownContent);
        }

        for name in listing.names {
            let path = if folder == Path::new(".") { name.into() } else { folder.join(name) };
            let old = before.join(&path).symlink_metadata();
            match (&old, after.join(&path).symlink_metadata()) {
                // Damage may have made a folder its own ancestor.
                (Ok(old), _) if old.is_dir() => {
                    if seen_folders.insert(old.ino()) {
                        folders.push(path);
                    }
                }
                (Ok(old), Ok(new)) if is_same(old, &new) => {}
                (_, Ok(_)) => record_loss(&path, LossKind::Changed),
                (_, Err(e)) if is_absent(&e) => record_loss(&path, LossKind::Deleted),
                // The file is still damaged, and a later attempt decides about it.
                (_, Err(_)) => {}
            }
        }
    }
    Ok(lost)
}

fn is_same(old: &Metadata, new: &Metadata) -> bool {
    (old.file_type(), old.len(), old.blocks()) == (new.file_type(), new.len(), new.blocks())
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
