//! The snapshots from which an export reads.

use super::Export;
use crate::volumes::snapshots;
use anyhow::Context as _;
use std::fs::{File, TryLockError};
use std::time::Duration;
use thermidor_api::export::ExportSource;
use thermidor_api::status::SnapshotList;
use thermidor_api::{CommandError, SnapshotCommand};
use thermidor_model::{SnapshotName, VolumeName};
use thermidor_volume::snapshot::SnapshotPurpose;

/// A file in the run folder, on which each running export holds a shared lock.
const LOCK_FILE: &str = "export.lock";

/// A `du` that was just killed may keep a snapshot busy for a moment.
const UNMOUNT_RETRIES: usize = 10;

impl Export<'_> {
    pub(super) fn replicated(&self) -> impl Iterator<Item = &VolumeName> {
        let all = self.plan.volumes.iter();
        all.filter(|(_, source)| matches!(source, ExportSource::Snapshot { .. })).map(|(name, _)| name)
    }

    pub(super) fn snapshot(
        &self,
        volume: &VolumeName,
        order: SnapshotCommand,
    ) -> Result<SnapshotList, CommandError> {
        snapshots::send_request(self.paths, volume, Some(self.plan.radiator.clone()), order)
    }

    /// Removes the snapshots of exports that were killed, unless another export runs. The calling export counts as
    /// running for as long as the returned file is open.
    pub(super) fn remove_abandoned_snapshots(&self) -> anyhow::Result<File> {
        let path = self.paths.run.join(LOCK_FILE);
        let lock = File::create(&path).with_context(|| format!("can't create {}", path.display()))?;
        match lock.try_lock() {
            Ok(()) => self.replicated().try_for_each(|volume| self.remove_all_snapshots(volume))?,
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(e)) => return Err(e.into()),
        }
        lock.lock_shared()?;
        Ok(lock)
    }

    fn remove_all_snapshots(&self, volume: &VolumeName) -> anyhow::Result<()> {
        for line in self.snapshot(volume, SnapshotCommand::List)?.items {
            let name = SnapshotName::new(line.name)?;
            if SnapshotPurpose::of(&name) == SnapshotPurpose::Export
                && let Err(e) = self.remove_snapshot(volume, &name)
            {
                eprintln!("warning: can't remove the snapshot {name} of an earlier export: {e}");
            }
        }
        Ok(())
    }

    pub(super) fn remove_snapshot(
        &self,
        volume: &VolumeName,
        name: &SnapshotName,
    ) -> Result<(), CommandError> {
        let list = self.snapshot(volume, SnapshotCommand::List)?;
        if list.silent.is_empty() && list.items.iter().all(|it| it.name != name.as_str()) {
            return Ok(());
        }

        // If the snapshot stays mounted, the removal below reports it.
        for _ in 0..UNMOUNT_RETRIES {
            if self.snapshot(volume, SnapshotCommand::Unmount { name: name.clone() }).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        self.snapshot(volume, SnapshotCommand::Remove { name: name.clone() }).map(drop)
    }
}
