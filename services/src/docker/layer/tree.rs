//! Lists and copies the files of a layer. No link is followed, because a container has made them.

use crate::docker::subpath::create_below;
use rustix::fs::lgetxattr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::layer::is_incidental;
use thermidor_model::name::UnixMs;

/// overlayfs marks a file with this if only its owner or mode has changed. Its contents are still in the image.
const METADATA_ONLY: &str = "trusted.overlay.metacopy";

/// A copy leaves this much of its disk free, for the home's log and the volumes.
const RESERVE_BYTES: u64 = 128 << 20;
const BLOCK_BYTES: u64 = 4096;

/// A file, folder or link of a container.
#[derive(Debug)]
pub(super) struct LayerEntry {
    /// Its absolute path in the container.
    pub path: PathBuf,
    pub metadata: Metadata,
}

impl LayerEntry {
    pub(super) fn has_content(&self) -> bool {
        self.metadata.is_file() && self.metadata.len() > 0
    }

    pub(super) fn may_be_data(&self) -> bool {
        self.has_content() && !is_incidental(&self.path)
    }

    pub(super) fn modified_ms(&self) -> UnixMs {
        self.metadata.modified().map_or(0, unix_ms_of)
    }

    /// When the entry was last written or put in its place. A program can't set this time, as `cp -p` does with the
    /// time of modification.
    pub(super) fn changed_ms(&self) -> UnixMs {
        // An interrupted attempt to set it aside has linked it, which counts as a change.
        if self.metadata.is_file() && self.metadata.nlink() > 1 {
            return self.modified_ms();
        }
        u64::try_from(self.metadata.ctime() * 1000 + self.metadata.ctime_nsec() / 1_000_000).unwrap_or(0)
    }
}

pub(super) fn unix_ms_of(time: SystemTime) -> UnixMs {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Where a container's path is in a folder that stands for its root.
pub(super) fn inside(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Turns the error for a path that the container has just deleted or replaced into `None`.
fn unless_gone<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        found => found.map(Some),
    }
}

/// The wanted entries that are directly in a folder, sorted.
pub(super) fn children(
    root: &Path,
    folder: &Path,
    is_wanted: &impl Fn(&Path) -> bool,
) -> io::Result<Vec<LayerEntry>> {
    let mut entries = Vec::new();
    for found in unless_gone(fs::read_dir(inside(root, folder)))?.into_iter().flatten() {
        let found = found?;
        let path = folder.join(found.file_name());
        if !is_wanted(&path) {
            continue;
        }

        let Some(metadata) = unless_gone(found.metadata())? else { continue };
        let is_own_file =
            metadata.is_file() && lgetxattr(found.path(), METADATA_ONLY, &mut [0u8; 128]).is_err();
        if is_own_file || metadata.is_dir() || metadata.is_symlink() {
            entries.push(LayerEntry { path, metadata });
        }
    }
    entries.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(entries)
}

/// All wanted entries below a folder, each folder before its contents.
pub(super) fn entries_below(
    root: &Path,
    folder: &Path,
    is_wanted: &impl Fn(&Path) -> bool,
) -> io::Result<Vec<LayerEntry>> {
    let mut entries = children(root, folder, is_wanted)?;
    let mut next = 0;
    while let Some(entry) = entries.get(next) {
        if entry.metadata.is_dir() {
            let below = children(root, &entry.path, is_wanted)?;
            entries.extend(below);
        }
        next += 1;
    }

    // Without this check, a container that has ended meanwhile would seem to have no files.
    fs::metadata(root)?;
    Ok(entries)
}

/// Fails unless files of these sizes fit into a folder.
pub(super) fn ensure_room(folder: &Path, sizes: impl IntoIterator<Item = u64>) -> io::Result<()> {
    let blocks = sizes.into_iter().map(|size| size.div_ceil(BLOCK_BYTES)).fold(0, u64::saturating_add);
    let needed = blocks.saturating_mul(BLOCK_BYTES).saturating_add(RESERVE_BYTES);
    let free = DiskSpace::of(folder)?.free;
    if needed <= free {
        return Ok(());
    }

    let missing = (needed - free).div_ceil(1 << 20);
    Err(io::Error::new(
        io::ErrorKind::StorageFull,
        format!("its disk needs {missing} MiB more of free space"),
    ))
}

/// Whether a file can be linked into an empty folder. Two mounts of one file system don't allow that either.
pub(super) fn can_link(file: &Path, folder: &Path) -> io::Result<bool> {
    let link = folder.join("link");
    if fs::hard_link(file, &link).is_err() {
        return Ok(false);
    }
    fs::remove_file(link)?;
    Ok(true)
}

/// How the contents of a file get to its new place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    /// The original is about to be deleted, so a hard link will do where the file system allows one.
    Link,
    Copy,
}

/// Creates a copy of `from` at `below` in `to_root`, with the same owner and mode. Only a folder is merged with what is
/// there.
pub(super) fn place(
    from: &Path,
    metadata: &Metadata,
    to_root: &Path,
    below: &Path,
    transfer: Transfer,
) -> io::Result<()> {
    let set_owner_and_mode = |file: &File| {
        fchown(file, Some(metadata.uid()), Some(metadata.gid()))?;
        file.set_permissions(metadata.permissions())
    };
    let Some((above, name)) = below.parent().zip(below.file_name()) else {
        return set_owner_and_mode(&File::from(create_below(to_root, below)?));
    };

    let folder = create_below(to_root, above)?;
    let to = Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string()).join(name);
    match unless_gone(fs::symlink_metadata(&to))? {
        Some(existing) if existing.is_dir() && !metadata.is_dir() => fs::remove_dir_all(&to)?,
        Some(existing) if !existing.is_dir() => fs::remove_file(&to)?,
        _ => {}
    }

    if metadata.is_dir() {
        return set_owner_and_mode(&File::from(create_below(to_root, below)?));
    }
    if metadata.is_symlink() {
        symlink(fs::read_link(from)?, &to)?;
        return lchown(&to, Some(metadata.uid()), Some(metadata.gid()));
    }
    if transfer == Transfer::Link && fs::hard_link(from, &to).is_ok() {
        return Ok(());
    }

    let mut copy = File::create_new(&to)?;
    io::copy(&mut File::open(from)?, &mut copy)?;
    set_owner_and_mode(&copy)?;
    copy.set_modified(metadata.modified()?)
}

/// Copies a folder with all its contents to `below` in `to_root`.
pub(in crate::docker) fn copy_tree(from: &Path, to_root: &Path, below: &Path) -> io::Result<()> {
    place_tree(from, &entries_below(from, Path::new("/"), &|_| true)?, to_root, below, Transfer::Copy)
}

/// Like [`place`], for a folder and these entries of it.
pub(super) fn place_tree(
    from: &Path,
    entries: &[LayerEntry],
    to_root: &Path,
    below: &Path,
    transfer: Transfer,
) -> io::Result<()> {
    place(from, &fs::symlink_metadata(from)?, to_root, below, transfer)?;
    for entry in entries {
        place(&inside(from, &entry.path), &entry.metadata, to_root, &inside(below, &entry.path), transfer)?;
    }
    Ok(())
}
