//! What an export saves of a damaged file, and how it reports the rest.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// What can't be read is left out in chunks of this size.
const CHUNK_BYTES: usize = 4096;

/// A file or folder that is not in the copy as a whole.
#[derive(Debug)]
pub(super) struct Unreadable {
    /// The path from the root of the volume.
    pub path: PathBuf,
    pub error: io::Error,
    pub saved: Saved,
}

#[derive(Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Saved {
    #[display("it is missing")]
    Nothing,
    #[display("files of this folder are missing")]
    SomeEntries,
    #[display("what is readable has the ending .damaged")]
    SomeChunks,
    #[display("its extended attributes are missing")]
    Content,
}

/// Writes a copy that has zeros for the chunks that can't be read. Returns whether there was any such chunk.
pub(super) fn save_readable_chunks(file: &File, length: u64, to: &Path) -> io::Result<bool> {
    let copy = File::options().write(true).create_new(true).mode(0o000).open(to)?;
    let mut is_damaged = false;
    for offset in (0..length).step_by(CHUNK_BYTES) {
        let mut chunk = [0; CHUNK_BYTES];
        match file.read_at(&mut chunk, offset) {
            Ok(length) if chunk.iter().any(|byte| *byte != 0) => {
                copy.write_all_at(&chunk[..length], offset)?
            }
            Ok(_) => {}
            Err(_) => is_damaged = true,
        }
    }

    copy.set_len(length)?;
    Ok(is_damaged)
}
