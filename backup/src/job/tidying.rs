//! What is to be deleted from a repository, and when: requests of a person, and what a record's `tidied` means.

use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;

/// The value of `tidied` while unused data waits for a later list. Every version reads it as a time long ago.
pub(super) const UNFINISHED: Option<UnixMs> = Some(0);

/// What to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Forget {
    Everything,
    /// The snapshots from before that time, except the newest complete one and those that are kept.
    Before(UnixMs),
    /// The data that an earlier deletion had to leave; never a snapshot.
    Rest,
}

/// Returns the length of `count` days in milliseconds.
pub(super) fn days(count: u32) -> u64 {
    u64::from(count) * 24 * 3_600_000
}

/// Whether the repository has unused data that the vault could not be asked to delete yet.
pub fn is_unfinished(record: &BackupRecord) -> bool {
    record.tidied == UNFINISHED
}

/// Whether it is time to delete old snapshots: once a day. A time far in the future comes from a clock that was wrong.
/// While the clocks differ it is always time, so that the warning ends with the first backup after they were set.
pub(super) fn is_untidy(record: &BackupRecord, now: UnixMs) -> bool {
    record.clock_ahead_ms.is_some() || record.tidied.is_none_or(|at| now.abs_diff(at) >= days(1))
}

/// Returns how far a vault's clock is ahead of this radiator's, if they are too far apart to confirm each other.
pub(super) fn far_ahead_ms(vault_time: UnixMs, own_time: UnixMs) -> Option<i64> {
    let apart = vault_time.abs_diff(own_time);
    let ahead = i64::try_from(apart).unwrap_or(i64::MAX);
    (apart > CLOCKS_APART_MAX_MS).then_some(if vault_time > own_time { ahead } else { -ahead })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_snapshots_are_looked_for_each_day_though_a_clock_was_ahead_once() {
        let tidied = |at| BackupRecord { tidied: Some(at), ..BackupRecord::default() };
        let now = days(400);
        assert!(is_untidy(&BackupRecord::default(), now) && is_untidy(&tidied(now - days(1)), now));
        assert!(!is_untidy(&tidied(now - 1), now) && !is_untidy(&tidied(now + 1), now));
        assert!(is_untidy(&tidied(2 * now), now));
        assert!(is_untidy(&BackupRecord { clock_ahead_ms: far_ahead_ms(0, now), ..tidied(now) }, now));
    }
}
