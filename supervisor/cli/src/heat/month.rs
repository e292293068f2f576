//! Months as people type them.

use jiff::civil::Date;
use thermidor_model::energy_ledger::CalendarMonth;

pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MonthError {
    #[error("give 1 to 12, or a name such as january")]
    OfYear,
    /// Holds the reason why the text is not a month like `2026-01`.
    #[error("{0}, or 1 to 12, or a name such as january")]
    OfCalendar(String),
}

/// Parses a month's number or name into 1 to 12.
pub fn of_year(text: &str) -> Result<u8, MonthError> {
    let is_meant = |(number, name): &(u8, &str)| {
        text.parse::<u8>() == Ok(*number)
            || (text.len() >= 3 && name.to_lowercase().starts_with(&text.to_lowercase()))
    };
    let found = (1..=12).zip(MONTHS).find(is_meant);
    found.map(|(number, _)| number).ok_or(MonthError::OfYear)
}

/// Parses a month like `2026-01`. A number or a name alone means the latest such month that has begun.
pub fn of_calendar(text: &str) -> Result<CalendarMonth, MonthError> {
    of_calendar_on(text, thermidor_host::time_zone::now().date())
}

fn of_calendar_on(text: &str, today: Date) -> Result<CalendarMonth, MonthError> {
    let month = match of_year(text) {
        Ok(number) => Ok(CalendarMonth::latest(number, today)),
        Err(_) => text.parse::<CalendarMonth>(),
    };
    month.map_err(|error| MonthError::OfCalendar(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_is_a_number_or_a_name() {
        assert_eq!(["1", "02", "mar", "September"].map(of_year), [Ok(1), Ok(2), Ok(3), Ok(9)]);
        assert!(["0", "13", "ju", "", "Mai"].map(of_year).iter().all(Result::is_err));
    }

    #[test]
    fn a_month_without_a_year_is_the_latest_that_has_begun() {
        let meant = |text: &str| of_calendar_on(text, jiff::civil::date(2026, 3, 1)).unwrap().to_string();
        assert_eq!(
            ["jan", "3", "4", "12", "2024-12"].map(meant),
            ["2026-01", "2026-03", "2025-04", "2025-12", "2024-12"]
        );
    }
}
