//! Opens the image of a replica, or creates it. Whatever lies in its place is kept.

use super::delete::{aside_path, snapshots_of_aside};
use super::{Image, ImageError};
use crate::snapshot;
use std::path::{Path, PathBuf};
use thermidor_model::{ReplicaId, VolumeName};

/// Opens the image and loads its snapshots. With `create`, no data is expected here yet, so a missing, foreign or
/// unidentifiable image is replaced by a new one.
pub(crate) fn open_image(
    path: &Path,
    name: &VolumeName,
    id: ReplicaId,
    size: u64,
    create: bool,
) -> Result<Image, ImageError> {
    let io = |source| ImageError::Io { path: path.into(), source };
    let dir = path.parent().unwrap_or(Path::new("/"));
    let damaged = path.with_extension(format!("{id}.damaged.aside"));

    let snapshots_aside = |replica| {
        for image in [&aside_path(path, replica), &damaged] {
            if image.try_exists()? {
                return Ok(Some(snapshots_of_aside(image)));
            }
        }
        Ok(None)
    };
    let create_new = || {
        // The image may also have been set aside by an earlier process, or when its volume was deleted.
        snapshot::set_aside(dir, snapshots_aside).map_err(io)?;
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
            set_aside(damaged.clone())?;
            create_new()
        }
        other => other,
    }?;

    // The snapshots are loaded before anything is written, because they need the data that is overwritten.
    image.snapshots().load(&image.origin(dir)).map_err(io)?;
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use thermidor_replication::{Op, OpKind};

    /// The names of all files in the folder.
    fn files(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_repairs_snapshot_is_set_aside_with_its_image_and_deleted_with_it() {
        for is_interrupted in [false, true] {
            // In memory, where no snapshot is a reflink.
            let root = tempfile::tempdir_in("/dev/shm").unwrap();
            let dir = root.path();
            let name = VolumeName::new("mail").unwrap();
            let open =
                |dir: &Path, id| open_image(&dir.join("image"), &name, ReplicaId(id), 1 << 20, true).unwrap();
            let old = open(dir, 7);
            old.write(&[1; 1 << 20], 0).unwrap();
            let snapshot = old.snapshots().take_before_repair(&old.origin(dir), &[]).unwrap().name().clone();
            old.store(&Op { kind: OpKind::Write, offset: 0, len: 3 }, b"new").unwrap();
            drop(old);

            let aside = aside_path(&dir.join("image"), ReplicaId(7));
            if is_interrupted {
                fs::rename(dir.join("image"), &aside).unwrap();
            }
            assert!(open(dir, 8).snapshots().find(&snapshot).unwrap().lost().is_some());

            let back = tempfile::tempdir_in("/dev/shm").unwrap();
            fs::copy(&aside, back.path().join("image")).unwrap();
            let mut copy = std::process::Command::new("cp");
            copy.arg("-r").arg(snapshots_of_aside(&aside)).arg(snapshot::folder(back.path()));
            assert!(copy.status().unwrap().success());
            let mut then = vec![0; 1 << 20];
            open(back.path(), 7).snapshots().get(&snapshot).unwrap().read(&mut then, 0).unwrap();
            assert!(then.iter().all(|byte| *byte == 1));

            crate::image::delete::remove(dir, ReplicaId(7), false).unwrap();
            assert!(!aside.exists() && !snapshots_of_aside(&aside).exists());
        }
    }

    #[test]
    fn an_unidentifiable_image_is_set_aside_for_a_new_replica() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        let name = VolumeName::new("mail").unwrap();
        let id = ReplicaId(7);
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
