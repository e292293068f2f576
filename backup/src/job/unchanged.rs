//! The proof of a backup in which no file has new content. It reads back the little that the backup has added, and leaves
//! the random packs to the first backup of each day.

use super::{DAY_MS, FrozenFiles, JobError, VaultJob};
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName, Head};
use thermidor_model::backup::BackupRecord;

/// A backup that has added more bytes than this is proved like any other.
const ADDED_MAX: u64 = 512 << 10;
/// So is one after a longer pause: two daily backups can fall on the same day.
const PAUSE_MAX_MS: u64 = DAY_MS / 4;

/// Whether a backup needs no random packs if its files turn out to be unchanged.
pub(super) fn may_skip_sample(was: &BackupRecord, files: &FrozenFiles<'_>) -> bool {
    let Some(proven) = was.proven else { return false };
    let is_recent = proven / DAY_MS == files.taken / DAY_MS
        && (1..=PAUSE_MAX_MS).contains(&files.taken.saturating_sub(proven));
    let is_sound = was.made == was.proven && was.failure.is_none();
    let is_pruned_since = was.tidied.is_some_and(|tidied| tidied >= proven);
    files.is_scheduled && was.by == Some(files.by) && is_recent && is_sound && !is_pruned_since
}

impl VaultJob<'_> {
    /// The files that the repository has gained since that head, unless they are too large or lack the new snapshot.
    pub(super) async fn few_additions(
        &self,
        before: &Head,
        record: &BackupRecord,
    ) -> Result<Option<Vec<(BlobKind, BlobName)>>, JobError> {
        let mut added = self.vault_client().await?.listing(&self.folder()?).await?.sizes;
        added.retain(|(kind, name), _| *kind != BlobKind::Locks && !before.names(*kind).contains(name));
        let bytes = added.values().copied().fold(0, u64::saturating_add);
        let has_snapshot = record.snapshot.as_deref().is_some_and(|id| {
            added.keys().any(|(kind, name)| *kind == BlobKind::Snapshots && name.to_string().starts_with(id))
        });
        Ok((has_snapshot && bytes <= ADDED_MAX).then(|| added.into_keys().collect()))
    }

    /// Reads these files completely, and checks that the repository lacks nothing that a snapshot needs.
    pub(super) async fn read_additions(
        &self,
        added: &[(BlobKind, BlobName)],
        record: &mut BackupRecord,
    ) -> Result<(), JobError> {
        let (mut client, folder) = (self.vault_client().await?, self.folder()?);
        for &(kind, name) in added {
            if !client.is_blob_intact(&folder, kind, name).await? {
                let why = format!("{}/{name} is not what was sent", kind.as_str());
                return self.record_proof(record, Err(ResticError::Damaged(why))).await;
            }
        }
        // Challenges about these tiny packs would crowd out those about the files' data.
        self.update_challenge_store(|store| store.forget(added));
        let repository = self.repository(None)?;
        let checked = self.unlocking(&repository, || self.restic.check_with_cache(&repository, 0)).await;
        self.record_proof(record, checked).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use thermidor_model::backup::FailureEnds;
    use tokio::sync::watch;

    #[test]
    fn only_a_scheduled_backup_soon_after_a_proof_of_the_same_day_skips_the_sample() {
        let at = |hour: u64| hour * DAY_MS / 24;
        let proved = |hour| {
            let made = Some(at(hour));
            BackupRecord { made, proven: made, by: Some(1), ..BackupRecord::default() }
        };
        let (dir, progress) = (Path::new(""), &watch::Sender::default());
        let files = |hour| FrozenFiles {
            dir,
            taken: at(hour),
            order: None,
            by: 1,
            is_scheduled: true,
            progress,
            positions: &[],
            images: &[],
            exclude: &[],
        };
        let sampled: Vec<u64> =
            (1..=72).filter(|&hour| !may_skip_sample(&proved(hour - 1), &files(hour))).collect();
        assert_eq!(sampled, [24, 48, 72]);
        for (case, was, files) in [
            ("the first", BackupRecord::default(), files(2)),
            ("daily", proved(0), files(23)),
            ("the clock went back", proved(3), files(2)),
            ("by hand", proved(1), FrozenFiles { is_scheduled: false, ..files(2) }),
            ("moved", proved(1), FrozenFiles { by: 2, ..files(2) }),
            ("not proved", BackupRecord { made: Some(at(2)), ..proved(1) }, files(3)),
            ("pruned", BackupRecord { tidied: Some(at(2)), ..proved(1) }, files(3)),
            ("failed", proved(1).after_failure(at(2), FailureEnds::ByItself, "away".into()), files(3)),
        ] {
            assert!(!may_skip_sample(&was, &files), "{case}");
        }
    }
}
