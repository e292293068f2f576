//! How much space a friend has left here. A home requests this after a refusal, since restic reports no more than the
//! HTTP status.

use serde::{Deserialize, Serialize};
use thermidor_host::disk_space::FILES_MIN;

/// The largest upload of restic in bytes: a pack of the largest size that can be configured.
const PACK_MAX: u64 = 128 << 20;

/// The space of a friend in a vault. Amounts are in bytes, except for the counts of files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub quota: u64,
    pub used: u64,
    /// What is free on the vault's disk.
    pub free: u64,
    /// How many more files fit on that disk, or `None` if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_files: Option<u64>,
    /// How many more files the quota allows, or `None` if it does not count files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_left: Option<u64>,
    /// How much may be announced for deletion now.
    pub deletable: u64,
    /// Whether the vault stands for a bucket, whose provider counts reads and downloaded bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_metered: bool,
}

/// The limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReachedLimit {
    Quota,
    /// The quota allows no more files, whatever their size.
    FileQuota,
    Disk,
    /// The disk has no room for more files, whatever their size.
    Files,
}

impl Capacity {
    /// Bytes that can still be sent.
    pub fn room(&self) -> u64 {
        self.quota.saturating_sub(self.used).min(self.free)
    }

    /// Returns the limit that refused the last upload, as far as that can be seen afterwards: the limit that leaves
    /// less room. Returns `None` if there is space for the largest upload.
    pub fn reached_limit(&self) -> Option<ReachedLimit> {
        if self.free_files.is_some_and(|files| files < FILES_MIN) {
            return Some(ReachedLimit::Files);
        }
        if self.files_left.is_some_and(|files| files < FILES_MIN) {
            return Some(ReachedLimit::FileQuota);
        }

        let quota_left = self.quota.saturating_sub(self.used);
        if self.room() > PACK_MAX {
            None
        } else if self.free < quota_left {
            Some(ReachedLimit::Disk)
        } else {
            Some(ReachedLimit::Quota)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_of_quota_and_disk_space_is_the_reached_limit() {
        let mib = |quota: u64, used: u64, free: u64| Capacity {
            quota: quota << 20,
            used: used << 20,
            free: free << 20,
            ..Capacity::default()
        };

        assert_eq!(mib(64, 60, 500).reached_limit(), Some(ReachedLimit::Quota));
        assert_eq!(
            mib(2, 0, 500).reached_limit(),
            Some(ReachedLimit::Quota),
            "one pack is larger than the quota"
        );
        assert_eq!(mib(64, 60, 1).reached_limit(), Some(ReachedLimit::Disk));
        assert_eq!(
            mib(64, 70, 0).reached_limit(),
            Some(ReachedLimit::Quota),
            "the quota was lowered below the used bytes"
        );
        assert_eq!(mib(1000, 0, 500).reached_limit(), None, "something else was refused");

        let files = |free_files| Capacity { free_files, ..mib(1000, 0, 500) }.reached_limit();
        assert_eq!(files(Some(0)), Some(ReachedLimit::Files));
        assert_eq!(files(Some(10_000)), None);
        let counted = Capacity { files_left: Some(0), ..mib(1000, 0, 500) };
        assert_eq!(counted.reached_limit(), Some(ReachedLimit::FileQuota));
    }
}
