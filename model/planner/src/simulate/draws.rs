//! Reads from a file how much hot water a household draws during a simulated year.

use super::columns::{SEPARATORS, Table, TableRow, normalized};
use super::error::TableError;
use super::weather::YEAR_HOURS;

/// The litres of hot water that the household draws in each quarter of an hour of a year.
#[derive(Debug, Clone, PartialEq)]
pub struct Draws(Vec<f64>);

impl Draws {
    /// Reads a table with the columns `quarter_of_year` and `litres`; a quarter that is left out has none.
    pub fn parse(text: &str) -> Result<Self, TableError> {
        let columns = |row: &TableRow| row.column(&["quarter_of_year"]).zip(row.column(&["litres"]));
        let table = Table::find(&normalized(text), SEPARATORS, |row| columns(row).is_some())?;
        let table = table.ok_or(TableError::NoDraws)?;
        let (quarter, litres) = columns(&table.header).ok_or(TableError::NoDraws)?;
        table.check_widths()?;

        // There is room for the extra day of a leap year.
        let mut quarters = vec![0.0; 4 * (YEAR_HOURS + 24)];
        for row in table.rows {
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
