//! What is to be deleted from a repository, and when: requests of a person, and what a record's `tidied` means. Pure.

use crate::restic::Snapshot;
use crate::vault::BlobName;
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::UnixMs;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;

/// The value of `tidied` while unused data waits for a later list. Every version takes it for long ago.
pub(super) const UNFINISHED: Option<UnixMs> = Some(0);

/// What to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Forget {
    Everything,
    /// The snapshots from before that time, except the newest complete one.
    Before(UnixMs),
    /// The data that an earlier deletion had to leave; never a snapshot.
    Rest,
}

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

/// How far a vault's clock is ahead of this radiator's, if they are too far apart to confirm each other.
pub(super) fn far_ahead_ms(there: UnixMs, here: UnixMs) -> Option<i64> {
    let apart = there.abs_diff(here);
    let ahead = i64::try_from(apart).unwrap_or(i64::MAX);
    (apart > CLOCKS_APART_MAX_MS).then_some(if there > here { ahead } else { -ahead })
}

/// The last complete snapshot of the home's earlier generations. It has the data of a lost home, however that loss is
/// dated.
pub(super) fn last_before_generation(
    all: &[Snapshot],
    generation: u64,
    is_complete: impl Fn(&BlobName) -> bool,
) -> Option<BlobName> {
    let earlier = all.iter().filter(|snapshot| !snapshot.is_of_generation(generation));
    earlier.filter_map(|snapshot| BlobName::read(snapshot.id.as_str())).rfind(is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_backup_of_a_lost_home_is_found_without_its_time() {
        let name = |order: &str| BlobName::of(order.as_bytes());
        let all = ["1-1-0", "1-2-0", "1-3-0", "2-1-0"].map(|order| {
            let json = serde_json::json!({
                "id": name(order).to_string(),
                "time": "2026-11-25T18:00:00Z",
                "hostname": "maison",
                "excludes": [format!("/.thermidor-order/{order}")],
            });
            serde_json::from_str::<Snapshot>(&json.to_string()).unwrap()
        });
        assert_eq!(last_before_generation(&all, 2, |one| *one != name("1-3-0")), Some(name("1-2-0")));
        assert_eq!(last_before_generation(&all, 1, |_| true), None);
    }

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
