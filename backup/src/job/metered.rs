//! The proof of a backup at a bucket, whose provider counts reads and downloaded bytes. Backblaze gives 2,500 reads and
//! 1 GB a day for free, which have to last for five services with hourly backups.
//!
//! The bucket has compared each upload with its hash. So a backup reads back only a few of its new files, and the first of
//! each day some older ones too.

use super::{DAY_MS, JobError, VaultJob};
use crate::restic::ResticError;
use crate::vault::{BlobKind, BlobName, Head, Listing};
use rand::seq::SliceRandom;
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;

/// The most that a sample reads.
#[derive(Clone, Copy)]
struct SampleLimit {
    files: usize,
    bytes: u64,
}

/// A small backup adds a snapshot, an index, a pack of folders and a pack of content.
const OF_NEW_FILES: SampleLimit = SampleLimit { files: 4, bytes: 1 << 20 };
/// A full pack has a little more than 16 MiB.
const OF_PACKS_DAILY: SampleLimit = SampleLimit { files: 10, bytes: 22 << 20 };
const OF_OTHERS_DAILY: SampleLimit = SampleLimit { files: 10, bytes: 2 << 20 };
/// Deleting old backups downloads what it packs again: this many bytes, or a hundredth of a large repository.
const REPACKED_MAX: u64 = 32 << 20;

impl VaultJob<'_> {
    pub(super) async fn is_metered(&self) -> Result<bool, JobError> {
        Ok(self.is_place && self.vault_client().await?.capacity().await?.is_metered)
    }

    /// Proves the backup that was `taken` after the head `before`.
    pub(super) async fn prove_sparingly(
        &self,
        before: &Head,
        taken: UnixMs,
        record: &mut BackupRecord,
    ) -> Result<(), JobError> {
        let stored = self.stored_files().await?;
        let is_first_today = record.proven.is_none_or(|proven| proven / DAY_MS != taken / DAY_MS);

        let mut sample = draw(&stored, OF_NEW_FILES, |(kind, name)| !before.names(*kind).contains(name));
        if is_first_today {
            sample.extend(draw(&stored, OF_PACKS_DAILY, |(kind, _)| *kind == BlobKind::Data));
            sample.extend(draw(&stored, OF_OTHERS_DAILY, |(kind, _)| *kind != BlobKind::Data));
        }
        sample.sort();
        sample.dedup();

        // Looking for further damage would download everything, so that is left to a repair.
        let (mut client, folder) = (self.vault_client().await?, self.folder()?);
        for (kind, name) in sample {
            if !client.is_blob_intact(&folder, kind, name).await? {
                if kind == BlobKind::Data {
                    record.asked.get_or_insert_default().doubtful.insert(name.to_string());
                }
                return Err(
                    ResticError::Damaged(format!("{}/{name} is not what was sent", kind.as_str())).into()
                );
            }
        }

        self.restic.check_structure(&self.repository(None)?).await?;
        record.proven = record.made;
        Ok(())
    }

    /// How many bytes a deletion may pack again, if that is limited.
    pub(super) async fn metered_repack_max(&self) -> Result<Option<u64>, JobError> {
        if !self.is_metered().await? {
            return Ok(None);
        }
        let stored: u64 = self.stored_files().await?.sizes.values().sum();
        Ok(Some(REPACKED_MAX.max(stored / 100)))
    }

    /// Without the locks, which a bucket would have to be asked for again.
    async fn stored_files(&self) -> Result<Listing, JobError> {
        let kinds = [BlobKind::Snapshots, BlobKind::Index, BlobKind::Data];
        Ok(self.vault_client().await?.listing_of(&self.folder()?, &kinds).await?)
    }
}

/// Draws random files among the wanted ones, as many as the limit allows.
fn draw(
    stored: &Listing,
    mut left: SampleLimit,
    is_wanted: impl Fn(&(BlobKind, BlobName)) -> bool,
) -> Vec<(BlobKind, BlobName)> {
    let mut candidates = Vec::from_iter(stored.sizes.iter().filter(|(file, _)| is_wanted(file)));
    candidates.shuffle(&mut rand::rng());

    let mut drawn = Vec::new();
    for (file, size) in candidates {
        if drawn.len() < left.files && *size <= left.bytes {
            left.bytes -= size;
            drawn.push(*file);
        }
    }
    drawn
}
