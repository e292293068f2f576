//! The dates and times in a table's rows.

use crate::simulate::columns::TableRow;
use jiff::civil::Date;
use jiff::fmt::{strtime, temporal::Pieces};
use jiff::{Timestamp, tz::TimeZone};

/// The year of a table that names none.
const LEAP_YEAR: i16 = 2000;

/// How a format writes its times.
#[derive(Debug, Clone, Copy)]
pub(super) enum Clock {
    /// ISO 8601, or Unix time.
    Iso,
    /// `20250131:1810`, `2025013118` or `20250131`, as PVGIS and the DWD write.
    Compact,
    /// TMY3's `01/31/1989` and `19:00`, which is the end of the hour.
    DateAndEnd,
    /// A month, a day, and the end of the hour.
    Parts,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct RowTime {
    date: Date,
    /// `None` for a daily value.
    pub hour: Option<i8>,
}

impl Clock {
    pub fn read(self, row: &TableRow, columns: &[usize]) -> Option<RowTime> {
        let field = |index: usize| row.field(columns[index]);
        match self {
            Self::Iso => parse_unix(field(0)).or_else(|| parse_iso(field(0))),
            Self::Compact => parse_compact(field(0)),
            Self::DateAndEnd => {
                let date = strtime::parse("%m/%d/%Y", field(0)).ok()?.to_date().ok()?;
                hour_ending_at(date, field(1))
            }
            Self::Parts => {
                let month = field(0).parse().ok()?;
                let day = field(1).parse().ok()?;
                hour_ending_at(Date::new(LEAP_YEAR, month, day).ok()?, field(2))
            }
        }
    }
}

impl RowTime {
    /// Returns the year and the hour of the year, or `None` for 29 February.
    pub fn in_year(self) -> Option<(i64, usize)> {
        let day = self.date.day_of_year_no_leap()? - 1;
        Some((self.date.year().into(), 24 * day as usize + self.hour.unwrap_or(12) as usize))
    }
}

fn parse_iso(text: &str) -> Option<RowTime> {
    let pieces = Pieces::parse(text).ok()?;
    Some(RowTime { date: pieces.date(), hour: pieces.time().map(|time| time.hour()) })
}

/// Parses a Unix time. Small numbers are refused, because they are counters or dates without dashes.
fn parse_unix(text: &str) -> Option<RowTime> {
    let seconds = text.parse().ok().filter(|seconds| *seconds >= 100_000_000)?;
    let time = TimeZone::UTC.to_datetime(Timestamp::from_second(seconds).ok()?);
    Some(RowTime { date: time.date(), hour: Some(time.hour()) })
}

fn parse_compact(text: &str) -> Option<RowTime> {
    let (date, time) = text.split_at_checked(8)?;
    let hour = match time.trim_start_matches(':') {
        "" => None,
        time => Some(time.get(..2)?.parse().ok().filter(|hour| (0..24).contains(hour))?),
    };
    Some(RowTime { date: date.parse().ok()?, hour })
}

/// The hour of a day that ends at `1` to `24`, or at `01:00` to `24:00`.
fn hour_ending_at(date: Date, end: &str) -> Option<RowTime> {
    let end: i8 = end.split(':').next()?.parse().ok().filter(|end| (1..=24).contains(end))?;
    Some(RowTime { date, hour: Some(end - 1) })
}
