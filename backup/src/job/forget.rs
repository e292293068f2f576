//! Deletes backups because a person has asked for it: the older ones of a subject, or all of them.

use super::retention::spare_kept;
use super::tidying::{Forget, UNFINISHED, is_unfinished};
use super::{JobError, VaultJob, complete_record};
use crate::restic::Snapshot;
use crate::vault::{BlobKind, BlobName, Listing};
use std::collections::BTreeSet;
use thermidor_model::backup::BackupRecord;
use thermidor_model::kept_backups::Cutoff;
use thermidor_model::name::UnixMs;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;

impl VaultJob<'_> {
    /// Deletes backups. The last snapshot before each cutoff in `kept` outlasts [`Forget::Before`].
    pub async fn forget(
        &self,
        what: Forget,
        kept: &[Cutoff],
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let mut record = previous.clone();
        let result = match what {
            Forget::Everything => self.forget_everything(&mut record, &now).await,
            Forget::Before(time) => match self.confirm_clock(now()).await {
                // The time was computed on the machine where the command was typed.
                Ok(vault_time) if time > vault_time + CLOCKS_APART_MAX_MS => {
                    Err(JobError::ClockUnconfirmed(self.vault.clone()))
                }
                Ok(_) => self.forget_before(time, kept, &mut record, &now).await,
                Err(e) => Err(e),
            },
            Forget::Rest => self.forget_rest(&mut record, &now).await,
        };
        complete_record(record, previous, self.explain(result).await, now())
    }

    async fn forget_before(
        &self,
        time: UnixMs,
        kept: &[Cutoff],
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let head = self.last_head(&mut self.vault_client().await?, &self.folder()?, record).await?;
        let all = self.restic.snapshots(&self.repository(None)?).await?;

        let name_and_time = |snapshot: &Snapshot| {
            let made = u64::try_from(snapshot.time.as_millisecond()).unwrap_or_default();
            Some((BlobName::parse(snapshot.id.as_str())?, made))
        };
        let is_complete = |name: &BlobName| head.as_ref().is_none_or(|head| head.snapshots().contains(name));
        let dated: Vec<_> = all.iter().filter_map(name_and_time).collect();
        let mut to_delete = older_snapshots(&dated, is_complete, record.snapshot.as_deref(), time);
        spare_kept(&mut to_delete, &all, kept, head.as_ref());

        if !to_delete.is_empty() && self.prune(&to_delete, record, now).await? {
            self.repack_with_new_room(record, now).await?;
        }
        Ok(())
    }

    /// Prunes once more: in a full quota there was no room to pack partly used packs again, and now there may be.
    pub(super) async fn repack_with_new_room(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        if !is_unfinished(record) && self.accepts_deletions().await? {
            self.prune(&BTreeSet::new(), record, now).await?;
        } else {
            record.tidied = UNFINISHED;
        }
        Ok(())
    }

    /// Deletes the whole repository. This needs neither room nor a repository that restic can read.
    async fn forget_everything(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let Some(listing) = self.listing_if_exists().await? else {
            *record = BackupRecord::default();
            return Ok(());
        };
        self.abandon(&listing, record, now).await
    }

    /// Goes on with an unfinished deletion, if the vault accepts enough of it now.
    async fn forget_rest(
        &self,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        if !is_unfinished(record) || !self.accepts_deletions().await? {
            return Ok(());
        }

        match self.listing_if_exists().await? {
            None => record.tidied = None,
            Some(listing) if listing.names(BlobKind::Snapshots).next().is_none() => {
                self.abandon(&listing, record, now).await?;
            }
            Some(_) => {
                self.prune(&BTreeSet::new(), record, now).await?;
            }
        }
        Ok(())
    }

    /// Returns the repository's content, or `None` if the vault has no such repository.
    pub(super) async fn listing_if_exists(&self) -> Result<Option<Listing>, JobError> {
        match self.listing_after_unlock().await {
            Err(JobError::VaultRequest(e)) if e.is_not_found() => Ok(None),
            listing => listing.map(Some),
        }
    }

    /// Announces everything but the keys, which the vault removes with the empty repository.
    async fn abandon(
        &self,
        listing: &Listing,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let blobs: Vec<_> =
            listing.sizes.keys().copied().filter(|(kind, _)| *kind != BlobKind::Keys).collect();

        // A blank record has no head to compare with: what the vault has lost does not matter any more.
        let mut blank = BackupRecord::default();
        let announced = self.delete_first_part(listing, &blobs, true, &mut blank, now).await;
        record.head = blank.head.or(record.head.take());

        let announced = announced?;
        if announced.lacks_a_snapshot() {
            return Err(JobError::DeletionsWait(self.vault.clone()));
        }

        let tidied = if announced.waiting.is_empty() { None } else { UNFINISHED };
        *record = BackupRecord { tidied, ..BackupRecord::default() };
        Ok(())
    }
}

/// Returns the snapshots from before `time` that may be deleted. `all` has the snapshots with their times, the oldest
/// first. The recorded snapshot stays, and so does the newest complete one.
fn older_snapshots(
    all: &[(BlobName, UnixMs)],
    is_complete: impl Fn(&BlobName) -> bool,
    recorded: Option<&str>,
    time: UnixMs,
) -> BTreeSet<BlobName> {
    let newest = all.iter().rfind(|(name, _)| is_complete(name)).or(all.last());
    let is_recorded = |name: &BlobName| recorded.is_some_and(|id| name.to_string().starts_with(id));
    let may_delete = |entry: &&(BlobName, UnixMs)| {
        let (name, made) = entry;
        *made < time && newest != Some(*entry) && !is_recorded(name)
    };
    all.iter().filter(may_delete).map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_complete_snapshot_and_the_recorded_one_stay() {
        let all: Vec<_> = (1..=5).map(|day: u64| (BlobName::of(&day.to_le_bytes()), day)).collect();
        let to_delete = |time, recorded: Option<&str>| {
            let to_delete = older_snapshots(&all, |name| *name != all[4].0, recorded, time);
            all.iter().filter(|(name, _)| to_delete.contains(name)).map(|(_, day)| *day).collect::<Vec<_>>()
        };
        assert_eq!(to_delete(3, None), [1, 2]);
        assert_eq!(to_delete(9, None), [1, 2, 3, 5], "the last one is incomplete");
        assert_eq!(to_delete(9, Some(&all[0].0.short())), [2, 3, 5]);
    }
}
