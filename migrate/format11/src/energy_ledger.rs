//! A radiator's energy by month. Only that radiator counts into its ledger, so of two copies of a month the one that has
//! counted for longer is the later one, and copies can be merged in any order and any number of times.

use crate::energy::{ClassTallies, Computing, EnergyTally};
use crate::name::{HomeName, RadiatorName, ServiceName};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A month is kept until the radiator has counted for this long after it, s. No clock has a say in that.
const KEPT_S: f64 = 731.0 * 86_400.0;

/// Two years, and room for months that a wrong clock has named.
const MONTHS_MAX: usize = 32;

/// Further services of a month are only in the sums of their classes.
const SERVICES_MAX: usize = 16;
const FRIENDS_MAX: usize = 64;

/// A month of the local calendar, written as `2026-01`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, Serialize, Deserialize)]
#[display("{year:04}-{month:02}")]
#[serde(try_from = "String", into = "String")]
pub struct CalendarMonth {
    year: u16,
    month: u8,
}

impl CalendarMonth {
    pub fn of(date: jiff::civil::Date) -> Self {
        Self { year: date.year().max(0).unsigned_abs(), month: date.month().unsigned_abs() }
    }

    /// The latest month with this number, 1 to 12, that has begun.
    pub fn latest(month: u8, today: jiff::civil::Date) -> Self {
        let present = Self::of(today);
        Self { year: present.year.saturating_sub(u16::from(month > present.month)), month }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("give a year and a month, such as 2026-01")]
pub struct NotAMonth;

impl std::str::FromStr for CalendarMonth {
    type Err = NotAMonth;
    fn from_str(text: &str) -> Result<Self, NotAMonth> {
        let parsed = text
            .split_once('-')
            .and_then(|(year, month)| Some(Self { year: year.parse().ok()?, month: month.parse().ok()? }));
        parsed
            .filter(|parsed| parsed.year <= 9999 && (1..=12).contains(&parsed.month))
            .filter(|parsed| parsed.to_string() == text)
            .ok_or(NotAMonth)
    }
}

impl TryFrom<String> for CalendarMonth {
    type Error = NotAMonth;
    fn try_from(text: String) -> Result<Self, NotAMonth> {
        text.parse()
    }
}

impl From<CalendarMonth> for String {
    fn from(month: CalendarMonth) -> String {
        month.to_string()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MonthRecord {
    /// How long the radiator has counted in this month, s.
    pub counted_s: f64,
    /// `Ledger::counted_s` after its last sample.
    pub last_s: f64,
    pub classes: ClassTallies,
    /// Each one's share of `ClassTallies::computing`.
    pub services: BTreeMap<ServiceName, EnergyTally>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub friends: BTreeMap<HomeName, SharedComputing>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct SharedComputing {
    pub given: Computing,
    pub received: Computing,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// How long the radiator has counted in all, s.
    pub counted_s: f64,
    /// Also of months that are not kept any more.
    pub total_kwh: f64,
    pub months: BTreeMap<CalendarMonth, MonthRecord>,
}

/// A ledger in the home's state, which outlasts the member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RadiatorLedger {
    pub radiator: RadiatorName,
    pub ledger: Ledger,
}

impl Ledger {
    /// Adopts what another copy has counted beyond this one.
    pub fn merge(&mut self, other: &Self) {
        self.months.extend(other.beyond(self).months);
        self.counted_s = self.counted_s.max(other.counted_s);
        self.total_kwh = self.total_kwh.max(other.total_kwh);
        self.prune();
    }

    /// This ledger with only the months that `known` lacks, or has an earlier copy of.
    pub fn beyond(&self, known: &Self) -> Self {
        let later = self.months.iter().filter(|(month, record)| {
            known.months.get(*month).is_none_or(|copy| copy.counted_s < record.counted_s)
        });
        let months = later.map(|(month, record)| (*month, record.clone())).collect();
        Self { counted_s: self.counted_s, total_kwh: self.total_kwh, months }
    }

    /// Whether it is no larger than `Ledger::record` makes one.
    pub(crate) fn is_bounded(&self) -> bool {
        self.months.len() <= MONTHS_MAX
            && self
                .months
                .values()
                .all(|record| record.services.len() <= SERVICES_MAX && record.friends.len() <= FRIENDS_MAX)
    }

    fn last_counted(&self) -> Option<CalendarMonth> {
        self.months.iter().max_by(|a, b| a.1.last_s.total_cmp(&b.1.last_s)).map(|(month, _)| *month)
    }

    /// Of too many months the shortest go, because those are a wrong clock's.
    fn prune(&mut self) {
        let oldest_s = self.counted_s - KEPT_S;
        self.months.retain(|_, record| record.last_s > oldest_s);
        while self.months.len() > MONTHS_MAX {
            let last = self.last_counted();
            let others = self.months.iter().filter(|(month, _)| Some(**month) != last);
            let shortest = others.min_by(|a, b| a.1.counted_s.total_cmp(&b.1.counted_s));
            let Some(month) = shortest.map(|(month, _)| *month) else { return };
            self.months.remove(&month);
        }
    }
}
