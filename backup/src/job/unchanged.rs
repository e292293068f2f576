//! Skips a backup of files that have not changed, and confirms the last one instead.
//!
//! The first backup of a day is never skipped, nor the one after a prune. So the deeper proofs, the deletion of old
//! backups and everything that counts days need not know about skipping.

use super::{DAY_MS, JobError, VaultJob, complete_record, proof, tidying};
use crate::vault::BlobKind;
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;

impl VaultJob<'_> {
    /// Takes the place of a scheduled backup of files that were frozen at `taken`, if the last one has the same
    /// [`content`](BackupRecord::content). Does not start restic. Returns `None` if a backup has to be made.
    pub async fn confirm_unchanged(
        &self,
        content: &str,
        taken: UnixMs,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> Option<BackupRecord> {
        if !may_skip(previous, content, taken) {
            return None;
        }

        let mut record = previous.clone();
        let result = match self.has_last_backup(&mut record, now()).await {
            Ok(true) => {
                record.proven = Some(taken);
                Ok(())
            }
            Ok(false) => return None,
            Err(error) => Err(error),
        };
        Some(complete_record(record, previous, result, now()))
    }

    /// Whether the vault has all that it was given, can be opened, and has the recorded backup as its last one. That
    /// is judged by the repository's head, the signed list of its files.
    async fn has_last_backup(&self, record: &mut BackupRecord, now: UnixMs) -> Result<bool, JobError> {
        let folder = self.folder()?;
        let noted = record.head.clone();
        let mut client = self.vault_client().await?;
        let Some((head, listing)) = self.compare_with_listing(&mut client, &folder, record, now).await?
        else {
            return Ok(false);
        };

        // A later head has a backup that was never recorded, and that a restore would take.
        if record.head != noted {
            return Ok(false);
        }

        let Some(id) = &record.snapshot else { return Ok(false) };
        let Some(snapshot) = head.snapshots().iter().find(|name| name.to_string().starts_with(id)) else {
            return Ok(false);
        };

        // A head has only names, and a power cut at the place may have left a file too short.
        if Some(listing.stored_bytes()) != record.stored_bytes {
            return Ok(false);
        }

        let keys = head.names(BlobKind::Keys).iter().map(|key| (BlobKind::Keys, *key));
        for (kind, name) in keys.chain([(BlobKind::Snapshots, *snapshot)]).collect::<Vec<_>>() {
            if !client.is_blob_intact(&folder, kind, name).await? {
                return Ok(false);
            }
        }
        Ok(client.has_config(&folder).await?)
    }
}

fn may_skip(previous: &BackupRecord, content: &str, taken: UnixMs) -> bool {
    let is_same = previous.content.as_deref() == Some(content);
    let is_made_today = previous.made.is_some_and(|made| made / DAY_MS == taken / DAY_MS);
    let is_later = previous.proven < Some(taken);
    let has_deletions_due = tidying::is_untidy(previous, taken) || !previous.old_keys.is_empty();
    // A prune rewrites files, and only the proof of a real backup reads those.
    let is_proved = proof::is_sound(previous) && !proof::is_pruned_since(previous);
    is_same && is_proved && is_made_today && is_later && !has_deletions_due
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::FailureEnds;

    #[test]
    fn only_a_backup_of_the_same_content_after_a_sound_one_of_the_same_day_is_skipped() {
        let at = |hour: u64| Some(100 * DAY_MS + hour * DAY_MS / 24);
        let content = Some("same".to_owned());
        let sound = BackupRecord { made: at(2), proven: at(5), tidied: at(1), content, ..Default::default() };
        let skips = |previous: &BackupRecord, hour| may_skip(previous, "same", at(hour).unwrap());
        assert!(skips(&sound, 6) && skips(&sound, 23));

        for (case, previous, hour) in [
            ("the next day", sound.clone(), 24),
            ("the clock went back", sound.clone(), 4),
            ("other content", BackupRecord { content: Some("other".into()), ..sound.clone() }, 6),
            ("unknown content", BackupRecord { content: None, ..sound.clone() }, 6),
            ("not proved", BackupRecord { proven: at(1), ..sound.clone() }, 6),
            ("failed", sound.after_failure(0, FailureEnds::ByItself, "away".into()), 6),
            ("pruned since", BackupRecord { tidied: at(3), ..sound.clone() }, 6),
            ("untidy", BackupRecord { tidied: None, ..sound.clone() }, 6),
            ("old keys", BackupRecord { old_keys: ["key".into()].into(), ..sound.clone() }, 6),
        ] {
            assert!(!skips(&previous, hour), "{case}");
        }
    }
}
