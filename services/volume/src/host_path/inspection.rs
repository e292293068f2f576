//! Finds out whether a folder of this radiator is on a mounted disk, and whether it has files.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::mountinfo;
use thermidor_model::folder_observation::FolderObservation;

/// A tree with more folders than this is not an empty mount point, even if no file was found in it.
const FOLDERS_MAX: usize = 256;

/// Fails if the path does not exist or its disk can't be read. Blocks for as long as a file server does not answer.
pub fn inspect(path: &Path) -> io::Result<FolderObservation> {
    // This comes first, because reading the folder makes an automounter mount it.
    let has_files = has_files(path)?;
    let mount = mountinfo::mount_containing(&path.canonicalize()?)?.filter(|mount| mount.kind != "autofs");
    let point = mount.map_or_else(|| PathBuf::from("/"), |mount| mount.point);
    Ok(FolderObservation::new(&point.to_string_lossy(), has_files))
}

/// Empty folders don't count: `lost+found`, further mount points, or those that an engine has created for its mounts.
fn has_files(path: &Path) -> io::Result<bool> {
    if !path.metadata()?.is_dir() {
        return Ok(true);
    }

    let mut pending = VecDeque::from([path.to_owned()]);
    let mut folders = 0;
    while let Some(folder) = pending.pop_front() {
        let entries = match folder.read_dir() {
            // Only a file server refuses root, so this is no folder of the radiator's own.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => return Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotFound && folder != path => continue,
            entries => entries?,
        };

        for entry in entries {
            let entry = entry?;
            folders += 1;
            if !entry.file_type()?.is_dir() || folders > FOLDERS_MAX {
                return Ok(true);
            }
            pending.push_back(entry.path());
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_folders_are_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let year = dir.path().join("library/2026");
        let photo = dir.path().join("library/2026/cat.jpg");
        assert!(inspect(&year).is_err());
        std::fs::create_dir_all(&year).unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert!(!inspect(dir.path()).unwrap().has_files);
        std::fs::write(&photo, "").unwrap();
        assert!(inspect(dir.path()).unwrap().has_files && inspect(&photo).unwrap().has_files);
    }

    #[test]
    fn a_link_leads_to_the_mount_of_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("/proc/self", &link).unwrap();
        assert_eq!(inspect(&link).unwrap().mount.as_deref(), Some("/proc"));
    }
}
