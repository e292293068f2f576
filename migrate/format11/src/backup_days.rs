//! On which of the last days each backup was made, for the bars on the web page.

use crate::backup::Subject;
use crate::name::{HomeName, UnixMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const DAYS_SHOWN: usize = 14;

const DAY_MS: u64 = 86_400_000;

/// By `FRIEND/SUBJECT`, numbers of days since 1970, in UTC: the first that was noted, and the recent ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDays(BTreeMap<String, BTreeSet<u64>>);

impl BackupDays {
    pub(crate) fn note(&mut self, subject: &Subject, friend: &HomeName, at: UnixMs) {
        let (today, days) = (at / DAY_MS, self.0.entry(format!("{friend}/{subject}")).or_default());
        days.insert(today);
        let first = days.first().copied();
        days.retain(|day| Some(*day) == first || day.abs_diff(today) < DAYS_SHOWN as u64);
    }
}
