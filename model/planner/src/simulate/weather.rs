//! A year of weather, and of hot water, from files.

use super::columns::{TableRow, check_widths, numbered_lines, table};
use super::error::TableError;

/// A simulated year has no 29 February.
pub const YEAR_HOURS: usize = 8760;

const LEAP_DAY: std::ops::Range<usize> = 59 * 24..60 * 24;

/// Lines before the first hour of an EnergyPlus weather file.
const EPW_HEADER_LINES: usize = 8;

/// Outdoor temperature, °C, and sun on a horizontal surface, W/m², for each hour of a year.
#[derive(Debug, Clone, PartialEq)]
pub struct WeatherYear(Vec<(f64, f64)>);

impl WeatherYear {
    /// Reads a table with the columns `hour`, `dry_bulb_C` and `ghi_Wm2`, or an EPW file.
    pub fn parse(text: &str) -> Result<Self, TableError> {
        let is_epw = numbered_lines(text).next().is_some_and(|(_, line)| line.starts_with("LOCATION,"));
        let mut hours = if is_epw { epw_hours(text)? } else { table_hours(text)? };
        if hours.len() == YEAR_HOURS + LEAP_DAY.len() {
            hours.drain(LEAP_DAY);
        }
        match hours.len() {
            YEAR_HOURS => Ok(Self(hours)),
            n => Err(TableError::NotAYear(n)),
        }
    }

    pub fn hours(&self) -> &[(f64, f64)] {
        &self.0
    }

    /// Temperature and sun at a share of an hour. The year repeats.
    pub(super) fn at(&self, hour: usize, share: f64) -> (f64, f64) {
        let ((from_c, sun), (to_c, _)) = (self.0[hour % YEAR_HOURS], self.0[(hour + 1) % YEAR_HOURS]);
        (from_c + share * (to_c - from_c), sun)
    }
}

fn hour_of(row: &TableRow<'_>, temperature: usize, sun: usize) -> Result<(f64, f64), TableError> {
    // Instruments read a little below zero at night.
    let sun = row.number(sun, "the sun in W/m²", -50.0..=1600.0);
    let within = |least: f64, most: f64| row.number(temperature, "the temperature in °C", least..=most);
    let outdoor_c = within(-70.0, 60.0).map_err(|why| match within(-94.0, 140.0) {
        Ok(_) => TableError::Fahrenheit(Box::new(why)),
        Err(_) => why,
    })?;
    Ok((outdoor_c, sun?.max(0.0)))
}

fn epw_hours(text: &str) -> Result<Vec<(f64, f64)>, TableError> {
    let lines = numbered_lines(text).skip(EPW_HEADER_LINES);
    lines.map(|(line, text)| hour_of(&TableRow::new(line, text, ','), 6, 13)).collect()
}

fn table_hours(text: &str) -> Result<Vec<(f64, f64)>, TableError> {
    const HEADER: &str = "hour,dry_bulb_C,ghi_Wm2";
    let (header, rows) = table(text)?;
    let (temperature, sun) = (header.required("dry_bulb_C", HEADER)?, header.required("ghi_Wm2", HEADER)?);
    check_widths(&header, &rows)?;
    if let Some(column) = header.column("hour") {
        let mut last = None;
        for row in &rows {
            let hour = row.number(column, "the hour", 0.0..=8784.0)?;
            if let Some(last) = last.replace(hour).filter(|last| hour != last + 1.0) {
                return Err(TableError::OutOfOrder { line: row.line, hour, last });
            }
        }
    }
    rows.iter().map(|row| hour_of(row, temperature, sun)).collect()
}

/// The hot water that the household draws in each quarter of an hour of a year, litres.
#[derive(Debug, Clone, PartialEq)]
pub struct Draws(Vec<f64>);

impl Draws {
    /// Reads a table with the columns `quarter_of_year` and `litres`; a quarter that is left out has none.
    pub fn parse(text: &str) -> Result<Self, TableError> {
        const HEADER: &str = "quarter_of_year,litres";
        let (header, rows) = table(text)?;
        let (quarter, litres) =
            (header.required("quarter_of_year", HEADER)?, header.required("litres", HEADER)?);
        check_widths(&header, &rows)?;
        let mut quarters = vec![0.0; 4 * (YEAR_HOURS + LEAP_DAY.len())];
        for row in rows {
            let at = row.number(quarter, "the quarter", 0.0..=(quarters.len() - 1) as f64)?;
            quarters[at as usize] += row.number(litres, "the water in litres", 0.0..=10_000.0)?;
        }
        Ok(Self(quarters))
    }

