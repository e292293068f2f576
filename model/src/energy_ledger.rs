//! A radiator's energy by month. Only that radiator counts into its ledger, so of two copies of a month the one that
//! has counted for longer is the later one, and copies can be merged in any order and any number of times.

use crate::energy::{ClassTallies, Computing, EnergySample, EnergyTally, valid_amount};
use crate::name::{HomeName, RadiatorName, ServiceName};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A month is kept until the radiator has counted for this long after it. This does not depend on the wall clock.
const RETENTION_S: f64 = 731.0 * 86_400.0;

/// The most months in a ledger: two years, and room for months that a wrong clock has named.
const MONTHS_MAX: usize = 32;

/// The most services in a month's record. Further services are only in the sums of their classes.
const SERVICES_MAX: usize = 16;
const FRIENDS_MAX: usize = 64;

/// A clock that shows an earlier year has not been set.
const FIRST_YEAR: u16 = 2020;

/// A month of the local calendar, written as `2026-01`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, Serialize, Deserialize, schemars::JsonSchema,
)]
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
        let (year, month) = text.split_once('-').ok_or(NotAMonth)?;
        let year = year.parse().map_err(|_| NotAMonth)?;
        let month = month.parse().map_err(|_| NotAMonth)?;
        let parsed = Self { year, month };

        // A month is written in one way only.
        let is_in_range = year <= 9999 && (1..=12).contains(&month);
        if is_in_range && parsed.to_string() == text { Ok(parsed) } else { Err(NotAMonth) }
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
    /// How long the radiator has counted in this month.
    pub counted_s: f64,
    /// The value of [`Ledger::counted_s`] after the month's last sample.
    pub last_s: f64,
    pub classes: ClassTallies,
    /// Each service's share of [`ClassTallies::computing`].
    pub services: BTreeMap<ServiceName, EnergyTally>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub friends: BTreeMap<HomeName, SharedComputing>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SharedComputing {
    /// To the friend's jobs.
    pub given: Computing,
    /// As the friend has reported it.
    pub received: Computing,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// How long the radiator has counted in all.
    pub counted_s: f64,
    /// All energy that was given, including the months that are no longer kept.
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
    /// Counts a sample, in which the services took `service_w`. If the clock is not set, the sample goes to the month
    /// of the sample before.
    pub fn record(
        &mut self,
        month: CalendarMonth,
        sample: &EnergySample,
        service_w: &BTreeMap<ServiceName, f64>,
    ) {
        let month = if month.year < FIRST_YEAR { self.last_counted().unwrap_or(month) } else { month };
        let tallies = sample.tallies();
        let seconds = valid_amount(sample.seconds);
        if seconds == 0.0 {
            return;
        }

        self.counted_s += seconds;
        self.total_kwh += tallies.total().given_kwh;

        let record = self.months.entry(month).or_default();
        record.counted_s += seconds;
        record.last_s = self.counted_s;
        record.classes += tallies;

        // Services and classes are not measured at the same instant.
        let all_services_w: f64 = service_w.values().copied().map(valid_amount).sum();
        let computing_w = (valid_amount(sample.given.services) + valid_amount(sample.given.useful_work))
            .max(all_services_w);
        for (service, watts) in service_w.iter().filter(|(_, watts)| valid_amount(**watts) > 0.0) {
            if record.services.len() < SERVICES_MAX || record.services.contains_key(service) {
                *record.services.entry(service.clone()).or_default() +=
                    tallies.computing().share(watts / computing_w);
            }
        }

        self.prune();
    }

    /// The account with a friend in the month of the last sample, if there was one.
    pub fn with_friend(&mut self, friend: &HomeName) -> Option<&mut SharedComputing> {
        let month = self.last_counted()?;
        let friends = &mut self.months.get_mut(&month)?.friends;
        if friends.len() >= FRIENDS_MAX && !friends.contains_key(friend) {
            return None;
        }
        Some(friends.entry(friend.clone()).or_default())
    }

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

    /// Whether the ledger is within the limits that [`Ledger::record`] keeps to.
    pub(crate) fn is_bounded(&self) -> bool {
        let is_bounded = |record: &MonthRecord| {
            record.services.len() <= SERVICES_MAX && record.friends.len() <= FRIENDS_MAX
        };
        self.months.len() <= MONTHS_MAX && self.months.values().all(is_bounded)
    }

    fn last_counted(&self) -> Option<CalendarMonth> {
        self.months.iter().max_by(|a, b| a.1.last_s.total_cmp(&b.1.last_s)).map(|(month, _)| *month)
    }

    /// Drops the old months. If there are still too many, it drops the shortest, because a wrong clock has named
    /// those.
    fn prune(&mut self) {
        let oldest_s = self.counted_s - RETENTION_S;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heat::ByClass;

    const HOUR_S: f64 = 3600.0;

    fn kilowatt(hours: f64) -> EnergySample {
        let given = ByClass { services: 1000.0, ..ByClass::default() };
        EnergySample { seconds: hours * HOUR_S, given, ..EnergySample::default() }
    }

    fn count(ledger: &mut Ledger, year: u16, month: u8, hours: f64) {
        ledger.record(CalendarMonth { year, month }, &kilowatt(hours), &BTreeMap::new());
    }

    fn kwh(ledger: &Ledger, month: &str) -> Option<f64> {
        Some(ledger.months.get(&month.parse::<CalendarMonth>().unwrap())?.classes.total().given_kwh)
    }

    fn three_years() -> Ledger {
        let mut ledger = Ledger::default();
        for year in 2026..=2028 {
            (1..=12).for_each(|month| count(&mut ledger, year, month, 730.0));
        }
        ledger
    }

    #[test]
    fn a_month_is_written_in_one_way() {
        assert_eq!(CalendarMonth::of(jiff::civil::date(2026, 1, 31)).to_string(), "2026-01");
        for bad in ["", "2026", "2026-1", "2026-00", "2026-13", "26-01", "+026-01", "12026-01", "2026-01-05"]
        {
            assert!(bad.parse::<CalendarMonth>().is_err(), "{bad}");
        }
    }

    #[test]
    fn two_years_are_kept_and_the_total_of_all() {
        let ledger = three_years();
        assert_eq!((kwh(&ledger, "2026-11"), kwh(&ledger, "2026-12")), (None, Some(730.0)));
        assert_eq!((ledger.months.len(), ledger.total_kwh), (25, 36.0 * 730.0));
        let stored = serde_json::to_string(&ledger).unwrap();
        assert_eq!(serde_json::from_str::<Ledger>(&stored).unwrap(), ledger);
    }

    #[test]
    fn wrong_clocks_evict_no_real_month() {
        let real = three_years();
        let mut ledger = real.clone();
        count(&mut ledger, 1970, 1, 2.0);
        assert_eq!((kwh(&ledger, "1970-01"), kwh(&ledger, "2028-12")), (None, Some(732.0)));

        (2040..2100).for_each(|year| count(&mut ledger, year, 1, 0.25));
        count(&mut ledger, 2029, 1, 0.125);
        assert!(real.months.keys().all(|month| ledger.months.contains_key(month)));
        assert_eq!((ledger.months.len(), kwh(&ledger, "2029-01")), (MONTHS_MAX, Some(0.125)));
    }

    #[test]
    fn copies_are_merged_in_any_order_and_nothing_counts_twice() {
        let early = three_years();
        let mut late = early.clone();
        count(&mut late, 2028, 12, 5.0);
        count(&mut late, 2029, 1, 100.0);

        let news = late.beyond(&early);
        assert_eq!(news.months.len(), 2);
        for copies in [[&early, &news, &news], [&news, &early, &early], [&late, &early, &news]] {
            let mut merged = Ledger::default();
            copies.into_iter().for_each(|copy| merged.merge(copy));
            assert_eq!(merged, late);
        }
    }

    #[test]
    fn services_share_no_more_than_was_given_and_are_limited_in_number() {
        let shares = |services: usize, watts: f64| {
            let name = |number: usize| ServiceName::new(format!("s{number}")).unwrap();
            let service_w: BTreeMap<_, _> = (0..services).map(|number| (name(number), watts)).collect();
            let mut ledger = Ledger::default();
            let month = CalendarMonth { year: 2026, month: 1 };
            ledger.record(month, &kilowatt(1.0), &service_w);
            ledger.months[&month].services.values().map(|tally| tally.given_kwh).collect::<Vec<_>>()
        };
        assert_eq!(shares(2, 250.0), [0.25; 2]);
        assert_eq!(shares(2, 800.0), [0.5; 2]);
        assert_eq!(shares(40, 1.0).len(), SERVICES_MAX);
        assert!(shares(1, f64::NAN).is_empty());
    }
}
