//! Deletes the image of a replica that a person removed: only the image with that identity, and only when no process
//! serves the volume.

use super::super::loop_device::VolumePaths;
use super::super::snapshot;
use super::header::{Header, SLOT_BYTES};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::remove_dir_if_there;
use thermidor_model::ReplicaId;

/// Why an image could not be deleted.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("the volume process still uses the image")]
    InUse,
    #[error(transparent)]
    Device(#[from] super::super::loop_device::DeviceError),
    #[error("can't delete {path}")]
    Files { path: PathBuf, source: io::Error },
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> RemovalError {
    let path = path.to_owned();
    move |source| RemovalError::Files { path, source }
}

/// Returns the identity of an image, or `None` if its header is unreadable.
pub(super) fn identity(path: &Path) -> io::Result<Option<ReplicaId>> {
    Ok(read_header(path)?.map(|header| header.image.replica))
}

/// Returns the header of an image, or `None` if it is unreadable.
pub(super) fn read_header(path: &Path) -> io::Result<Option<Header>> {
    let mut file = fs::File::open(path)?;
    let mut slots = [[0; SLOT_BYTES]; 2];
    for slot in &mut slots {
        match file.read_exact(slot) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            other => other?,
        }
    }
    Ok(Header::choose([&slots[0], &slots[1]]).ok())
}

/// The images in a volume's folder, also those that were set aside.
pub fn images(dir: &Path) -> Result<Vec<PathBuf>, RemovalError> {
    let mut images = Vec::new();
    if !dir.exists() {
        return Ok(images);
    }

    for entry in fs::read_dir(dir).map_err(file_error(dir))? {
        let entry = entry.map_err(file_error(dir))?;
        if entry.path().is_file() && entry.file_name().to_string_lossy().starts_with("image") {
            images.push(entry.path());
        }
    }
    images.sort();
    Ok(images)
}

/// The name under which the image at `path` is kept when another one takes its place.
pub(super) fn aside_path(path: &Path, id: ReplicaId) -> PathBuf {
    path.with_extension(format!("{id}.aside"))
}

/// The folder for the snapshots of an image that was set aside: `snapshots.7.aside` for `image.7.aside`.
pub(super) fn snapshots_of_aside(image: &Path) -> PathBuf {
    let name = image.file_name().unwrap_or_default().to_string_lossy();
    image.with_file_name(name.replacen("image", "snapshots", 1))
}

/// Deletes an image, and the snapshots that were set aside with it.
fn remove_image(path: &Path) -> Result<(), RemovalError> {
    if is_set_aside(&path.to_string_lossy()) {
        let snapshots = snapshots_of_aside(path);
        remove_dir_if_there(&snapshots).map_err(file_error(&snapshots))?;
    }
    fs::remove_file(path).map_err(file_error(path))
}

/// Whether an entry of a volume's folder is an image that was set aside, or has its snapshots.
pub fn is_set_aside(file_name: &str) -> bool {
    file_name.ends_with(".aside")
}

/// Deletes the images whose header can't be read. Call this when their volume is deleted.
pub fn remove_damaged(dir: &Path) -> Result<(), RemovalError> {
    for path in images(dir)? {
        if identity(&path).map_err(file_error(&path))?.is_none() {
            remove_image(&path)?;
        }
    }
    Ok(())
}

/// Frees the name `image`, which the next volume of that name would take. Call this when the volume is deleted.
pub fn set_aside(dir: &Path) -> Result<(), RemovalError> {
    let path = dir.join("image");
    if path.is_file()
        && let Some(id) = identity(&path).map_err(file_error(&path))?
    {
        fs::rename(&path, aside_path(&path, id)).map_err(file_error(&path))?;
    }
    Ok(())
}

