//! Repairs a repository of which the vault has lost or damaged something. The intact blobs of damaged packs are copied,
//! a new index leaves these packs out, and a new backup sends again what the source still has, which also heals older
//! snapshots with the same data. A snapshot that still lacks something is replaced by one with the rest. Every step can
//! be repeated.

use super::tidying::UNFINISHED;
use super::{FrozenFiles, JobError, Repaired, VaultJob, complete_record};
use crate::restic::{FilesRead, Snapshot};
use crate::vault::{BlobKind, BlobName, Head, Listing};
use std::collections::BTreeSet;
use thermidor_model::backup::{BackupRecord, DOUBTFUL_PACKS_MAX};
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Repairs the repository, and makes and proves a backup.
    pub async fn repair(
        &self,
        files: &FrozenFiles<'_>,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> (BackupRecord, Repaired) {
        let mut record = previous.clone();
        let mut repaired = Repaired::default();
        let result = self.repair_steps(files, &mut record, &mut repaired, &now).await;
        (complete_record(record, previous, self.explain(result).await, now()), repaired)
    }

    async fn repair_steps(
        &self,
        files: &FrozenFiles<'_>,
        record: &mut BackupRecord,
        repaired: &mut Repaired,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let Some(listing) = self.listing_if_exists().await? else {
            *record = BackupRecord::default();
            self.make(files, FilesRead::All, record, now).await?;
            return self.check_all(record).await;
        };

        self.ensure_deletable().await?;
        let damaged = self.damaged_blobs(&listing, record).await?;
        repaired.damaged_files = damaged.len();

        // From here on the loss is accepted.
        record.head = Some(self.sign_head(&self.folder()?, record, &Head::default(), &[], None, now).await?);

        let of_kind =
            |wanted| damaged.iter().copied().filter(|(kind, _)| *kind == wanted).collect::<Vec<_>>();
        let snapshots = of_kind(BlobKind::Snapshots);
        let packs = of_kind(BlobKind::Data);

        // Copy what is intact out of the damaged packs, and write an index without them.
        let repository = self.repository(None)?;
        let (damaged_packs, intact_packs): (BTreeSet<_>, BTreeSet<_>) =
            listing.names(BlobKind::Data).partition(|name| packs.contains(&(BlobKind::Data, *name)));
        self.restic.salvage_packs(&repository, damaged_packs, intact_packs).await?;
        let replaced =
            self.unlocking(&repository, || self.restic.rebuild_index(&repository, &damaged)).await?;
        self.delete_all(&replaced, record, now).await?;

        // No index names a damaged pack any more.
        self.update_challenge_store(|store| store.forget(&damaged));
        if let Some(challenges) = &mut record.challenges {
            challenges.doubtful.clear();
        }
        self.make(files, FilesRead::All, record, now).await?;

        // Damaged files are deleted only now: a repository must keep a snapshot, and one pack may have been more than
        // the share that the vault accepts for deletion.
        self.delete_all(&snapshots, record, now).await?;
        repaired.lost_snapshots.extend(snapshots.iter().map(|_| None));
        repaired.lost_snapshots.extend(self.replace_broken_snapshots(record, now).await?);
        match self.delete_all(&packs, record, now).await {
            Err(JobError::DeletionsWait(_)) => record.tidied = UNFINISHED,
            deleted => deleted?,
        }
        self.check_all(record).await
    }

    /// Returns the damaged files. The vault reads each file itself, and doubtful packs are also downloaded.
    async fn damaged_blobs(
        &self,
        listing: &Listing,
        record: &BackupRecord,
    ) -> Result<Vec<(BlobKind, BlobName)>, JobError> {
        let mut client = self.vault_client().await?;
        let folder = self.folder()?;
        let is_doubtful = |name: BlobName| {
            record
                .challenges
                .as_ref()
                .is_some_and(|challenges| challenges.doubtful.contains(&name.to_string()))
        };

        let mut damaged = Vec::new();
        for &(kind, name) in listing.sizes.keys().filter(|(kind, _)| *kind != BlobKind::Keys) {
            let mut is_intact = client.verify_blob(&folder, kind, name).await?;
            if is_intact && is_doubtful(name) {
                is_intact = match client.is_blob_intact(&folder, kind, name).await {
                    // A pack that is withheld is as good as lost.
                    Err(e) if e.is_from_vault() => {
                        client = self.vault_client().await?;
                        false
                    }
                    is_intact => is_intact?,
                };
            }
            if !is_intact {
                damaged.push((kind, name));
            }
        }

        // A disk may have failed only for a while. What the vault calls intact by now counts once it was fetched.
        let mut lasting = Vec::new();
        for (kind, name) in damaged {
            let has_returned = client.verify_blob(&folder, kind, name).await?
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
        let mut client = self.vault_client().await?;
        let folder = self.folder()?;
        let packs: Vec<_> = client.listing(&folder).await?.names(BlobKind::Data).collect();
        for name in packs {
            if !client.verify_blob(&folder, BlobKind::Data, name).await? {
                let doubtful = &mut record.challenges.get_or_insert_default().doubtful;
                if doubtful.len() < DOUBTFUL_PACKS_MAX {
                    doubtful.insert(name.to_string());
                }
            }
        }
        Ok(())
    }

    /// Replaces the snapshots that lack data. Returns the times of those of which nothing is left, the oldest first.
    async fn replace_broken_snapshots(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<Vec<Option<UnixMs>>, JobError> {
        let broken = self.restic.salvage_snapshots(&self.repository(None)?).await?;
        if broken.is_empty() {
            return Ok(Vec::new());
        }

        // A replacement is signed if its original was. Otherwise it would be deleted as an interrupted backup.
        let folder = self.folder()?;
        let mut head =
            self.last_head(&mut self.vault_client().await?, &folder, record).await?.unwrap_or_default();
        let signed = head.blobs.entry(BlobKind::Snapshots).or_default();
        for snapshot in &broken {
            if signed.contains(&snapshot.name) {
                signed.extend(snapshot.replacement);
            }
        }
        record.head = Some(self.sign_head(&folder, record, &head, &[], None, now).await?);

        let originals = Vec::from_iter(broken.iter().map(|snapshot| (BlobKind::Snapshots, snapshot.name)));
        self.delete_all(&originals, record, now).await?;
        record.tidied = UNFINISHED;

        let lost = broken.iter().filter(|snapshot| snapshot.replacement.is_none());
        let mut times = Vec::from_iter(lost.map(|snapshot| snapshot.time.as_millisecond().try_into().ok()));
        times.sort_unstable();
        Ok(times)
    }

    /// Returns the snapshots that repairs could not heal completely, the oldest first.
    pub async fn damaged_snapshots(&self) -> Result<Vec<Snapshot>, JobError> {
        let mut all = self.restic.snapshots(&self.repository(None)?).await?;
        all.retain(Snapshot::is_damaged);
        Ok(all)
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
