//! The time that a room's chart covers.

use super::locale::Locale;
use super::translations::Word;
use std::ops::Range;
use thermidor_api::history::STEP_MS;
use thermidor_model::name::UnixMs;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChartSpan {
    Day,
    Week,
    Year,
}

impl ChartSpan {
    pub(super) const ALL: [(Self, &str, Word); 3] = [
        (Self::Day, "span=day", Word::Day),
        (Self::Week, "span=week", Word::Week),
        (Self::Year, "span=year", Word::Year),
    ];

    pub(super) fn in_query(query: &str) -> Self {
        Self::ALL
            .into_iter()
            .find(|(_, pair, _)| query.split('&').any(|it| it == *pair))
            .map_or(Self::Day, |it| it.0)
    }

    /// It gives at most 300 points.
    pub fn step_ms(self) -> u64 {
        match self {
            Self::Day => STEP_MS,
            Self::Week => HOUR_MS,
            Self::Year => 2 * DAY_MS,
        }
    }

    pub fn times(self, now_ms: UnixMs, locale: &Locale) -> Range<UnixMs> {
        let midnight_ms = locale.midnight_before(now_ms);
        let (end_ms, length_ms) = match self {
            Self::Day => (midnight_ms + ((now_ms - midnight_ms) / HOUR_MS + 1) * HOUR_MS, DAY_MS),
            Self::Week => (midnight_ms + DAY_MS, 7 * DAY_MS),
            Self::Year => {
                let days_left = locale.local(now_ms).days_in_month() - locale.local(now_ms).day() + 1;
                (midnight_ms + days_left as u64 * DAY_MS, 366 * DAY_MS)
            }
        };
        end_ms.saturating_sub(length_ms)..end_ms
    }

    /// For columns of equal width. An hour stands at its column's beginning, a day or a month for all of it.
    pub(super) fn labels(self, times: &Range<UnixMs>, locale: &Locale) -> Vec<String> {
        let columns = [6, 7, 12][self as usize];
        let width_ms = (times.end - times.start) / columns;
        let label = |begins_ms: UnixMs| match self {
            Self::Day => locale.clock(begins_ms),
            Self::Week => locale.weekday_at(begins_ms + width_ms / 2).to_owned(),
            Self::Year => locale.month_at(begins_ms + width_ms / 2).to_owned(),
        };
        (0..columns).map(|column| label(times.start + column * width_ms)).collect()
    }
}
