//! A test restore: the last snapshot or a part of it is restored into an empty folder, and every byte is compared.

use super::{JobError, VaultJob};
use crate::restic::{ResticError, Restore, SnapshotId};
use crate::restore;
use std::path::Path;
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::backup::BackupRecord;

/// The result of a test restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TestRestoreResult {
    /// The number of restored files, all of which were compared with the repository.
    pub files: u64,
    pub bytes: u64,
    /// The bytes of the whole snapshot, if only a part was restored.
    pub part_of: Option<u64>,
}

impl VaultJob<'_> {
    /// Restores the last snapshot into an empty folder, compares every byte, and counts the files. Refused at once if
    /// it needs more than is free in `space`. Of a snapshot with more than `budget` bytes, random files are restored.
    pub async fn test_restore(
        &self,
        dir: &Path,
        space: DiskSpace,
        budget: u64,
        record: &BackupRecord,
    ) -> Result<TestRestoreResult, JobError> {
        let restored = self.restore_and_count(dir, space, budget, record).await;

        // restic reports missing data like a problem of this radiator, or waits for it. Its check tells them apart.
        if let Err(JobError::Restic(ResticError::Failed(_) | ResticError::Stuck(_))) = restored
            && let Err(damage @ ResticError::Damaged(_)) = self.restic.check(&self.repository(None)?, 0).await
        {
            return Err(damage.into());
        }
        restored
    }

    async fn restore_and_count(
        &self,
        dir: &Path,
        space: DiskSpace,
        budget: u64,
        record: &BackupRecord,
    ) -> Result<TestRestoreResult, JobError> {
        let snapshot = record.snapshot.as_deref().and_then(SnapshotId::new);
        let snapshot = snapshot.ok_or(JobError::Restic(ResticError::NoSnapshot))?;
        let repository = self.repository(None)?;
        let measured = self.restic.measure(&repository, &snapshot, None).await?;

        let part_of = (measured.bytes > budget).then_some(measured.bytes);
        if part_of.is_some() {
            let drawn = self.restic.draw_files(&repository, &snapshot, budget).await?;
            restore::check_space(&drawn.size, space).map_err(JobError::NoRoom)?;
            self.restic.restore_drawn(&repository, &snapshot, &drawn, dir).await?;

            // restic restores only whole files, so the rest of the budget goes to random packs. A bucket has its
            // daily sample instead.
            if drawn.skips_large_files && !self.is_metered().await? {
                let mib = u32::try_from((budget - drawn.size.bytes) >> 20).unwrap_or(u32::MAX);
                self.unlocking(&repository, || self.restic.check(&repository, mib)).await?;
            }
        } else {
            restore::check_space(&measured, space).map_err(JobError::NoRoom)?;
            let wanted = Restore { snapshot, target: dir.to_owned(), only: None, verify: true };
            self.restic.restore(&repository, &wanted).await?;
        }

        let folder = dir.to_owned();
        let counted = tokio::task::spawn_blocking(move || count_files(&folder)).await;
        let io_error = |e| JobError::Restic(ResticError::Io(dir.to_owned(), e));
        let counted = counted.map_err(|e| io_error(std::io::Error::other(e)))?.map_err(io_error)?;
        Ok(TestRestoreResult { part_of, ..counted })
    }
}

/// Counts the files below a folder. Blocks on the disk.
fn count_files(dir: &Path) -> std::io::Result<TestRestoreResult> {
    let mut total = TestRestoreResult::default();
    let mut folders = vec![dir.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                folders.push(entry.path());
            } else if metadata.is_file() {
                total.files += 1;
                total.bytes += metadata.len();
            }
        }
    }
    Ok(total)
}
