//! Fills an empty folder of a volume before a container first uses it. The files are staged in a hidden folder inside it,
//! and moved up once all are durable. While that hidden folder exists the filling counts as interrupted, and is repeated.

use super::app::folders::{VolumeEntry, subpath};
use super::layer::copy_tree;
use super::subpath::create_below;
use super::{BindMount, EngineError};
use rustix::fs::{FileType, syncfs};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

const STAGING: &str = ".thermidor-filling";
/// The folder in [`STAGING`] to which a tree is copied.
const COPY: &str = "copy";

/// A folder that is being filled. No container that mounts it may run meanwhile. All methods block.
#[derive(Debug, Clone)]
pub(super) struct Filling {
    folder: PathBuf,
    staging: PathBuf,
}

impl Filling {
    /// Whether the source of a mount is missing or empty, or its filling was interrupted.
    pub(super) fn is_due(bind: &BindMount) -> io::Result<bool> {
        if bind.subpath.is_some() {
            match VolumeEntry::at(&bind.host, subpath(bind))?.kind()? {
                Some(FileType::Directory) => {}
                kind => return Ok(kind.is_none()),
            }
        }

        let mut is_empty = true;
        for entry in fs::read_dir(bind.source())? {
            let name = entry?.file_name();
            if name == STAGING {
                return Ok(true);
            }
            is_empty &= name == "lost+found";
        }
        Ok(is_empty)
    }

    /// Fills the source of a mount with a copy of the folder `from`.
    pub(super) fn copy_from(from: &Path, bind: &BindMount) -> io::Result<()> {
        let filling = Self::begin(bind)?;
        let copy = filling.staging.join(COPY);
        copy_tree(from, &filling.staging, Path::new(COPY))?;
        filling.finish(Some(&copy))
    }

    /// Creates the folder if it is missing, and an empty staging folder in it.
    pub(super) fn begin(bind: &BindMount) -> io::Result<Self> {
        create_below(&bind.host, subpath(bind))?;
        let folder = bind.source();
        let filling = Self { staging: folder.join(STAGING), folder };

        // A container may have put a link there, which is not followed.
        match fs::symlink_metadata(&filling.staging) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(&filling.staging)?,
            Ok(_) => fs::remove_file(&filling.staging)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
        fs::create_dir(&filling.staging)?;
        Ok(filling)
    }

    pub(super) fn staging(&self) -> &Path {
        &self.staging
    }

    /// Gives the folder the contents, owner and mode of the staged folder `top`, if there is one. Nothing is replaced
    /// but an empty folder: what is there was moved up by an interrupted filling, or was copied in by a person.
    pub(super) fn finish(self, top: Option<&Path>) -> io::Result<()> {
        let Some(top) = top else { return fs::remove_dir_all(&self.staging) };
        let folder = File::open(&self.folder)?;
        syncfs(&folder)?;

        for entry in fs::read_dir(top)?.collect::<io::Result<Vec<_>>>()? {
            let target = self.folder.join(entry.file_name());
            if entry.file_name() != STAGING && make_way(&target)? {
                fs::rename(entry.path(), target)?;
            }
        }

        let staged = fs::symlink_metadata(top)?;
        fchown(&folder, Some(staged.uid()), Some(staged.gid()))?;
        folder.set_permissions(staged.permissions())?;
        fs::remove_dir_all(&self.staging)?;
        Ok(syncfs(&folder)?)
    }
}

/// Removes an empty folder at this path. Returns whether nothing is there now.
fn make_way(path: &Path) -> io::Result<bool> {
    match fs::remove_dir(path) {
        Err(e) if matches!(e.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotADirectory) => {
            Ok(false)
        }
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(true),
    }
}

pub(super) fn cant_fill(bind: &BindMount, source: io::Error) -> EngineError {
    EngineError::Files { what: format!("can't fill {}", bind.source().display()), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn stage(bind: &BindMount) -> (Filling, PathBuf) {
        let filling = Filling::begin(bind).unwrap();
        let top = filling.staging().join("data");
        fs::create_dir_all(top.join("a")).unwrap();
        fs::write(top.join("a/b"), "staged").unwrap();
        fs::write(top.join("notes"), "staged").unwrap();
        fs::set_permissions(&top, fs::Permissions::from_mode(0o750)).unwrap();
        (filling, top)
    }

    #[test]
    fn an_interrupted_filling_is_repeated_and_replaces_nothing() {
        for subpath in [None, Some("volumes/db".to_owned())] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("lost+found")).unwrap();
            let bind = BindMount { subpath, ..BindMount::plain(dir.path(), "/data", false) };
            assert!(Filling::is_due(&bind).unwrap());

            stage(&bind);
            fs::write(bind.source().join("notes"), "given").unwrap();
            assert!(Filling::is_due(&bind).unwrap(), "interrupted");

            let (filling, top) = stage(&bind);
            filling.finish(Some(&top)).unwrap();
            let read = |path| fs::read_to_string(bind.source().join(path)).unwrap();
            assert_eq!(["a/b", "notes"].map(read), ["staged", "given"]);
            assert_eq!(bind.source().metadata().unwrap().mode() & 0o777, 0o750);
            assert!(!Filling::is_due(&bind).unwrap());
        }
    }

    #[test]
    fn a_link_in_place_of_the_staging_folder_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("letter"), "").unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join(STAGING)).unwrap();

        let (filling, top) = stage(&BindMount::plain(dir.path(), "/data", false));
        filling.finish(Some(&top)).unwrap();
        let names: Vec<_> =
            fs::read_dir(outside.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["letter"]);
    }
}
