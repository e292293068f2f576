//! The snapshot before a repair is a whole copy of the image, so it outlives a restart of the machine. It has no age limit.

use super::metadata::SnapshotMetadata;
use super::{Origin, Snapshot, SnapshotError, Snapshots, folder, load_one, push, usable_space};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use thermidor_host::durable_file::{remove_dir_if_there, sync_dir};
use thermidor_model::SnapshotName;

/// They don't count among the others, so that backups go on.
const KEPT_MAX: usize = 4;

impl Snapshots {
    /// Nothing may write to the image meanwhile. `copy` writes it to a file, durably.
    pub fn take_before_repair(
        &self,
        of: &Origin,
        copy: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<Arc<Snapshot>, SnapshotError> {
        let mut names =
            (1..=KEPT_MAX).filter_map(|number| SnapshotName::new(format!("before-repair-{number}")).ok());
        let name = names.find(|name| self.get(name).is_err()).ok_or(SnapshotError::TooMany)?;
        let dir = folder(of.dir).join(name.as_str());
        let io = |source| SnapshotError::Io { path: dir.clone(), source };
        let used_bytes = of.image.metadata().map_err(io)?.blocks() * 512;
        let mut about = SnapshotMetadata::new(name, of, used_bytes).map_err(io)?;
        about.before_repair = true;
        let make = || {
            self.forget(&about.name)?;
            std::fs::create_dir_all(&dir)?;
            copy(&dir.join("bytes"))?;
            if usable_space(of.image)? == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            sync_dir(&folder(of.dir)).and_then(|()| sync_dir(of.dir))?;
            load_one(&dir, about, of)
        };
        match make() {
            Ok(snapshot) => {
                let snapshot = push(&mut self.gate.lock(), snapshot);
                self.commit(&snapshot).map(|()| snapshot)
            }
            Err(e) => {
                remove_dir_if_there(&dir).map_err(io)?;
                Err(if e.kind() == io::ErrorKind::StorageFull { SnapshotError::NoRoomForCopy } else { io(e) })
            }
        }
    }
}
