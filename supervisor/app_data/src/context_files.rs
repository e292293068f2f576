//! The packed build contexts on this radiator's disk: `DATA/contexts/HASH`. A file counts only if it has that hash.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;

/// The name of the folder in the data folder.
pub const FOLDER: &str = "contexts";

#[derive(Debug, Clone)]
pub struct ContextFiles {
    data: PathBuf,
}

/// Whether these bytes are the build context with this hash.
pub fn has_hash(bytes: &[u8], hash: &str) -> bool {
    blake3::hash(bytes).to_hex().as_str() == hash
}

impl ContextFiles {
    pub fn of(paths: &Paths) -> Self {
        Self::within(paths.data.clone())
    }

    /// Returns the build contexts in a data folder, or in what is kept of an earlier data folder.
    pub fn within(data: PathBuf) -> Self {
        Self { data }
    }

    fn folder(&self) -> PathBuf {
        self.data.join(FOLDER)
    }

    /// A hash comes from another machine, and must not name any other file.
    fn path(&self, hash: &str) -> io::Result<PathBuf> {
        match blake3::Hash::from_hex(hash) {
            Ok(_) => Ok(self.folder().join(hash)),
            Err(_) => Err(io::Error::other("that is not the hash of a build context")),
        }
    }

    /// Returns `None` if the file is missing, unreadable or damaged.
    pub fn read(&self, hash: &str) -> Option<Vec<u8>> {
        self.path(hash).and_then(fs::read).ok().filter(|bytes| has_hash(bytes, hash))
    }

    /// Reads `length` bytes, or fewer at the end of the file. The hash is not checked.
    pub fn read_part(&self, hash: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut file = File::open(self.path(hash)?)?;
        file.seek(SeekFrom::Start(offset))?;
        let mut part = Vec::new();
        file.take(length as u64).read_to_end(&mut part)?;
        Ok(part)
    }

    /// Stores a build context so that it survives a power cut. Two threads must not write the same context at once.
    pub fn write(&self, hash: &str, bytes: &[u8]) -> io::Result<()> {
        if !has_hash(bytes, hash) {
            return Err(io::Error::other("its bytes do not match its hash"));
        }
        durable_file::make_dir(&self.folder())?;
        durable_file::sync_dir(&self.data)?;
        durable_file::write_atomic(&self.path(hash)?, bytes)
    }

    /// The names of all files, also of those that an interrupted write has left.
    pub fn names(&self) -> io::Result<Vec<String>> {
        durable_file::names_in(&self.folder())
    }

    /// Deletes a file that [`Self::names`] has listed.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        durable_file::remove_if_there(&self.folder().join(name)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_its_hash_counts_and_no_other_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let files = ContextFiles { data: dir.path().to_owned() };
        let hash = blake3::hash(b"a tar").to_hex().to_string();
        assert!(files.write(&hash, b"another").is_err());
        assert!(files.names().unwrap().is_empty());
        files.write(&hash, b"a tar").unwrap();
        assert_eq!(files.read(&hash).unwrap(), b"a tar");
        assert_eq!(files.read_part(&hash, 2, 100).unwrap(), b"tar");

        fs::write(dir.path().join("beside"), "private").unwrap();
        assert!(files.read_part("../beside", 0, 100).is_err());
        fs::write(files.folder().join(&hash), "a tan").unwrap();
        assert_eq!(files.read(&hash), None);
    }
}
