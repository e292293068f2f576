//! Stores which extents a resync has copied from another replica: they have no vote about which data is right. The file
//! beside the image has one byte for each extent.

use super::direct_read::sync_error;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub struct CopiedExtents {
    path: PathBuf,
    file: OnceLock<File>,
    has_unsynced: AtomicBool,
}

impl CopiedExtents {
    pub fn beside(image: &Path) -> Self {
        Self {
            path: image.with_file_name("copied"),
            file: OnceLock::new(),
            has_unsynced: AtomicBool::new(false),
        }
    }

    /// The file exists only once an extent was copied.
    fn file(&self, create: bool) -> io::Result<&File> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(create)
            .truncate(false)
            .mode(0o600)
            .open(&self.path)?;
        Ok(self.file.get_or_init(|| file))
    }

    /// An entry that can't be read counts as a copy.
    pub fn contains(&self, extent: u64) -> bool {
        let mut byte = [0];
        match self.file(false).and_then(|file| file.read_at(&mut byte, extent)) {
            Ok(_) => byte != [0],
            Err(e) => e.kind() != io::ErrorKind::NotFound,
        }
    }

    pub fn set(&self, extent: u64, is_copy: bool) -> io::Result<()> {
        if self.contains(extent) == is_copy {
            return Ok(());
        }
        self.file(true)?.write_all_at(&[u8::from(is_copy)], extent)?;
        self.has_unsynced.fetch_or(is_copy, Ordering::AcqRel);
        Ok(())
    }

    /// Makes the record of new copies durable. This costs nothing if there are none.
    pub fn sync(&self) -> io::Result<()> {
        if self.has_unsynced.swap(false, Ordering::AcqRel) {
            self.file(false)?.sync_data().map_err(sync_error)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_opened_once() {
        let dir = tempfile::tempdir().unwrap();
        let copied = CopiedExtents::beside(&dir.path().join("image"));
        assert!(!copied.contains(3) && !copied.path.exists());
        copied.set(3, true).unwrap();
        std::fs::remove_file(&copied.path).unwrap();
        copied.sync().unwrap();
        assert!(copied.contains(3) && !copied.contains(2));
    }
}
