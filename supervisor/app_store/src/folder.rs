//! Writes a project into a new folder.

use crate::error::StoreError;
use crate::project::{COMPOSE_FILE, ENV_FILE, NewProject};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// Runtipi opens an app's data to all users, and images that don't run as root rely on that. The project's folder itself
/// is closed to others.
const DATA_MODE: u32 = 0o777;

/// A project's folder, which is deleted again unless it is kept.
pub struct NewFolder {
    path: PathBuf,
    is_kept: bool,
}

impl NewFolder {
    /// Writes the project into a new folder. Fails if anything is at `path`.
    pub fn create(path: &Path, project: &NewProject) -> Result<Self, StoreError> {
        let failed = |reason| StoreError::Unwritable { path: path.to_owned(), reason };
        DirBuilder::new().mode(0o700).create(path).map_err(failed)?;
        let folder = Self { path: path.to_owned(), is_kept: false };
        folder.fill(project).map_err(failed)?;
        Ok(folder)
    }

    /// A folder that has the project already, and stays in any case.
    pub fn existing(path: &Path) -> Self {
        Self { path: path.to_owned(), is_kept: true }
    }

    pub fn keep(mut self) {
        self.is_kept = true;
    }

    fn fill(&self, project: &NewProject) -> io::Result<()> {
        // Under sudo the project is still the user's.
        let parent = fs::metadata(self.path.join(".."))?;
        let hand_over = |file: &File| fchown(file, Some(parent.uid()), Some(parent.gid()));

        for (path, content) in &project.files {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            self.create_below(folder)?;
            // PostgreSQL refuses a folder that is not empty.
            if name == ".gitkeep" {
                continue;
            }

            let mut file = File::create_new(self.path.join(path))?;
            file.write_all(content)?;
            let is_data = path != COMPOSE_FILE && path != ENV_FILE;
            file.set_permissions(Permissions::from_mode(if is_data { DATA_MODE } else { 0o600 }))?;
            if !is_data {
                hand_over(&file)?;
            }
            file.sync_all()?;
        }

        project.mounted.iter().try_for_each(|path| self.create_below(path))?;
        hand_over(&File::open(&self.path)?)
    }

    fn create_below(&self, folder: &str) -> io::Result<()> {
        let mut path = self.path.clone();
        for step in folder.split('/') {
            if !step.is_empty() {
                path.push(step);
            }
            if !path.try_exists()? {
                fs::create_dir(&path)?;
                fs::set_permissions(&path, Permissions::from_mode(DATA_MODE))?;
            }
        }
        Ok(())
    }
}

impl Drop for NewFolder {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(e) = fs::remove_dir_all(&self.path)
        {
            eprintln!("warning: can't delete {}: {e}", self.path.display());
        }
    }
}
