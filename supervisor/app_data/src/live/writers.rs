//! The files that programs on this machine have open for writing.

use parking_lot::Mutex;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SCAN_AGE_MAX: Duration = Duration::from_secs(1);

/// A recent scan that many folders share, because each app adds processes to it. It is made only when it is needed.
#[derive(Default)]
pub struct WrittenFiles(Mutex<Option<(HashSet<PathBuf>, Instant)>>);

impl WrittenFiles {
    pub(super) fn contains(&self, real_path: &Path) -> io::Result<bool> {
        let mut scan = self.0.lock();
        if scan.as_ref().is_none_or(|(_, ended)| ended.elapsed() > SCAN_AGE_MAX) {
            *scan = Some((open_for_writing(Path::new("/"))?, Instant::now()));
        }
        Ok(scan.as_ref().is_some_and(|(files, _)| files.contains(real_path)))
    }
}

/// Returns the real paths of the files at or below `below` that are open for writing. Only `/proc` is read, so a
/// mount that hangs does not hold this up.
pub fn open_for_writing(below: &Path) -> io::Result<HashSet<PathBuf>> {
    let below = below.canonicalize()?;
    // Processes end and close files meanwhile, and not every entry of /proc is a process.
    let descriptors =
        fs::read_dir("/proc")?.flatten().flat_map(|process| fs::read_dir(process.path().join("fd")));
    let writing =
        descriptors.flatten().flatten().filter(|link| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0));
    Ok(writing.flat_map(|link| fs::read_link(link.path())).filter(|path| path.starts_with(&below)).collect())
}
