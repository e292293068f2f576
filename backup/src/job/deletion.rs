//! Deletes blobs at a vault: signs the head without them, and sends a signed list. The list is bound to the content
//! that it was computed from, and cut to what the vault accepts now. The rest is computed again later.

use super::tidying::UNFINISHED;
use super::{JobError, VaultJob};
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName, DeletionScope, Listing, VaultClient};
use std::collections::BTreeSet;
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;

/// An unfinished deletion goes on only when the vault accepts the home's used bytes divided by this number, since each
/// attempt rewrites the index.
const WORTHWHILE_DIVISOR: u64 = 10;

/// What was announced for deletion, and what has to wait.
pub(super) struct Announced {
    pub count: usize,
    pub waiting: Vec<(BlobKind, BlobName)>,
}

impl Announced {
    pub fn lacks_a_snapshot(&self) -> bool {
        self.waiting.iter().any(|(kind, _)| *kind == BlobKind::Snapshots)
    }
}

impl VaultJob<'_> {
    /// Whether the vault accepts enough deletions to go on with an unfinished one.
    pub(super) async fn accepts_deletions(&self) -> Result<bool, JobError> {
        let capacity = self.vault_client().await?.capacity().await?;
        Ok(capacity.deletable >= capacity.used / WORTHWHILE_DIVISOR)
    }

    pub(super) async fn is_append_only(&self) -> Result<bool, JobError> {
        Ok(self.is_place && self.vault_client().await?.capacity().await?.deletable == 0)
    }

    pub(super) async fn ensure_deletable(&self) -> Result<(), JobError> {
        if self.is_append_only().await? { Err(JobError::AppendOnly(self.vault.clone())) } else { Ok(()) }
    }

    /// Deletes these snapshots, and all data that no other one needs. Returns whether anything was announced.
    pub(super) async fn prune(
        &self,
        snapshots: &BTreeSet<BlobName>,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<bool, JobError> {
        self.ensure_deletable().await?;
        let repository = self.repository(None)?;
        let capacity = self.vault_client().await?.capacity().await?;

        // Repacking needs room, and frees some only once the old packs are on a deletion list.
        let repack_max = (capacity.room() / 2).min(capacity.deletable);
        let repack_max = repack_max.min(self.metered_repack_max().await?.unwrap_or(u64::MAX));
        let plan = match self
            .unlocking(&repository, || self.restic.plan_prune(&repository, snapshots, Some(repack_max)))
            .await
        {
            Err(ResticError::NoRoom) if repack_max != 0 => {
                self.unlocking(&repository, || self.restic.plan_prune(&repository, snapshots, Some(0)))
                    .await?
            }
            plan => plan?,
        };

        let listing = self.unlocked_listing().await?;
        if !plan.is_valid_for(&listing.head(now())) {
            return Err(JobError::InUse);
        }

        let announced = self.delete_first_part(&listing, &plan.blobs, false, record, now).await?;
        record.tidied = if announced.waiting.is_empty() { Some(now()) } else { UNFINISHED };
        if announced.lacks_a_snapshot() {
            return Err(JobError::DeletionsWait(self.vault.clone()));
        }
        Ok(announced.count > 0)
    }

    /// Returns the repository's content, unless restic uses it: a backup that has read the index may rely on any pack.
    pub(super) async fn unlocked_listing(&self) -> Result<Listing, JobError> {
        let listing = self.vault_client().await?.listing(&self.folder()?).await?;
        if listing.is_locked() { Err(JobError::InUse) } else { Ok(listing) }
    }

    /// Like [`Self::unlocked_listing`], but removes stale locks if the repository is in use.
    pub(super) async fn listing_after_unlock(&self) -> Result<Listing, JobError> {
        match self.unlocked_listing().await {
            Err(JobError::InUse) => {
                self.restic.unlock(&self.repository(None)?).await?;
                self.unlocked_listing().await
            }
            listing => listing,
        }
    }

    /// Announces as many of the blobs as the vault accepts, provided that the repository still has that listing. With
    /// `abandons`, the last snapshot may be among them.
    pub(super) async fn delete_first_part(
        &self,
        listing: &Listing,
        blobs: &[(BlobKind, BlobName)],
        abandons: bool,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<Announced, JobError> {
        self.ensure_deletable().await?;
        let mut client = self.vault_client().await?;
        let part = listing.first_part(blobs, client.capacity().await?.deletable);

        let named: BTreeSet<_> = part.iter().collect();
        let has_to_wait =
            |blob: &(BlobKind, BlobName)| listing.sizes.contains_key(blob) && !named.contains(blob);
        let announced =
            Announced { count: part.len(), waiting: blobs.iter().copied().filter(has_to_wait).collect() };

        if !part.is_empty() {
            let scope = DeletionScope { listing: listing.fingerprint(), abandons };
            self.delete_blobs(&mut client, part, Some(scope), record, now).await?;
        }
        Ok(announced)
    }

    /// Signs the head without these blobs, then announces their deletion. In this order a power loss in between leaves
    /// a vault that shows more than expected, not less.
    pub(super) async fn delete_blobs(
        &self,
        client: &mut VaultClient,
        blobs: Vec<(BlobKind, BlobName)>,
        scope: Option<DeletionScope>,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let folder = self.folder()?;
        let known = self.last_head(client, &folder, record).await?.unwrap_or_default();
        let mark = self.sign_head(&folder, record, &known.without(&blobs), &blobs, None, now).await?;

        self.update_challenge_store(|store| {
            store.forget(&blobs);
            store.set_head_number(mark.number);
        });

        let number = mark.number;
        record.head = Some(mark);
        self.announce(&folder, number, blobs, scope, now).await
    }
}
