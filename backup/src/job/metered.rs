//! The limits at a bucket, whose provider counts reads and downloaded bytes. Backblaze gives 2,500 reads and
//! 1 GB a day for free, which have to last for five services with hourly backups.
//!
//! The bucket has compared each upload with its hash. So a backup reads back only a few of its new files, and the first
//! backup of each day some older ones too.

use super::proof::{SampleLimit, SampleLimits};
use super::{JobError, VaultJob};
use crate::vault::BlobKind;

pub(super) const METERED_SAMPLE: SampleLimits = SampleLimits {
    // A small backup adds a pack of folders, a pack of content, a snapshot and an index file.
    new_packs: SampleLimit { files: 2, bytes: 896 << 10 },
    new_others: SampleLimit { files: 2, bytes: 128 << 10 },
    // A full pack has a little more than 16 MiB.
    any_packs: SampleLimit { files: 10, bytes: 22 << 20 },
    any_others: SampleLimit { files: 10, bytes: 2 << 20 },
};

/// The most bytes that a deletion downloads to repack them, unless a hundredth of the repository is more.
const REPACKED_MAX: u64 = 32 << 20;

impl VaultJob<'_> {
    pub(super) async fn is_metered(&self) -> Result<bool, JobError> {
        Ok(self.is_place && self.vault_client().await?.capacity().await?.is_metered)
    }

    /// Returns how many bytes a deletion may repack, or `None` if that is not limited.
    pub(super) async fn metered_repack_max(&self) -> Result<Option<u64>, JobError> {
        if !self.is_metered().await? {
            return Ok(None);
        }

        // The locks are left out, because a bucket would have to be asked for them again.
        let kinds = [BlobKind::Snapshots, BlobKind::Index, BlobKind::Data];
        let stored = self.vault_client().await?.listing_of(&self.folder()?, &kinds).await?;
        Ok(Some(REPACKED_MAX.max(stored.sizes.values().sum::<u64>() / 100)))
    }
}
