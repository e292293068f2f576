//! Repairs a repository of which the vault has lost or damaged something. A new index leaves the damaged packs out, and
//! a new backup sends again what the source still has, which also heals older snapshots with the same data. Snapshots
//! that still lack something are deleted. Every step can be repeated.

use super::tidying::UNFINISHED;
use super::{FrozenFiles, JobError, Proof, Repaired, VaultJob, complete_record};
use crate::restic::{FilesRead, ResticError};
use crate::vault::{BlobKind, BlobName, Head, Listing};
use std::collections::BTreeSet;
use thermidor_model::backup::{BackupRecord, DOUBTS_MAX};
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Repairs the repository, and makes and proves a backup.
    pub async fn repair(
        &self,
        files: &FrozenFiles<'_>,
        was: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> (BackupRecord, Repaired) {
        let (mut record, mut repaired) = (was.clone(), Repaired::default());
        let done = self.repair_steps(files, &mut record, &mut repaired, &now).await;
        (complete_record(record, was, self.explain(done).await, now()), repaired)
    }

    async fn repair_steps(
        &self,
        files: &FrozenFiles<'_>,
        record: &mut BackupRecord,
        repaired: &mut Repaired,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let Some(listing) = self.listing_if_there().await? else {
            *record = BackupRecord::default();
            self.make(files, FilesRead::All, record, now).await?;
            return self.read_back(record, Proof::Full).await;
        };
        self.ensure_deletable().await?;
        let damaged = self.damaged_blobs(&listing, record).await?;
        repaired.damaged_files = damaged.len();
        // From here on the loss is accepted.
        record.head = Some(self.sign_head(&self.folder()?, record, &Head::default(), &[], None, now).await?);
        let repository = self.repository(None)?;
        let replaced =
            self.unlocking(&repository, || self.restic.rebuild_index(&repository, &damaged)).await?;
        self.delete_all(&replaced, record, now).await?;
        // No index names a damaged pack any more.
        self.update_challenge_store(|store| store.forget(&damaged));
        record.asked.iter_mut().for_each(|asked| asked.doubtful.clear());
        self.make(files, FilesRead::All, record, now).await?;

        // Only now: a repository must keep a snapshot, and one pack may have been more than the vault's share.
        let of_kind =
            |wanted| damaged.iter().copied().filter(|(kind, _)| *kind == wanted).collect::<Vec<_>>();
        let (snapshots, packs) = (of_kind(BlobKind::Snapshots), of_kind(BlobKind::Data));
        self.delete_all(&snapshots, record, now).await?;
        repaired.lost_snapshots.extend(snapshots.iter().map(|_| None));
        repaired.lost_snapshots.extend(self.delete_broken_snapshots(record, now).await?);
        match self.delete_all(&packs, record, now).await {
            Err(JobError::DeletionsWait(_)) => record.tidied = UNFINISHED,
            deleted => deleted?,
        }
        self.read_back(record, Proof::Full).await
    }

    /// The vault reads each file itself. Doubtful packs are fetched. From a vault of an early version all files are
    /// fetched, but of the packs only the doubtful ones if there are any.
    async fn damaged_blobs(
        &self,
        listing: &Listing,
        record: &BackupRecord,
    ) -> Result<Vec<(BlobKind, BlobName)>, JobError> {
        let (mut client, folder) = (self.vault_client().await?, self.folder()?);
        let is_doubtful = |name: BlobName| {
            record.asked.as_ref().is_some_and(|asked| asked.doubtful.contains(&name.to_string()))
        };
        let has_doubts = listing.names(BlobKind::Data).any(is_doubtful);
        let mut damaged = Vec::new();
        for &(kind, name) in listing.sizes.keys().filter(|(kind, _)| *kind != BlobKind::Keys) {
            let is_intact = match client.verify_blob(&folder, kind, name).await? {
                Some(is_intact) if !is_intact || !is_doubtful(name) => is_intact,
                None if kind == BlobKind::Data && has_doubts && !is_doubtful(name) => true,
                _ => match client.is_blob_intact(&folder, kind, name).await {
                    // A pack that is withheld is as good as lost.
                    Err(e) if e.is_from_vault() && is_doubtful(name) => {
                        client = self.vault_client().await?;
                        false
                    }
                    is_intact => is_intact?,
                },
            };
            if !is_intact {
                damaged.push((kind, name));
            }
        }
        // A disk may have failed only for a while. What the vault calls intact by now counts once it was fetched.
        let mut lasting = Vec::new();
        for (kind, name) in damaged {
            let has_returned = client.verify_blob(&folder, kind, name).await? == Some(true)
                && !is_doubtful(name)
                && client.is_blob_intact(&folder, kind, name).await?;
            if !has_returned {
                lasting.push((kind, name));
            }
        }
        Ok(lasting)
    }

    /// Records the packs that the vault itself finds damaged as doubtful. Otherwise the next proof, which reads other
    /// packs, would end the failure.
    pub(super) async fn doubt_damaged_packs(&self, record: &mut BackupRecord) -> Result<(), JobError> {
        let (mut client, folder) = (self.vault_client().await?, self.folder()?);
        let packs: Vec<_> = client.listing(&folder).await?.names(BlobKind::Data).collect();
        for name in packs {
            match client.verify_blob(&folder, BlobKind::Data, name).await? {
                Some(true) => {}
                Some(false) => {
                    let doubtful = &mut record.asked.get_or_insert_default().doubtful;
                    if doubtful.len() < DOUBTS_MAX {
                        doubtful.insert(name.to_string());
                    }
                }
                None => break,
            }
        }
        Ok(())
    }

    /// Returns their times.
    async fn delete_broken_snapshots(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<Vec<Option<UnixMs>>, JobError> {
        let repository = self.repository(None)?;
        let mut times = Vec::new();
        for snapshot in self.restic.snapshots(&repository).await? {
            let name = BlobName::read(snapshot.id.as_str());
            let name = name.ok_or_else(|| ResticError::Unreadable(format!("snapshot {}", snapshot.id)))?;
            times.push((name, u64::try_from(snapshot.time.as_millisecond()).ok()));
        }
        let all: BTreeSet<_> = times.iter().map(|(name, _)| *name).collect();
        let is_new =
            |name: &BlobName| record.snapshot.as_deref().is_some_and(|id| name.to_string().starts_with(id));
        // In the order of time, since neighbours share their data.
        let suspects: Vec<_> = times.iter().map(|(name, _)| *name).filter(|name| !is_new(name)).collect();
        let broken = self.restic.broken_snapshots(&repository, &all, &suspects).await?;
        if !broken.is_empty() {
            let blobs: Vec<_> = broken.iter().map(|name| (BlobKind::Snapshots, *name)).collect();
            self.delete_all(&blobs, record, now).await?;
            record.tidied = UNFINISHED;
        }
        Ok(times.into_iter().filter(|(name, _)| broken.contains(name)).map(|(_, time)| time).collect())
    }

    async fn delete_all(
        &self,
        blobs: &[(BlobKind, BlobName)],
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        if blobs.is_empty() {
            return Ok(());
        }
        let listing = self.unlocked_listing().await?;
        let announced = self.delete_first_part(&listing, blobs, false, record, now).await?;
        if announced.waiting.is_empty() { Ok(()) } else { Err(JobError::DeletionsWait(self.vault.clone())) }
    }
}
