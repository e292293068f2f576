//! Makes the image of a former replica the beginning of a new one. It gets the new identity and a header that claims
//! nothing, so the primary compares every extent and sends those that differ. Until then it can't serve or be promoted.

use super::header::{DATA_OFFSET, Header};
use super::{Image, ImageError, delete};
use crate::loop_device::VolumePaths;
use crate::snapshot;
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, ioctl_ficlone, renameat_with};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{remove_if_there, sync_dir};
use thermidor_model::{ReplicaId, VolumeName};
use thermidor_replication::{EXTENT_BYTES, ImageHeader, Position};

/// A copy is flushed after so many extents: the replicas in use on this disk must not wait behind all of it.
const FLUSH_INTERVAL_EXTENTS: u64 = 32;

/// A copy leaves this fraction (1/16) of its size free, for the differences.
const ROOM_BESIDE_SHARE: u64 = 16;

/// The image in the folder of a replica that no longer exists.
#[derive(Debug, Clone)]
pub struct FormerImage {
    folder: VolumePaths,
    pub id: ReplicaId,
    /// The last flush that the replica may have acknowledged. `None` if the image is torn or has failed, so that its
    /// header may be wrong.
    pub position: Option<Position>,
    /// Allocated space on the disk, in bytes.
    pub used_bytes: u64,
    /// Whether the snapshot from before a repair has most of its data in this image, which then can't be taken.
    pub backs_snapshot: bool,
}

impl FormerImage {
    /// Returns `None` if the folder has no image with a readable header.
    pub fn find(dir: PathBuf) -> io::Result<Option<Self>> {
        let folder = VolumePaths { dir };
        let used_bytes = match folder.image().metadata() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?.blocks() * 512,
        };

        let Some(Header { image, .. }) = delete::read_header(&folder.image())? else { return Ok(None) };
        let position = (!image.torn && !image.failed).then(|| image.latest_position());
        let backs_snapshot = snapshot::needs_image(&folder.dir)?;
        Ok(Some(Self { folder, id: image.replica, position, used_bytes, backs_snapshot }))
    }

    /// Moves the image into the folder of a new replica, which will overwrite it. After an interruption it is still
    /// here, perhaps with the new identity already.
    pub fn take(&self, to: &VolumePaths, volume: &VolumeName, id: ReplicaId) -> Result<(), ImageError> {
        let path = self.folder.image();
        let io = |source| ImageError::Io { path: path.clone(), source };
        if self.backs_snapshot {
            return Err(io(io::Error::other("the snapshot from before a repair depends on it")));
        }

        let _lock = lock(to).map_err(io)?;
        let image = Image::open(&path, volume, self.id)?;
        snapshot::invalidate_all(&self.folder.dir, "its image is used for a new replica").map_err(io)?;

        relabel(&image, id).map_err(io)?;
        put_in_place(&path, to).map_err(io)?;
        sync_dir(&self.folder.dir).map_err(io)
    }

    /// Gives a new replica a copy, and leaves the image as it is. Copying stops once `is_wanted` returns `false`.
    pub fn copy(
        &self,
        to: &VolumePaths,
        volume: &VolumeName,
        id: ReplicaId,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), ImageError> {
        let path = to.image().with_extension("new");
        let io = |source| ImageError::Io { path: path.clone(), source };
        let _lock = lock(to).map_err(io)?;
        let original = Image::open(&self.folder.image(), volume, self.id)?;

        let copied = original.copy_to(&path, &is_wanted).map_err(io).and_then(|()| {
            let copy = Image::open(&path, volume, self.id)?;
            relabel(&copy, id).map_err(io)?;
            put_in_place(&path, to).map_err(io)
        });
        remove_if_there(&path).map_err(io)?;
        copied
    }
}

/// Takes the volume's lock, so that no process serves or deletes the volume meanwhile.
fn lock(folder: &VolumePaths) -> io::Result<File> {
    std::fs::create_dir_all(&folder.dir)?;
    let file = delete::lock_file(&folder.dir)?;
    delete::try_lock(&file)?;
    Ok(file)
}

/// Gives an image a new identity, a header that claims nothing, and empty bitmaps.
fn relabel(image: &Image, id: ReplicaId) -> io::Result<()> {
    let known = image.header().image;
    let blank = ImageHeader { torn: true, ..ImageHeader::new(known.volume, id, known.size_bytes) };
    image.update(|header: &mut Header| header.image = blank)?;
    // This overwrites the other slot too.
    image.save_without_failure()?;

    image.mark(&[], &Vec::from_iter(image.marked()))?;
    image.set_dirty(&[], &Vec::from_iter(image.dirty_extents()))?;
    image.sync()
}

/// Durably renames a file to be the folder's image. Never replaces an image.
fn put_in_place(path: &Path, to: &VolumePaths) -> io::Result<()> {
    renameat_with(CWD, path, CWD, to.image(), RenameFlags::NOREPLACE)?;
    sync_dir(&to.dir)
}

