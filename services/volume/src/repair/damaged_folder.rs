//! Lists a folder that may be damaged. `read_dir` ends at the first bad block, and so would hide all names behind it.

use rustix::fs::{RawDir, SeekFrom, seek};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// A position in a folder of ext4 is the hash of a name, from 0 up to this.
const POSITION_END: u64 = i64::MAX as u64;
/// How far apart the positions are at which the end of a bad block is looked for.
const PROBE_STEP: u64 = POSITION_END / 1024;
const BUFFER_BYTES: usize = 32 << 10;

/// What can be read of a folder.
#[derive(Debug, Default)]
pub struct FolderListing {
    pub names: BTreeSet<OsString>,
    /// The first error, if the folder may have further entries.
    pub error: Option<io::Error>,
}

impl FolderListing {
    /// Lists a folder, skipping its bad blocks. This blocks on the disk.
    pub fn read(path: &Path) -> Self {
        let mut listing = Self::default();
        let mut position = 0;
        while let Err(error) = listing.read_from(path, &mut position) {
            listing.error.get_or_insert(error);
            match next_readable(path, position) {
                Some(next) => position = next,
                None => break,
            }
        }
        listing
    }

    /// Adds names up to the end or an error, and moves `position` along.
    fn read_from(&mut self, path: &Path, position: &mut u64) -> io::Result<()> {
        let mut buffer = vec![MaybeUninit::uninit(); BUFFER_BYTES];
        let mut entries = RawDir::new(open_at(path, *position)?, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            *position = entry.next_entry_cookie().max(*position);
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                self.names.insert(name.to_owned());
            }
        }
        Ok(())
    }
}

/// The first position after `bad` at which the folder can be read again.
fn next_readable(path: &Path, mut bad: u64) -> Option<u64> {
    let is_readable = |position| {
        let mut buffer = [MaybeUninit::uninit(); 1024];
        open_at(path, position)
            .is_ok_and(|folder| !matches!(RawDir::new(folder, &mut buffer).next(), Some(Err(_))))
    };

    let mut good = loop {
        let probe = bad.checked_add(PROBE_STEP).filter(|probe| *probe < POSITION_END)?;
        if is_readable(probe) {
            break probe;
        }
        bad = probe;
    };

    // Bisection finds where the bad block ends.
    while good - bad > 1 {
        let middle = bad.midpoint(good);
        if is_readable(middle) {
            good = middle;
        } else {
            bad = middle;
        }
    }
    Some(good)
}

fn open_at(path: &Path, position: u64) -> io::Result<File> {
    let folder = File::open(path)?;
    if position > 0 {
        seek(&folder, SeekFrom::Start(position))?;
    }
    Ok(folder)
}
