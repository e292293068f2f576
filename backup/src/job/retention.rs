//! Chooses the snapshots that have expired, and has them deleted.

use super::tidying::{days, far_ahead_ms, is_unfinished};
use super::{JobError, VaultJob, complete_record};
use crate::restic::{IgnoredSnapshots, ResticError, RetentionPolicy, Snapshot, kept_snapshots};
use crate::vault::{BlobName, Head, VaultClient};
use jiff::Timestamp;
use std::collections::BTreeSet;
use thermidor_model::backup::BackupRecord;
use thermidor_model::kept_backups::Cutoff;
use thermidor_model::name::UnixMs;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;

impl VaultJob<'_> {
    /// Deletes old snapshots. restic computes the blobs that they free, a head without these is signed, and a signed
    /// list announces them to the vault, which deletes them after the agreed time. If another snapshot was made
    /// meanwhile nothing is announced, and the next run does it.
    pub async fn delete_old_snapshots(
        &self,
        keep: &RetentionPolicy,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let mut record = previous.clone();
        let result = self.delete_expired(keep, &mut record, &now).await.map(drop);
        complete_record(record, previous, self.explain(result).await, now())
    }

    /// Returns whether anything was announced for deletion.
    pub(super) async fn delete_expired(
        &self,
        keep: &RetentionPolicy,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<bool, JobError> {
        let repository = self.repository(None)?;
        let folder = self.folder()?;

        if self.is_append_only().await? {
            record.tidied = Some(now());
            return Ok(false);
        }
        if is_unfinished(record) && !self.accepts_deletions().await? {
            // Otherwise the warning about the clocks would stay after they were set.
            record.clock_ahead_ms = None;
            return Ok(false);
        }

        let now_ms = now();
        let at = i64::try_from(now_ms).ok().and_then(|now_ms| Timestamp::from_millisecond(now_ms).ok());
        let at = at.ok_or_else(|| ResticError::Unreadable("the clock".into()))?;
        let mut client = self.vault_client().await?;
        let head = self.last_head(&mut client, &folder, record).await?;

        // A doubtful clock must not delete anything, nor stop the backups.
        let Some(vault_time) = self.vault_clock(now_ms).await else {
            tracing::warn!(subject = %self.subject, vault = %self.vault, "old snapshots stay: the vault does not tell its time");
            return Ok(false);
        };
        record.clock_ahead_ms = far_ahead_ms(vault_time, now_ms);
        if let Some(warning) = record.clock_problem(&self.vault) {
            tracing::warn!(subject = %self.subject, "{warning}");
            return Ok(false);
        }

        let ignored = match &head {
            Some(head) => self.snapshots_to_ignore(head, vault_time, keep, record, now_ms).await?,
            None => IgnoredSnapshots::default(),
        };
        let expired = || self.restic.expired_snapshots(&repository, keep, at, &ignored);
        let mut to_delete = match self.unlocking(&repository, expired).await {
            Err(e @ ResticError::Future(_)) => {
                tracing::warn!(subject = %self.subject, vault = %self.vault, "{e}");
                return Ok(false);
            }
            to_delete => to_delete?,
        };

        if !to_delete.is_empty() && (!keep.kept.is_empty() || keep.all_before_generation.is_some()) {
            let all = self.restic.snapshots(&repository).await?;
            spare_kept(&mut to_delete, &all, &keep.kept, head.as_ref());
            if let Some(generation) = keep.all_before_generation {
                let earlier = all.iter().filter(|snapshot| !snapshot.is_of_generation(generation));
                for name in earlier.filter_map(|snapshot| BlobName::parse(snapshot.id.as_str())) {
                    to_delete.remove(&name);
                }
            }
        }

        if to_delete.is_empty() && !is_unfinished(record) {
            record.tidied = Some(now());
            return Ok(false);
        }
        match self.prune(&to_delete, record, now).await {
            // A later run will delete them.
            Err(e @ (JobError::InUse | JobError::DeletionsWait(_))) => {
                tracing::info!(subject = %self.subject, vault = %self.vault, "old snapshots stay: {e}");
                Ok(false)
            }
            pruned => pruned,
        }
    }

    /// Returns the snapshots that are kept for a cutoff, the newest first.
    pub async fn kept_before(
        &self,
        cutoff: Cutoff,
        record: &BackupRecord,
    ) -> Result<Vec<Snapshot>, JobError> {
        let head =
            self.last_head(&mut self.vault_client().await?, &self.folder()?, &mut record.clone()).await?;
        let all = self.restic.snapshots(&self.repository(None)?).await?;
        let kept = kept_snapshots(&all, &[cutoff], |snapshot| is_complete(snapshot, head.as_ref()));
        Ok(kept.into_iter().cloned().collect())
    }

    /// Returns the vault's time. A place has no clock of its own: see [`RetentionPolicy::pause_max_ms`].
    async fn vault_clock(&self, now: UnixMs) -> Option<UnixMs> {
        if self.is_place {
            Some(now)
        } else {
            VaultClient::clock_at(self.address, &self.home, &self.vault).await
        }
    }

    /// Returns the vault's time, if it confirms this radiator's. By a clock that is ahead, every backup looks old.
    pub(super) async fn confirm_clock(&self, now: UnixMs) -> Result<UnixMs, JobError> {
        let vault_time = self.vault_clock(now).await;
        let vault_time = vault_time.filter(|vault_time| vault_time.abs_diff(now) <= CLOCKS_APART_MAX_MS);
        vault_time.ok_or_else(|| JobError::ClockUnconfirmed(self.vault.clone()))
    }

    /// Returns the snapshots that must not decide which others are deleted.
    ///
    /// An incomplete snapshot must not replace a complete one. It is kept for the days of which everything is kept, and
    /// then deleted if a complete one followed.
    ///
    /// A snapshot with a time in the future was made while a clock was ahead. It is kept as long as daily ones, counted
    /// from its arrival in the vault. Once its time has come, it still must not pass for newer than the last snapshot.
    async fn snapshots_to_ignore(
        &self,
        signed: &Head,
        vault_time: UnixMs,
        keep: &RetentionPolicy,
        record: &BackupRecord,
        now: UnixMs,
    ) -> Result<IgnoredSnapshots, JobError> {
        let mut ignored = IgnoredSnapshots::default();
        let mut misdated = BTreeSet::new();
        let all = self.restic.snapshots(&self.repository(None)?).await?;
        let is_last = |id: &str| record.snapshot.as_deref().is_some_and(|last| id.starts_with(last));
        let Some(last) = all.iter().find(|snapshot| is_last(snapshot.id.as_str())) else {
            return Ok(ignored);
        };

        for snapshot in all.iter().filter(|snapshot| snapshot.id != last.id) {
            let Some(name) = BlobName::parse(snapshot.id.as_str()) else { continue };
            if snapshot.is_ahead(now) {
                ignored.keep.insert(name);
            } else if !signed.snapshots().contains(&name) {
                let made = u64::try_from(snapshot.time.as_millisecond()).unwrap_or_default();
                let is_over = snapshot.time < last.time && now.saturating_sub(made) >= days(keep.all_days);
                let set = if is_over { &mut ignored.delete } else { &mut ignored.keep };
                set.insert(name);
            } else if snapshot.time > last.time {
                misdated.insert(name);
            }
        }

        if !ignored.keep.is_empty() {
            let before = vault_time.saturating_sub(days(keep.daily_days)) / 1000;
            let old = self.vault_client().await?.snapshots_as_of(&self.folder()?, before).await?;
            ignored.delete.extend(ignored.keep.intersection(&old));
            ignored.keep.retain(|name| !old.contains(name));
        }

        // Misdated snapshots never expire by their arrival, since it may be the last snapshot whose time is wrong.
        ignored.keep.extend(misdated);
        Ok(ignored)
    }
}

/// Takes the snapshots that are kept for these cutoffs out of `to_delete`.
pub(super) fn spare_kept(
    to_delete: &mut BTreeSet<BlobName>,
    all: &[Snapshot],
    kept: &[Cutoff],
    head: Option<&Head>,
) {
    let kept = kept_snapshots(all, kept, |snapshot| is_complete(snapshot, head));
    to_delete.retain(|name| kept.iter().all(|snapshot| snapshot.id.as_str() != name.to_string()));
}

fn is_complete(snapshot: &Snapshot, signed: Option<&Head>) -> bool {
    let name = BlobName::parse(snapshot.id.as_str());
    signed.is_none_or(|head| name.is_some_and(|name| head.snapshots().contains(&name)))
}