/// Deletes every file in a volume's folder that is the image `id`, also under another name. With `whole`, the folder is
/// deleted too, unless it contains an image with another identity. Without `whole`, the current image must not be `id`:
/// the process that serves the volume renames it first. Succeeds if there is nothing to delete.
pub fn remove(dir: &Path, id: ReplicaId, whole: bool) -> Result<(), RemovalError> {
    if !dir.exists() {
        return Ok(());
    }

    let mut has_other_images = false;
    for path in images(dir)? {
        match identity(&path).map_err(file_error(&path))? {
            Some(found) if found == id && !whole && path.ends_with("image") => {
                return Err(RemovalError::InUse);
            }
            Some(found) if found == id => remove_image(&path)?,
            _ => has_other_images = true,
        }
    }

    snapshot::remove_for_replica(dir, id).map_err(file_error(&snapshot::folder(dir)))?;
    if has_other_images {
        tracing::warn!(path = %dir.display(), "kept the volume's folder: it contains an image with another identity");
    }

    if !whole || has_other_images {
        return Ok(());
    }
    // The lock is held until the folder is gone, so that a process that starts now ends.
    let _lock = release(dir)?;
    fs::remove_dir_all(dir).map_err(file_error(dir))
}

/// Removes a volume's mounts and protection, so that its folder can be moved or deleted. Fails while a process serves
/// it. Returns its lock.
pub fn release(dir: &Path) -> Result<fs::File, RemovalError> {
    let lock = lock_file(dir).map_err(file_error(dir))?;
    try_lock(&lock).map_err(|_| RemovalError::InUse)?;
    VolumePaths { dir: dir.to_owned() }.unprotect()?;
    Ok(lock)
}

/// The file that is locked by the process that serves the volume in `dir`, and while the volume is deleted.
pub(crate) fn lock_file(dir: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().create(true).append(true).open(dir.join("lock"))
}

pub(crate) fn try_lock(file: &fs::File) -> Result<(), rustix::io::Errno> {
    rustix::fs::flock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::Image;
    use thermidor_model::VolumeName;

    fn folder() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("box");
        fs::create_dir(&dir).unwrap();
        (root, dir)
    }

    fn image(path: &Path, id: u64) {
        drop(Image::create(path, &VolumeName::new("box").unwrap(), ReplicaId(id), 16 << 20).unwrap());
    }

    #[test]
    fn the_image_of_that_identity_goes_and_its_folder_with_it() {
        let (_root, dir) = folder();
        image(&dir.join("image"), 7);
        fs::write(dir.join("log"), "said").unwrap();
        remove(&dir, ReplicaId(7), true).unwrap();
        assert!(!dir.exists());
        remove(&dir, ReplicaId(7), true).unwrap();
    }

    #[test]
    fn an_image_of_another_identity_is_never_touched() {
        let (_root, dir) = folder();
        image(&dir.join("image"), 8);
        let aside = dir.join(format!("image.{}.aside", ReplicaId(7)));
        image(&aside, 7);
        remove(&dir, ReplicaId(7), true).unwrap();
        assert!(dir.join("image").exists() && !aside.exists());
        remove(&dir, ReplicaId(9), false).unwrap();
        assert!(dir.join("image").exists());
    }

    #[test]
    fn a_damaged_image_goes_with_its_volume_but_not_with_a_replica() {
        let (_root, dir) = folder();
        image(&dir.join("image"), 8);
        fs::write(dir.join("image.6.damaged.aside"), "half a header").unwrap();
        remove(&dir, ReplicaId(7), true).unwrap();
        assert_eq!(images(&dir).unwrap().len(), 2);

        remove_damaged(&dir).unwrap();
        assert_eq!(images(&dir).unwrap(), [dir.join("image")]);
        set_aside(&dir).unwrap();
        assert_eq!(images(&dir).unwrap(), [dir.join(format!("image.{}.aside", ReplicaId(8)))]);
    }

    #[test]
    fn an_earlier_image_stays_until_it_was_set_aside() {
        let (_root, dir) = folder();
        image(&dir.join("image"), 7);
        assert!(matches!(remove(&dir, ReplicaId(7), false), Err(RemovalError::InUse)));

        fs::rename(dir.join("image"), dir.join("image.7.aside")).unwrap();
        image(&dir.join("image"), 8);
        remove(&dir, ReplicaId(7), false).unwrap();
        assert!(dir.join("image").exists() && !dir.join("image.7.aside").exists());
    }

    #[test]
    fn a_volume_whose_process_runs_is_left_alone() {
        let (_root, dir) = folder();
        let lock = lock_file(&dir).unwrap();
        try_lock(&lock).unwrap();
        let refused = remove(&dir, ReplicaId(7), true).unwrap_err();
        assert!(matches!(refused, RemovalError::InUse), "{refused}");
        assert!(dir.exists());
    }
}
