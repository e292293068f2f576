//! A mounted snapshot: export, loop device and read-only mount in the snapshot's own folder, created and removed
//! together. Everything here blocks.

use super::Snapshot;
use super::overlay::Overlay;
use crate::attachment::AttachError;
use crate::fuse_export::{self, ExportSession};
use crate::loop_device::{VolumePaths, abort, is_formatted};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use thermidor_host::mountinfo;

/// The limit of what the kernel may write, in bytes; a journal is far smaller.
const WRITTEN_MAX_BYTES: u64 = 256 << 20;

pub struct MountedSnapshot {
    snapshot: Arc<Snapshot>,
    paths: VolumePaths,
    export: Option<ExportSession>,
}

impl MountedSnapshot {
    /// Mounts a snapshot. After an error everything is removed again.
    pub fn make(snapshot: Arc<Snapshot>) -> Result<Self, AttachError> {
        let paths = VolumePaths { dir: snapshot.dir().into() };
        let mut start = [0; 2048];
        snapshot.read(&mut start, 0).map_err(AttachError::Export)?;
        if !is_formatted(&start) {
            return Err(AttachError::Unformatted);
        }

        for point in [paths.fuse(), paths.mount()] {
            match std::fs::create_dir(&point) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(AttachError::Export(e)),
                _ => {}
            }
        }

        let overlay = Overlay::new(snapshot.clone(), snapshot.dir(), WRITTEN_MAX_BYTES);
        let device = Arc::new(overlay.map_err(AttachError::Export)?);
        let export = fuse_export::serve(device, &paths.fuse(), snapshot.name().as_str())
            .map_err(AttachError::Export)?;

        let mut mounted = Self { snapshot, paths, export: Some(export) };
        match mounted.paths.attach_read_only() {
            Ok(()) => Ok(mounted),
            Err(e) => {
                if let Err(cleanup_error) = mounted.force_remove() {
                    tracing::error!(error = %cleanup_error, "can't clean up after a failed mount of a snapshot");
                }
                Err(e.into())
            }
        }
    }

    pub fn snapshot(&self) -> &Arc<Snapshot> {
        &self.snapshot
    }

    pub fn point(&self) -> PathBuf {
        self.paths.mount()
    }

    /// Unmounts the snapshot. If it is in use, it stays mounted.
    pub fn unmount(&mut self) -> Result<(), AttachError> {
        self.paths.detach()?;
        self.end_export()
    }

    /// Unmounts by force: programs that read it get errors.
    pub fn force_remove(&mut self) -> Result<(), AttachError> {
        let fuse = self.paths.fuse();
        if let Some(mount) = mountinfo::mount_at(&fuse).map_err(AttachError::Export)? {
            abort(&fuse, mount.minor).map_err(AttachError::Export)?;
        }

        let loops = self.paths.detach_by_force();
        self.end_export()?;
        Ok(loops?)
    }

    fn end_export(&mut self) -> Result<(), AttachError> {
        if let Some(export) = self.export.take() {
            mountinfo::unmount_all(&self.paths.fuse(), true).map_err(AttachError::Export)?;
            drop(export);
        }
        Ok(())
    }
}
