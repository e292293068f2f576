//! A file that gets its new text only once the home has accepted it.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use thermidor_api::CommandError;

/// Permissions of a new file, before the umask.
const MODE: u32 = 0o666;

/// A new text beside the file that it will replace. It is deleted unless it is kept.
pub struct Draft {
    text: NamedTempFile,
    file: PathBuf,
}

impl Draft {
    pub fn of(file: &Path, text: impl AsRef<[u8]>) -> Result<Self, CommandError> {
        let failed = |e: std::io::Error| {
            CommandError::new(format!("can't write {}: {e}; nothing was changed", file.display()))
        };

        // The link's target is replaced, so that a link stays a link.
        let target = fs::canonicalize(file).unwrap_or_else(|_| file.to_path_buf());
        let folder =
            target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut builder = tempfile::Builder::new();
        let mut draft = builder
            .prefix(".home-yaml-")
            .permissions(Permissions::from_mode(MODE))
            .tempfile_in(folder)
            .map_err(failed)?;
        draft.write_all(text.as_ref()).map_err(failed)?;
        draft.as_file().sync_all().map_err(failed)?;

        if let Ok(old) = fs::metadata(&target) {
            chown(draft.path(), Some(old.uid()), Some(old.gid())).map_err(failed)?;
            draft.as_file().set_permissions(old.permissions()).map_err(failed)?;
        }
        Ok(Self { text: draft, file: target })
    }

    pub fn save(self) -> Result<(), CommandError> {
        let name = self.file.display().to_string();
        let Err(failed) = self.text.persist(&self.file) else { return Ok(()) };
        let refused = CommandError::new(format!(
            "the home has the new text, but {name} can't be written: {}",
            failed.error
        ));
        match failed.file.keep() {
            Ok((_, kept)) => Err(refused.with_hint(format!("the new text is in {}", kept.display()))),
            Err(_) => Err(refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_draft_that_is_kept_changes_the_file_and_nothing_else_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("real.yaml");
        let link = dir.path().join("home.yaml");
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink("real.yaml", &link).unwrap();

        drop(Draft::of(&link, "new").unwrap());
        assert_eq!(fs::read_to_string(&file).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing is left behind");

        Draft::of(&link, "new").unwrap().save().unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
