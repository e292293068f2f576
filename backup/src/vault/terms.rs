//! What was agreed with a friend: its key, how much it may keep here, how fast and when it may send.

use super::blob::BlobKind;
use super::rate_limits::TransferLimits;
use super::signed_statement::HomeKey;
use std::time::Duration;
use thermidor_model::mail::holding::HoldOffer;
use thermidor_model::name::HomeName;

/// A friend may keep one file per this many bytes of its quota: the oldest volumes have no more inodes than that.
const BYTES_PER_FILE: u64 = 64 << 10;
/// How many files even the smallest quota allows.
const FILE_QUOTA_MIN: u64 = 1024;
/// Indexes may exceed the quota by a 32nd of it: restic has to write new ones before anything can be deleted.
const INDEX_MARGIN_DIVISOR: u64 = 32;

/// What a friend may keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowance {
    pub bytes: u64,
    pub files: u64,
}

#[derive(Debug, Clone)]
pub struct Terms {
    /// The key that verifies the deletion lists and heads of the friend's home. Without it the home can send neither.
    pub key: Option<HomeKey>,
    /// The name that the friend has for this vault and gives in its statements, or `None` if it uses the vault's own.
    pub vault_name: Option<HomeName>,
    /// The confirmed generation of the friend's home; statements of any other are refused.
    pub generation: u64,
    /// Bytes that may be kept, without those that wait for deletion.
    pub quota: u64,
    /// Bytes that may wait for deletion, beside the quota.
    pub reserve: u64,
    /// How long a blob stays after its deletion was announced.
    pub keep: Duration,
    /// The share of all kept bytes that may wait for deletion at once, in percent.
    pub share_percent: u8,
    pub hours: TransferLimits,
    /// The response to the friend's request to hold its mail. With `None`, the request is refused.
    pub hold_offer: Option<HoldOffer>,
}

impl Terms {
    /// Returns terms that delete after two weeks and at most half at once, and accept uploads at any hour and speed.
    pub fn new(quota: u64) -> Self {
        Self {
            key: None,
            vault_name: None,
            generation: 0,
            quota,
            reserve: quota,
            keep: Duration::from_secs(14 * 24 * 3600),
            share_percent: 50,
            hours: TransferLimits::default(),
            hold_offer: None,
        }
    }

    /// Files that may be kept, without those that wait for deletion.
    pub fn files_max(&self) -> u64 {
        (self.quota / BYTES_PER_FILE).max(FILE_QUOTA_MIN)
    }

    /// The limits for an upload of a kind, where `None` stands for a config.
    pub(super) fn allowance(&self, kind: Option<BlobKind>) -> Allowance {
        let with_margin = |limit: u64| match kind {
            Some(BlobKind::Index) => limit.saturating_add(limit / INDEX_MARGIN_DIVISOR),
            _ => limit,
        };
        Allowance { bytes: with_margin(self.quota), files: with_margin(self.files_max()) }
    }

    /// How many more bytes may be announced for deletion, while `used` are kept and `waiting` wait already.
    pub fn deletable(&self, used: u64, waiting: u64) -> u64 {
        let share = u128::from(used.saturating_add(waiting)) * u128::from(self.share_percent) / 100;
        u64::try_from(share).unwrap_or(u64::MAX).min(self.reserve).saturating_sub(waiting)
    }
}
