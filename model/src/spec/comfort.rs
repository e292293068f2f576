//! A radiator's target temperature through the week.

use crate::backup::Window;
use crate::spec::units::span_text;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const DAY_MINUTES: u16 = 1440;
pub const WEEK_MINUTES: u16 = 7 * DAY_MINUTES;

/// Returns the minutes since Monday, 00:00.
pub fn minute_of_week(local: jiff::civil::DateTime) -> u16 {
    local.weekday().to_monday_zero_offset() as u16 * DAY_MINUTES
        + local.hour() as u16 * 60
        + local.minute() as u16
}

const DAY_NAMES: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// The target temperature, and its schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComfortSpec {
    /// The target outside of the schedule.
    pub target_c: f64,
    /// Times with another target. Only spans of different [`ComfortSpan::rank`] overlap.
    pub schedule: Vec<ComfortSpan>,
}

/// A span of local time with its own target. If it passes midnight, it belongs to the day on which it begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComfortSpan {
    /// The first minute of the span.
    pub from_minute: u16,
    /// The first minute after the span. If it equals `from_minute`, the span lasts all day.
    pub until_minute: u16,
    pub target_c: f64,
    /// The days on which the span applies, or `None` for every day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<Weekdays>,
}

/// Some days of the week; the lowest bit is Monday.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weekdays(u8);

impl Weekdays {
    /// Returns the set of these days, where Monday is 0.
    pub fn of(days: impl IntoIterator<Item = u16>) -> Self {
        Self(days.into_iter().fold(0, |bits, day| bits | 1 << (day % 7)))
    }

    /// Reads `sat`, `mon-fri`, `Monday, Wednesday`, `weekdays` or `weekend`.
    pub fn parse(text: &str) -> Option<Self> {
        let day = |word: &str| {
            let word = word.trim();
            DAY_NAMES.iter().position(|name| word.len() >= 2 && name.starts_with(word))
        };

        let mut bits = 0;
        for part in text.to_lowercase().split(',').map(str::trim) {
            let (first, last) = match (part, part.split_once('-')) {
                ("weekdays" | "weekday", _) => (0, 4),
                ("weekend" | "weekends", _) => (5, 6),
                (_, Some((first, last))) => (day(first)?, day(last)?),
                (_, None) => (day(part)?, day(part)?),
            };
            // A range may pass the end of the week, as `fri-mon` does.
            for offset in 0..=(last + 7 - first) % 7 {
                bits |= 1 << ((first + offset) % 7);
            }
        }
        Some(Self(bits))
    }

    /// Whether the set contains a day, where Monday is 0.
    pub fn contains(self, day: u16) -> bool {
        self.0 & 1 << (day % 7) != 0
    }
}

impl fmt::Display for Weekdays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days: Vec<u16> = (0..7).filter(|day| self.contains(*day)).collect();
        let name = |day: &u16| &DAY_NAMES[usize::from(*day)][..3];
        let runs = days.chunk_by(|day, next| day + 1 == *next).map(|run| match run {
            [first, _, .., last] => format!("{}-{}", name(first), name(last)),
            few => few.iter().map(name).collect::<Vec<_>>().join(","),
        });
        f.write_str(&runs.collect::<Vec<_>>().join(","))
    }
}

impl ComfortSpan {
    /// Returns the span's precedence. Where spans overlap, the highest rank counts: hours of certain days, then hours
    /// of every day, then whole days.
    pub fn rank(&self) -> (bool, bool) {
        (self.from_minute != self.until_minute, self.days.is_some())
    }

    /// Whether the span covers a minute, counted from Monday, 00:00.
    pub fn covers(&self, minute_of_week: u16) -> bool {
        // Shift the time so that the span begins at midnight: `begun` then gives the day on which the span began, and
        // the minutes since. The added week keeps it from becoming negative.
        let begun = minute_of_week + WEEK_MINUTES - self.from_minute;
        // The length is from 1 minute to a whole day, which is what equal ends mean.
        let length = (self.until_minute + DAY_MINUTES - self.from_minute - 1) % DAY_MINUTES + 1;
        begun % DAY_MINUTES < length && self.days.is_none_or(|days| days.contains(begun / DAY_MINUTES))
    }

    /// Whether both spans cover some minute, and neither takes precedence.
    pub fn clashes_with(&self, other: &Self) -> bool {
        self.rank() == other.rank()
            && (0..WEEK_MINUTES).any(|minute| self.covers(minute) && other.covers(minute))
    }

    /// Returns the span as home.yaml has it: `mon-fri 08:00-17:00`.
    pub fn text(&self) -> String {
        let hours = span_text(Window { from: self.from_minute, to: self.until_minute });
        match self.days {
            None => hours,
            Some(days) if self.from_minute == self.until_minute => days.to_string(),
            Some(days) => format!("{days} {hours}"),
        }
    }
}

impl ComfortSpec {
    /// Returns the target at a minute of the local week, in °C.
    pub fn target_at(&self, minute_of_week: u16) -> f64 {
        let covering = self.schedule.iter().filter(|span| span.covers(minute_of_week));
        covering.max_by_key(|span| span.rank()).map_or(self.target_c, |span| span.target_c)
    }

    /// Returns the minutes until the target changes next, or `None` if it never does.
    pub fn next_step_in(&self, minute_of_week: u16) -> Option<u16> {
        let now_c = self.target_at(minute_of_week);
        (1..WEEK_MINUTES).find(|later| self.target_at((minute_of_week + later) % WEEK_MINUTES) != now_c)
    }

    pub fn has_weekdays(&self) -> bool {
        self.schedule.iter().any(|span| span.days.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_read_as_people_write_them() {
        let read = |text| Weekdays::parse(text).map(|days| days.to_string());
        for (text, days) in [
            ("Mon-Fri", "mon-fri"),
            ("weekdays", "mon-fri"),
            ("weekend", "sat,sun"),
            ("Saturday, su", "sat,sun"),
            ("fri-mon", "mon,fri-sun"),
            ("tues,thurs", "tue,thu"),
        ] {
            assert_eq!(read(text).as_deref(), Some(days), "{text}");
        }
        assert_eq!(["", "t", "mon-", "mondays off", "mon-fri-sat"].map(read), [const { None }; 5]);
    }

    #[test]
    fn the_most_exact_span_counts_and_a_night_belongs_to_its_evening() {
        let span = |days, from: u16, until: u16, target_c| ComfortSpan {
            from_minute: from * 60,
            until_minute: until * 60,
            target_c,
            days: Weekdays::parse(days),
        };
        let schedule = vec![span("sun", 23, 5, 15.0), span("", 22, 7, 17.0), span("weekend", 0, 0, 21.0)];
        let comfort = ComfortSpec { target_c: 20.0, schedule };

        let at = |day: u16, hour: u16| day * DAY_MINUTES + hour * 60;
        let moments = [at(4, 12), at(5, 3), at(5, 12), at(6, 3), at(6, 23), at(0, 4), at(0, 6), at(0, 12)];
        assert_eq!(moments.map(|at| comfort.target_at(at)), [20.0, 17.0, 21.0, 17.0, 15.0, 15.0, 17.0, 20.0]);
        assert_eq!([at(4, 23), at(6, 23)].map(|at| comfort.next_step_in(at)), [Some(480), Some(360)]);
        assert_eq!(ComfortSpec { schedule: Vec::new(), ..comfort }.next_step_in(0), None);
    }
}
