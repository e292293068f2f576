//! The files that programs on this machine have open for writing.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Those at or below a path, by their real paths. Only `/proc` is read, so a mount that hangs does not hold this up.
pub fn open_for_writing(below: &Path) -> io::Result<HashSet<PathBuf>> {
    let below = below.canonicalize()?;
    // Processes end and close files meanwhile, and not every entry of /proc is a process.
    let descriptors =
        fs::read_dir("/proc")?.flatten().flat_map(|process| fs::read_dir(process.path().join("fd")));
    let writing =
        descriptors.flatten().flatten().filter(|link| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0));
    Ok(writing.flat_map(|link| fs::read_link(link.path())).filter(|path| path.starts_with(&below)).collect())
}