    pub(super) fn litres(&self, quarter: usize) -> f64 {
        self.0[quarter]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn year(hours: usize, line: impl Fn(usize, usize) -> String) -> String {
        (0..hours).map(|hour| line(hour, hour / 24 % 30)).collect()
    }

    fn plain(hours: usize) -> String {
        format!("hour,dry_bulb_C,ghi_Wm2\n{}", year(hours, |hour, day| format!("{hour},{day}.5,7\n")))
    }

    #[test]
    fn the_same_year_is_read_from_every_form() {
        let expected = WeatherYear::parse(&plain(8760)).unwrap();
        assert_eq!((expected.at(23, 0.25), expected.at(8760, 0.0)), ((0.75, 7.0), (0.5, 7.0)));
        let lines = |line: fn(usize, usize) -> String| year(8760, line);
        for text in [
            format!(
                "\u{feff}Hour;Dry_Bulb_C;GHI_Wm2\r\n{};;\r\n",
                lines(|h, d| format!("{};{d},5;7\r\n", h + 1))
            ),
            format!("\u{feff}sep=;\r\ndry_bulb_C;ghi_Wm2\r\n{}", lines(|_, d| format!("{d},5;7\r\n"))),
            format!("# mine\rghi_Wm2\tdry_bulb_C\r{}", lines(|_, d| format!("7\t{d}.5\r"))),
            format!("\"dry_bulb_C\",\"ghi_Wm2\"\n{}", lines(|_, d| format!("\"{d},5\",\"7\"\n"))),
            "LOCATION,Here\n".repeat(8) + &lines(|_, d| format!("2001,1,1,1,0,?,{d}.5,0,0,0,0,0,0,7,0\n")),
        ] {
            assert!(WeatherYear::parse(&text).unwrap() == expected, "{text:.60}");
        }
    }

    #[test]
    fn a_leap_year_loses_its_29_february() {
        let leap = WeatherYear::parse(&plain(8784)).unwrap();
        assert_eq!((leap.at(58 * 24, 0.0).0, leap.at(59 * 24, 0.0).0), (28.5, 0.5));
    }

    #[test]
    fn an_error_names_the_line_and_what_to_do() {
        let error = |rows: &str| {
            WeatherYear::parse(&format!("hour,dry_bulb_C,ghi_Wm2\n\n{rows}")).unwrap_err().to_string()
        };
        assert_eq!(
            error("0,280,0"),
            "line 3: the temperature in °C must be a number from -70 to 60, not `280`"
        );
        assert!(error("0,68,0").ends_with("not `68`: if the file is in °F, convert it with (°F - 32) / 1.8"));
        assert!(error("0,NaN,0").ends_with("not `NaN`"));
        assert_eq!(error("0,1"), "line 3: the sun in W/m² is missing");
        assert_eq!(error("0,1,0\n2,1,0"), "line 4: hour 2 follows hour 0: give each once, in order");
        assert!(error("0,6,5,0").starts_with("line 3: it has 4 columns and the header 3"));
        assert!(error("0,1,0").starts_with("it has 1 hours"));
        assert_eq!(WeatherYear::parse(" \n").unwrap_err().to_string(), "the file is empty");
        assert!(
            WeatherYear::parse("0,1,0")
                .unwrap_err()
                .to_string()
                .starts_with("line 1: there is no column `dry_bulb_C`")
        );
    }

    #[test]
    fn quarters_that_are_left_out_draw_nothing() {
        let draws = Draws::parse("quarter_of_year;litres\n28;15,75\n").unwrap();
        assert_eq!((draws.litres(27), draws.litres(28)), (0.0, 15.75));
        assert!(
            Draws::parse("quarter_of_year,litres\n99999,1")
                .unwrap_err()
                .to_string()
                .starts_with("line 2: the quarter")
        );
    }
}
