//! Checks whether there is enough space for a restore before anything is changed.

use crate::restic::ContentSize;
use crate::volume_files::open_folder::OpenFolder;
use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_host::disk_space::{DiskSpace, FILES_LOW, FILES_MIN};

/// A file needs up to one block more than its bytes, and space for its name.
const BYTES_PER_FILE: u64 = 4096 + 512;
/// The smallest reserve for the file system itself and for what is written meanwhile. The reserve is a twentieth of the
/// needed space if that is more.
const SPARE_MIN: u64 = 16 << 20;

/// A test restore leaves a twentieth of the disk free, but at most `SPARE_MAX` bytes.
const SPARE_SHARE: u64 = 20;
const SPARE_MAX: u64 = 1 << 30;

/// There is not enough space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotEnoughSpace {
    #[error("{} MiB are needed and {} MiB are free", .needed.div_ceil(1 << 20), .free >> 20)]
    Bytes { needed: u64, free: u64 },
    /// There are too few inodes, although many bytes may be free.
    #[error("no room for so many files: {needed} are needed and {free} more fit")]
    Files { needed: u64, free: u64 },
}

/// What a restore into the folder `name` of `root` may use: the free space, and what an earlier attempt has used there.
pub fn free_for_restore(root: &Path, name: &str) -> io::Result<DiskSpace> {
    let mut used = ContentSize::default();
    if let Some(folder) = OpenFolder::open(root)?.folder(name)? {
        add_used(&folder, &mut used, &mut HashSet::new())?;
    }

    let space = DiskSpace::of(root)?;
    let free_files = space.free_files.map(|free| free + used.files);
    Ok(DiskSpace { free: space.free + used.bytes, free_files, ..space })
}

/// Adds the inodes and blocks below a folder to `used`. `linked` remembers the files with several hard links, so that
/// each counts once.
fn add_used(folder: &OpenFolder, used: &mut ContentSize, linked: &mut HashSet<u64>) -> io::Result<()> {
    for name in folder.names()? {
        let Some(metadata) = folder.metadata(&name)? else { continue };
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert(metadata.ino()) {
            used.files += 1;
            used.bytes += metadata.blocks() * 512;
        }
        if metadata.is_dir()
            && let Some(inside) = folder.folder(&name)?
        {
            add_used(&inside, used, linked)?;
        }
    }
    Ok(())
}

/// What a test restore may use: less than is free, since other things use the disk too, and a test must not cause a
/// warning about a full disk.
pub fn free_for_test_restore(dir: &Path) -> io::Result<DiskSpace> {
    DiskSpace::of(dir).map(without_reserve)
}

/// The space without the part that a test restore must not use.
pub(super) fn without_reserve(space: DiskSpace) -> DiskSpace {
    DiskSpace {
        free: space.free.saturating_sub((space.size / SPARE_SHARE).min(SPARE_MAX)),
        free_files: space.free_files.map(|files| files.saturating_sub(FILES_LOW)),
        ..space
    }
}

/// The space that files of that size and number take in a file system.
pub fn stored_bytes(measured: &ContentSize) -> u64 {
    measured.bytes.saturating_add(measured.files.saturating_mul(BYTES_PER_FILE))
}

/// Checks that files of that size and number fit into `space`, with a reserve of bytes and of inodes.
pub fn check_space(measured: &ContentSize, space: DiskSpace) -> Result<(), NotEnoughSpace> {
    let bytes = stored_bytes(measured);
    let needed = bytes.saturating_add((bytes / 20).max(SPARE_MIN));
    if needed > space.free {
        return Err(NotEnoughSpace::Bytes { needed, free: space.free });
    }

    let needed = measured.files.saturating_add((measured.files / 20).max(FILES_MIN));
    match space.free_files {
        Some(free) if needed > free => Err(NotEnoughSpace::Files { needed, free }),
        _ => Ok(()),
    }
}
