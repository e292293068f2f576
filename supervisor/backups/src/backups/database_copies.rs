//! A folder that is read in place has no snapshot, so a database in it would be read while it changes. The folders
//! with databases are therefore copied while the service is held, and the stage shows the copies in their places.

use super::folder_copy;
use anyhow::Context as _;
use rustix::mount::mount_bind;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::{OpenFolder, database_folders};

/// The service waits for the copies, so together they have at most this size.
const COPIES_MAX_BYTES: u64 = 1 << 30;

/// A volume or a `host:` folder that is read in place.
pub(super) struct LiveFolder {
    /// The folder's name in the backup.
    pub name: String,
    pub path: PathBuf,
}

struct DatabaseCopy {
    /// The name of its [`LiveFolder`].
    volume: String,
    root: PathBuf,
    /// The folder with the database, below `root`.
    folder: PathBuf,
}

#[derive(Default)]
pub(super) struct DatabaseCopies {
    /// The folder of the copies. Each is a subfolder that is named after its index.
    dir: PathBuf,
    copies: Vec<DatabaseCopy>,
}

impl DatabaseCopies {
    /// Finds what has to be copied into `dir`. This blocks on the disk.
    pub fn plan(folders: &[LiveFolder], exclude: &[String], dir: PathBuf) -> Self {
        let mut copies = Vec::new();
        let mut room_bytes = COPIES_MAX_BYTES;
        for LiveFolder { name, path } in folders.iter().filter(|folder| folder.path.is_dir()) {
            let search = |root| database_folders(&root, name, exclude, &mut room_bytes);
            // restic reports what it can't read, and saves the rest.
            let found = OpenFolder::open(path).and_then(search).unwrap_or_else(|e| {
                tracing::warn!("can't look for databases in {}: {e}", path.display());
                Default::default()
            });

            for folder in found.large {
                let folder = path.join(folder);
                tracing::warn!(
                    "{} is too large to copy, so its database is read while it changes",
                    folder.display()
                );
            }

            let copy = |folder| DatabaseCopy { volume: name.clone(), root: path.clone(), folder };
            copies.extend(found.small.into_iter().map(copy));
        }
        Self { dir, copies }
    }

    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Makes the copies. The service must be held meanwhile.
    pub async fn make(&self) -> anyhow::Result<()> {
        let deadline = folder_copy::deadline();
        for (index, copy) in self.copies.iter().enumerate() {
            let shown = copy.root.join(&copy.folder).display().to_string();
            // The service may have put a link in its place, so `cp` gets the folder as it is opened here.
            let opened = OpenFolder::open(&copy.root).and_then(|root| root.existing_folder(&copy.folder));
            let opened = opened.with_context(|| format!("opening {shown}"))?;
            let from = format!("/proc/{}/fd/{}", std::process::id(), opened.as_file().as_raw_fd());

            folder_copy::copy_one(&shown, from.as_ref(), &self.dir, &index.to_string(), deadline).await?;
        }
        Ok(())
    }

    /// Mounts the copies over their originals in the stage's folder of volumes, whose mounts must be private.
    pub fn mount_in(&self, volumes: &Path) -> anyhow::Result<()> {
        for (index, copy) in self.copies.iter().enumerate() {
            let root = OpenFolder::open(&volumes.join(&copy.volume))?;
            // The service may have removed the original since it was copied.
            let Some(original) = root.folder(&copy.folder)? else { continue };
            mount_bind(self.dir.join(index.to_string()), original.entry(".")).with_context(|| {
                format!("mounting the copy of {}", copy.root.join(&copy.folder).display())
            })?;
        }
        Ok(())
    }

    pub async fn remove(&mut self) {
        if !std::mem::take(&mut self.copies).is_empty() {
            folder_copy::remove(self.dir.clone()).await;
        }
    }
}