impl Image {
    /// Shares the blocks where the file system can, and else copies everything but holes.
    fn copy_to(&self, path: &Path, is_wanted: &dyn Fn() -> bool) -> io::Result<()> {
        let copy = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        if ioctl_ficlone(&copy, &self.file).is_ok() {
            return copy.sync_all();
        }

        let used_bytes = self.used_bytes()?;
        if snapshot::usable_space(&copy)? < used_bytes + used_bytes / ROOM_BESIDE_SHARE {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no room for a copy"));
        }

        let size_bytes = self.size_bytes();
        copy.set_len(DATA_OFFSET + size_bytes)?;
        fallocate(&copy, FallocateFlags::empty(), 0, DATA_OFFSET)?;
        let mut head = vec![0; DATA_OFFSET as usize];
        self.file.read_exact_at(&mut head, 0)?;
        copy.write_all_at(&head, 0)?;

        let mut at = 0;
        let mut copied = 0;
        while at < size_bytes {
            let Some(data) = self.data_in(at, size_bytes - at)? else { break };
            if !is_wanted() {
                return Err(io::Error::other("the copy is no longer wanted"));
            }
            let extent = data / EXTENT_BYTES;
            copy.write_all_at(&self.extent(extent)?, DATA_OFFSET + extent * EXTENT_BYTES)?;
            at = (extent + 1) * EXTENT_BYTES;
            copied += 1;
            if copied % FLUSH_INTERVAL_EXTENTS == 0 {
                copy.sync_data()?;
            }
        }
        copy.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: ReplicaId = ReplicaId(8);

    fn volume() -> VolumeName {
        VolumeName::new("box").unwrap()
    }

    /// A former replica that was in sync in epoch 5, and the folder of a new one.
    fn folders() -> (tempfile::TempDir, FormerImage, VolumePaths) {
        // In memory, where no snapshot is a reflink.
        let root = tempfile::tempdir_in("/dev/shm").unwrap();
        let old = root.path().join("former");
        let new = root.path().join("box");
        std::fs::create_dir(&old).unwrap();
        assert!(FormerImage::find(old.clone()).unwrap().is_none());

        let image = Image::create(&old.join("image"), &volume(), ReplicaId(7), 16 * EXTENT_BYTES).unwrap();
        image.mark(&[9], &[]).unwrap();
        image.set_dirty(&[9], &[]).unwrap();
        image.write(b"a letter", 9 * EXTENT_BYTES + 5_000).unwrap();
        let set_in_sync = |header: &mut Header| {
            header.image.promised = 5;
            header.image.epoch = 5;
            header.image.line = 1;
        };
        image.update(set_in_sync).unwrap();
        (root, FormerImage::find(old).unwrap().unwrap(), VolumePaths { dir: new })
    }

    fn has_the_data_and_claims_nothing(folder: &VolumePaths) {
        let image = Image::open(&folder.image(), &volume(), NEW).unwrap();
        let blank = ImageHeader::new(volume(), NEW, 16 * EXTENT_BYTES);
        assert_eq!(image.header().image, ImageHeader { torn: true, ..blank });
        assert!(image.marked().is_empty() && image.dirty_extents().is_empty());
        assert_eq!(&image.extent(9).unwrap()[5_000..5_008], b"a letter");
        assert!(image.used_bytes().unwrap() < 4 * EXTENT_BYTES, "holes stay holes");
    }

    #[test]
    fn an_image_that_is_taken_moves_but_never_replaces_one() {
        let (_root, former, to) = folders();
        std::fs::create_dir(&to.dir).unwrap();
        std::fs::write(to.image(), "another").unwrap();
        assert!(former.take(&to, &volume(), NEW).is_err());
        assert_eq!(std::fs::read(to.image()).unwrap(), b"another");

        std::fs::remove_file(to.image()).unwrap();
        let interrupted = FormerImage::find(former.folder.dir.clone()).unwrap().unwrap();
        assert_eq!(former.position.map(|it| it.epoch), Some(5));
        assert_eq!(interrupted.position, None, "it is torn");
        interrupted.take(&to, &volume(), NEW).unwrap();
        has_the_data_and_claims_nothing(&to);
        assert!(!former.folder.image().exists());
    }

    #[test]
    fn an_image_with_a_repairs_snapshot_is_copied_but_never_taken() {
        let (_root, former, to) = folders();
        let dir = &former.folder.dir;
        let open = || Image::open(&former.folder.image(), &volume(), former.id).unwrap();
        let image = open();
        let name = image.snapshots().take_before_repair(&image.origin(dir), &[]).unwrap().name().clone();
        drop(image);

        let found = FormerImage::find(dir.clone()).unwrap().unwrap();
        assert!(found.backs_snapshot && !former.backs_snapshot);
        assert!(found.take(&to, &volume(), NEW).is_err());
        found.copy(&to, &volume(), NEW, || true).unwrap();
        has_the_data_and_claims_nothing(&to);

        let image = open();
        image.snapshots().load(&image.origin(dir)).unwrap();
        let mut letter = [0; 8];
        image.snapshots().get(&name).unwrap().read(&mut letter, 9 * EXTENT_BYTES + 5_000).unwrap();
        assert_eq!(&letter, b"a letter");
    }

    #[test]
    fn an_image_that_is_copied_stays_as_it_was() {
        let (_root, former, to) = folders();
        let before = std::fs::read(former.folder.image()).unwrap();
        assert!(former.copy(&to, &VolumeName::new("other").unwrap(), NEW, || true).is_err());
        // A file system that shares blocks is done before it asks.
        if former.copy(&to, &volume(), NEW, || false).is_err() {
            assert!(!to.image().exists() && !to.image().with_extension("new").exists());
            former.copy(&to, &volume(), NEW, || true).unwrap();
        }
        has_the_data_and_claims_nothing(&to);
        assert!(std::fs::read(former.folder.image()).unwrap() == before);
    }
}
