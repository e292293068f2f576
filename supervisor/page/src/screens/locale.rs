//! Words, numbers and times as one reader has them.

use super::translations::Word;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use thermidor_model::name::UnixMs;

pub(super) const DAY_MS: u64 = 86_400_000;

/// A moment that is fewer days away is named by its weekday.
const WEEKDAY_DAYS: u64 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    English,
    French,
    German,
}

impl Language {
    pub const ALL: [Self; 3] = [Self::English, Self::French, Self::German];

    pub fn code(self) -> &'static str {
        ["en", "fr", "de"][self as usize]
    }

    pub(super) fn own_name(self) -> &'static str {
        ["English", "Français", "Deutsch"][self as usize]
    }

    /// Returns the known language with the highest weight in a header `Accept-Language`, or else English.
    pub fn preferred(accepted: &str) -> Self {
        let weighed = accepted.rsplit(',').filter_map(|entry| {
            let (tag, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
            let code = tag.trim().split('-').next()?;
            let language = Self::ALL.into_iter().find(|it| it.code().eq_ignore_ascii_case(code))?;
            Some((language, weight.trim().strip_prefix("q=")?.parse::<f64>().ok().filter(|q| *q > 0.0)?))
        });
        weighed.max_by(|a, b| a.1.total_cmp(&b.1)).map_or(Self::English, |(language, _)| language)
    }
}

#[derive(Debug, Clone)]
pub struct Locale {
    pub language: Language,
    /// The home's time zone, in which its schedules count.
    pub zone: TimeZone,
}

impl Locale {
    /// Returns this locale in English, for what only an admin sees.
    pub(super) fn in_english(&self) -> Self {
        Self { language: Language::English, zone: self.zone.clone() }
    }

    pub(super) fn say(&self, word: Word) -> &'static str {
        word.texts()[self.language as usize]
    }

    pub(super) fn fill(&self, word: Word, values: &[&dyn std::fmt::Display]) -> String {
        let values = values.iter().map(ToString::to_string).chain(std::iter::repeat(String::new()));
        self.say(word).split("{}").zip(values).map(|(text, value)| text.to_owned() + &value).collect()
    }

    pub(super) fn number(&self, value: f64, decimals: usize) -> String {
        let text = format!("{value:.decimals$}");
        let text =
            text.strip_prefix('-').filter(|rest| rest.parse() == Ok(0.0)).unwrap_or(&text).replace('-', "−");
        if self.language == Language::English { text } else { text.replace('.', ",") }
    }

    /// Formats a temperature as `21°` or `20.5°`.
    pub(super) fn degrees(&self, celsius: f64) -> String {
        self.number(celsius, usize::from((10.0 * celsius).round() % 10.0 != 0.0)) + "°"
    }

    pub(super) fn watts(&self, watts: f64) -> String {
        self.number(watts, 0) + "\u{a0}W"
    }

    pub(crate) fn local(&self, at_ms: UnixMs) -> ZonedDateTime {
        Timestamp::from_millisecond(at_ms.cast_signed())
            .unwrap_or_default()
            .to_zoned_datetime(self.zone.clone())
    }

    pub(super) fn midnight_before(&self, at_ms: UnixMs) -> UnixMs {
        self.local(at_ms)
            .start_of_day()
            .map_or(at_ms, |it| it.timestamp().as_millisecond().max(0).cast_unsigned())
    }

    pub(super) fn clock(&self, at_ms: UnixMs) -> String {
        self.local(at_ms).strftime("%H:%M").to_string()
    }

    /// Monday is 0.
    pub(super) fn weekday(&self, day: usize) -> &'static str {
        self.say(Word::Weekdays).split(' ').nth(day).unwrap_or_default()
    }

    pub(super) fn weekday_at(&self, at_ms: UnixMs) -> &'static str {
        self.weekday(self.local(at_ms).weekday().to_monday_zero_offset() as usize)
    }

    pub(super) fn month_at(&self, at_ms: UnixMs) -> &'static str {
        self.say(Word::Months).split(' ').nth(self.local(at_ms).month() as usize - 1).unwrap_or_default()
    }

    /// Formats a moment with as much of the date as it takes.
    pub(super) fn moment(&self, at_ms: UnixMs, now_ms: UnixMs) -> String {
        let at = self.local(at_ms);
        let apart_ms = at_ms.abs_diff(now_ms);
        match apart_ms / DAY_MS {
            _ if at.date() == self.local(now_ms).date() || (at_ms > now_ms && apart_ms < DAY_MS / 2) => {
                self.clock(at_ms)
            }
            ..WEEKDAY_DAYS => format!("{} {}", self.weekday_at(at_ms), self.clock(at_ms)),
            WEEKDAY_DAYS..300 => self.date(at_ms),
            _ => format!("{} {}", self.date(at_ms), at.year()),
        }
    }

    pub(super) fn date(&self, at_ms: UnixMs) -> String {
        self.fill(Word::Date, &[&self.local(at_ms).day(), &self.month_at(at_ms)])
    }

    /// Formats "until" with a moment. French has another word before a date.
    pub(super) fn until(&self, at_ms: UnixMs, now_ms: UnixMs) -> String {
        let is_date = at_ms.abs_diff(now_ms) / DAY_MS >= WEEKDAY_DAYS;
        self.fill(if is_date { Word::UntilDate } else { Word::Until }, &[&self.moment(at_ms, now_ms)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_browsers_first_known_language_counts() {
        let accepted = ["de-CH,de;q=0.9,en;q=0.8", "nl, en;q=0.5, fr;q=0.7", "fr, de", "es", "", "de;q=0"];
        assert_eq!(accepted.map(|it| Language::preferred(it).code()), ["de", "fr", "fr", "en", "en", "en"]);
    }

    #[test]
    fn numbers_and_times_are_the_readers() {
        let german = Locale { language: Language::German, zone: TimeZone::fixed(jiff::tz::offset(1)) };
        assert_eq!([20.5, 21.0, -0.02, -3.0].map(|c| german.degrees(c)), ["20,5°", "21°", "0°", "−3°"]);
        let later = [3_600_000, 2 * DAY_MS, 40 * DAY_MS, 400 * DAY_MS].map(|ms| german.moment(ms, 0));
        assert_eq!(later, ["02:00", "Sa 01:00", "10. Feb", "5. Feb 1971"]);
        assert_eq!(german.fill(Word::WarmAt, &[&"{}", &7]), "{} gegen 7");

        let french = Locale { language: Language::French, ..german };
        assert_eq!(
            [3_600_000, 19 * DAY_MS].map(|ms| french.until(ms, 0)),
            ["jusqu’à 02:00", "jusqu’au 20 janv."]
        );
    }
}
