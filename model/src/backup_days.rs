//! On which of the last days each backup was made, for the bars on the web page.

use crate::backup::Subject;
use crate::name::{HomeName, UnixMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const DAYS_SHOWN: usize = 14;

const DAY_MS: u64 = 86_400_000;

/// The days with a backup, by `FRIEND/SUBJECT`: the first day that was recorded, and the recent ones. Days are counted
/// since 1970, in UTC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDays(BTreeMap<String, BTreeSet<u64>>);

impl BackupDays {
    pub(crate) fn record(&mut self, subject: &Subject, friend: &HomeName, at: UnixMs) {
        let today = at / DAY_MS;
        let days = self.0.entry(format!("{friend}/{subject}")).or_default();
        days.insert(today);

        let first = days.first().copied();
        days.retain(|day| Some(*day) == first || day.abs_diff(today) < DAYS_SHOWN as u64);
    }

    /// Returns whether a backup was made on each of the last days, ending with today. A day before the first recorded
    /// one is `None`, because nothing is known of it.
    pub fn of(&self, subject: &Subject, friend: &HomeName, now: UnixMs) -> [Option<bool>; DAYS_SHOWN] {
        let days = self.0.get(&format!("{friend}/{subject}"));
        let oldest = (now / DAY_MS + 1).saturating_sub(DAYS_SHOWN as u64);
        std::array::from_fn(|offset| {
            let day = oldest + offset as u64;
            let days = days?;
            let first = *days.first()?;
            (first <= day).then(|| days.contains(&day))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_without_a_backup_is_a_gap_and_old_days_are_forgotten() {
        let subject = Subject::Service(crate::testing::mail());
        let friend = "alpes".parse().unwrap();
        let mut days = BackupDays::default();
        (100..=130)
            .filter(|day| *day != 128)
            .for_each(|day| days.record(&subject, &friend, day * DAY_MS + 5));
        assert_eq!(days.of(&subject, &friend, 131 * DAY_MS)[9..], [true, false, true, true, false].map(Some));
        assert_eq!(days.of(&subject, &friend, 101 * DAY_MS)[..12], [None; 12]);
        assert_eq!(days.0["alpes/mail"].len(), DAYS_SHOWN);
    }
}
