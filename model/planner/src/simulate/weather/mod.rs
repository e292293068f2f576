//! A year of weather, from a file as people download it.

mod clock;
mod layouts;
mod sheet;
#[cfg(test)]
mod tests;

use super::columns::TableRow;
use super::error::TableError;
use sheet::Sheet;

/// A simulated year has no 29 February.
pub const YEAR_HOURS: usize = 8760;

const MONTH_DAYS: [usize; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
const MONTH_NAMES: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The longest gap that is filled.
const GAP_MAX_HOURS: usize = 72;

/// The texts that stand for a value that was not measured.
const MISSING: [&str; 13] =
    ["", "nan", "null", "na", "n/a", "#n/a", "-", "--", "m", "unavailable", "unknown", "none", "99.9"];

/// The hour of the year at which a month begins; 1 is January, and 13 the end.
pub fn first_hour_of(month: usize) -> usize {
    24 * MONTH_DAYS.iter().take(month.saturating_sub(1)).sum::<usize>()
}

/// The day of an hour of the year: `3 Feb`.
pub fn date_text(hour: usize) -> String {
    let hour = hour % YEAR_HOURS;
    let month = (1..12).find(|month| hour < first_hour_of(month + 1)).unwrap_or(12);
    format!("{} {}", (hour - first_hour_of(month)) / 24 + 1, MONTH_NAMES[month - 1])
}

#[derive(Debug, Clone, PartialEq)]
pub struct WeatherYear {
    hours: Vec<(f64, f64)>,
    notes: Vec<String>,
}

/// The values of one hour of the year. Of several years, the latest counts.
#[derive(Debug, Clone, Copy, Default)]
struct HourMean {
    year: i64,
    sum: f64,
    count: u32,
}

impl HourMean {
    fn add(&mut self, year: i64, value: Option<f64>) {
        let Some(value) = value else { return };
        if year < self.year {
            return;
        }

        let before = if year == self.year { *self } else { Self::default() };
        *self = Self { year, sum: before.sum + value, count: before.count + 1 };
    }

    fn mean(&self) -> Option<f64> {
        (self.count > 0).then(|| self.sum / f64::from(self.count))
    }
}

impl WeatherYear {
    /// Reads a published format or a plain table. Without dates, the first row is 1 January, 00:00.
    pub fn parse(text: &str) -> Result<Self, TableError> {
        let sheet = Sheet::of(text)?;
        let values: Vec<_> =
            sheet.table.rows.iter().map(|row| values_of(row, &sheet)).collect::<Result<_, _>>()?;

        let mut means = vec![[HourMean::default(); 2]; YEAR_HOURS];
        for (at, values) in sheet.hours()?.into_iter().zip(values) {
            let Some((year, hour)) = at else { continue };
            means[hour].iter_mut().zip(values).for_each(|(mean, value)| mean.add(year, value));
        }
        let means_of = |index: usize| means.iter().map(|hour| hour[index].mean()).collect::<Vec<_>>();
        let outdoor_c = means_of(0);
        let sun = means_of(1);

        let mut notes = vec![sheet.describe_columns()];
        let missing = outdoor_c.iter().filter(|c| c.is_none()).count();
        let (outdoor_c, longest) = fill_gaps(&outdoor_c, false)?;
        if missing > 0 {
            notes.push(format!(
                "{missing} of its hours had no temperature and were filled in, at most {longest} in a row"
            ));
        }

        let sun = match fill_gaps(&sun, true) {
            Err(_) if sheet.sun.is_empty() => vec![0.0; YEAR_HOURS],
            Err(_) => {
                notes.push(
                    "the sun is missing for more than 3 days in a row, and counts as none there".to_owned(),
                );
                sun.iter().map(|sun| sun.unwrap_or(0.0)).collect()
            }
            Ok((sun, _)) => sun,
        };

        let mut hours: Vec<(f64, f64)> = outdoor_c.into_iter().zip(sun).collect();
        if let Some(later) = hours_to_local_time(&hours) {
            hours.rotate_right(later.rem_euclid(YEAR_HOURS as i64) as usize);
            notes.push(format!("its times are moved by {later:+} h, so that the sun is highest at noon"));
        }
        Ok(Self { hours, notes })
    }

    /// Outdoor temperature, °C, and sun on a horizontal surface, W/m², for each hour from 1 January, 00:00.
    pub fn hours(&self) -> &[(f64, f64)] {
        &self.hours
    }

    /// Which columns were taken, and what was filled in.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Temperature and sun at a share of an hour. The year repeats.
    pub(super) fn at(&self, hour: usize, share: f64) -> (f64, f64) {
        let (from_c, sun) = self.hours[hour % YEAR_HOURS];
        let (to_c, _) = self.hours[(hour + 1) % YEAR_HOURS];
        (from_c + share * (to_c - from_c), sun)
    }
}

/// Returns a row's temperature in °C and its sun, each if it was measured.
fn values_of(row: &TableRow, sheet: &Sheet) -> Result<[Option<f64>; 2], TableError> {
    let is_given = |column: usize| {
        let field = row.field(column).to_lowercase();
        let is_marker =
            field.replace(',', ".").parse::<f64>().is_ok_and(|n| n <= -99.0 || n == 999.9 || n >= 9999.0);
        !is_marker && !MISSING.contains(&field.as_str())
    };

    let (factor, offset) = sheet.to_celsius;
    let from_celsius = |celsius: f64| ((celsius - offset) / factor).round();
    let least = from_celsius(-70.0);
    let most = from_celsius(60.0);
    // 99.9 is EPW's marker, but a possible temperature in °F.
    let has_temperature =
        is_given(sheet.temperature) || (most > 100.0 && row.field(sheet.temperature) == "99.9");
    let within = |least: f64, most: f64| row.number(sheet.temperature, "the temperature", least..=most);
    let outdoor = has_temperature.then(|| {
        within(least, most).map_err(|error| match within(-94.0, 140.0) {
            Ok(_) if factor == 1.0 => TableError::Fahrenheit(Box::new(error)),
            _ => error,
        })
    });

    // Instruments read a little below zero at night.
    let part =
        |column: &usize| row.number(*column, "the sun in W/m²", -50.0..=1600.0).map(|sun| sun.max(0.0));
    let has_sun =
        !sheet.sun.is_empty() && sheet.sun.iter().all(|at| is_given(*at) || row.field(*at) == "99.9");
    let sun = has_sun.then(|| sheet.sun.iter().map(part).sum());

    Ok([outdoor.transpose()?.map(|value| value * factor + offset), sun.transpose()?])
}

/// Returns the values with their gaps filled, and the longest gap. The year repeats. If `is_daily`, a long gap is
/// filled from the day before it.
fn fill_gaps(values: &[Option<f64>], is_daily: bool) -> Result<(Vec<f64>, usize), TableError> {
    let known: Vec<(usize, f64)> =
        values.iter().enumerate().filter_map(|(hour, value)| Some((hour, (*value)?))).collect();
    let gap = |from: usize, until: usize| TableError::Gap { from: date_text(from), until: date_text(until) };
    let &(first, first_value) = known.first().ok_or_else(|| gap(0, YEAR_HOURS - 1))?;

    let mut all: Vec<f64> = values.iter().map(|value| value.unwrap_or(0.0)).collect();
    let mut longest: usize = 0;
    let nexts = known.iter().copied().skip(1).chain([(first + YEAR_HOURS, first_value)]);
    for (&(from, before), (until, after)) in known.iter().zip(nexts) {
        longest = longest.max(until - from - 1);
        if longest > GAP_MAX_HOURS {
            return Err(gap(from + 1, until - 1));
        }
        for hour in from + 1..until {
            all[hour % YEAR_HOURS] = if is_daily && until - from > 6 {
                all[(hour + YEAR_HOURS - 24) % YEAR_HOURS]
            } else {
                before + (after - before) * (hour - from) as f64 / (until - from) as f64
            };
        }
    }
    Ok((all, longest))
}

/// By how many hours the times must be moved for the sun to be highest at noon, if they are far off. Many files have
/// UTC, which far from Greenwich would put the sun into the night's setback.
fn hours_to_local_time(hours: &[(f64, f64)]) -> Option<i64> {
    let sun_at =
        |of_day: &i64| hours.iter().skip(*of_day as usize).step_by(24).map(|(_, sun)| sun).sum::<f64>();
    let noon = (0..24).max_by(|a, b| sun_at(a).total_cmp(&sun_at(b)))?;
    (sun_at(&noon) > 2.0 * sun_at(&((noon + 12) % 24)) && (12 - noon).abs() >= 3).then_some(12 - noon)
}
