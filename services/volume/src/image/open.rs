//! Opens the image of a replica, or creates it. Whatever lies in its place is kept.

use super::delete::aside_path;
use super::{Image, ImageError};
use crate::snapshot;
use std::path::{Path, PathBuf};
use thermidor_model::{ReplicaId, VolumeName};

/// With `create`, no data is expected here yet.
pub(crate) fn open_image(
    path: &Path,
    name: &VolumeName,
    id: ReplicaId,
    size: u64,
    create: bool,
) -> Result<Image, ImageError> {
    let io = |source| ImageError::Io { path: path.into(), source };
    let dir = path.parent().unwrap_or(Path::new("/"));
    let create_new = || {
        snapshot::invalidate_all(dir, "the image that it depended on is gone").map_err(io)?;
        Image::create(path, name, id, size)
    };
    let set_aside = |aside: PathBuf| {
        std::fs::rename(path, &aside).map_err(io)?;
        tracing::warn!(path = %aside.display(), "kept an image that is not this replica's");
        Ok(())
    };
    let image = match Image::open(path, name, id) {
        Err(ImageError::Missing(_)) if create => create_new(),
        Err(ImageError::Foreign { found, .. }) if create => {
            // It may be the last copy of something, so it is kept under its own identity.
            set_aside(aside_path(path, found))?;
            create_new()
        }
        // Nobody can say whose image it is, so it is never deleted with its replica either.
        Err(e) if create && e.is_unidentifiable() => {
            set_aside(path.with_extension(format!("{id}.damaged.aside")))?;
            create_new()
        }
        other => other,
    }?;
    // Loaded before anything is written, because snapshots need the data that is overwritten.
    image.snapshots().load(&image.origin(dir)).map_err(io)?;
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// The names of all files in the folder.
    fn files(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn an_unidentifiable_image_is_set_aside_for_a_new_replica() {
        let dir = tempfile::tempdir().unwrap();
        let (path, name, id) = (dir.path().join("image"), VolumeName::new("mail").unwrap(), ReplicaId(7));
        for rest in [&b"half a header"[..], &[0; 4 << 20]] {
            fs::write(&path, rest).unwrap();
            assert!(open_image(&path, &name, id, 1 << 20, false).is_err(), "data was expected");
            assert_eq!(fs::read(&path).unwrap(), rest);
            drop(open_image(&path, &name, id, 1 << 20, true).unwrap());
            drop(open_image(&path, &name, id, 1 << 20, false).unwrap());
            let kept = files(dir.path()).into_iter().find(|file| file.contains("damaged")).unwrap();
            assert_eq!(fs::read(dir.path().join(kept)).unwrap(), rest);
            fs::remove_file(&path).unwrap();
        }
    }
}
