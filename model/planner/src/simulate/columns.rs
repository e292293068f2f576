//! Tables of numbers as spreadsheets save them: with commas, semicolons or tabs, quotes and decimal commas.

use super::error::TableError;
use csv::{Position, ReaderBuilder, StringRecord, Trim};
use std::ops::RangeInclusive;

pub(super) const SEPARATORS: &[u8] = b",;\t";

/// The header is searched for among this many rows at the start.
const PREAMBLE_MAX: usize = 200;

/// Returns the text with one kind of line end, by which lines are counted, and without the byte order marks of files
/// that were joined.
pub(super) fn normalized(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace('\u{feff}', "")
}

/// The rows of a [`normalized`] text, without empty ones and comments.
pub(super) fn rows(text: &str, separator: u8) -> impl Iterator<Item = Result<TableRow, csv::Error>> {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true).trim(Trim::All);

    let row = move |mut fields: StringRecord| {
        // The reader's position is before the empty lines that it has skipped.
        let start = fields.position().cloned().unwrap_or_else(Position::new);
        let skipped = text.as_bytes()[start.byte() as usize..].iter().take_while(|byte| **byte == b'\n');
        let line = start.line() as usize + skipped.count();

        // Spaces also align columns.
        if separator == b' ' {
            fields = fields.iter().filter(|field| !field.is_empty()).collect();
        }
        let is_empty = fields.iter().all(|field| field.trim_matches('*').is_empty());
        (!is_empty && !fields[0].starts_with('#')).then_some(TableRow { line, fields })
    };
    builder.from_reader(text.as_bytes()).into_records().filter_map(move |record| record.map(row).transpose())
}

pub(super) struct Table {
    pub header: TableRow,
    pub rows: Vec<TableRow>,
}

impl Table {
    /// Finds the table below the first row that is a header with one of the separators.
    pub fn find(
        text: &str,
        separators: &[u8],
        is_header: impl Fn(&TableRow) -> bool,
    ) -> Result<Option<Self>, TableError> {
        for separator in separators {
            let mut rows = rows(text, *separator);
            let header = rows.by_ref().take(PREAMBLE_MAX).find(|row| row.as_ref().map_or(true, &is_header));
            if let Some(header) = header {
                return Ok(Some(Self { header: header?, rows: rows.collect::<Result<_, _>>()? }));
            }
        }
        Ok(None)
    }

    /// Refuses a row that is wider than the header, as decimal commas between commas make it.
    pub fn check_widths(&self) -> Result<(), TableError> {
        let wanted = self.header.fields.len();
        match self.rows.iter().find(|row| row.fields.iter().skip(wanted).any(|field| !field.is_empty())) {
            Some(row) => Err(TableError::TooWide { line: row.line, columns: row.fields.len(), wanted }),
            None => Ok(()),
        }
    }
}

/// A line of a table.
pub(super) struct TableRow {
    pub line: usize,
    pub fields: StringRecord,
}

impl TableRow {
    /// The columns of a header that have this name, whatever their case, their punctuation and their units.
    pub fn columns(&self, name: &str) -> Vec<usize> {
        let letters = |text: &str| text.replace(|sign: char| !sign.is_alphanumeric(), "").to_lowercase();
        let wanted = letters(name);
        (0..self.fields.len()).filter(|at| letters(self.name_and_unit(*at).0) == wanted).collect()
    }

    /// The column of a header that has the first of these names.
    pub fn column(&self, names: &[&str]) -> Option<usize> {
        names.iter().flat_map(|name| self.columns(name)).next()
    }

    /// Splits a title such as `temperature (°C)`.
    pub fn name_and_unit(&self, column: usize) -> (&str, &str) {
        let title = self.field(column);
        match title.strip_suffix([')', ']']).and_then(|rest| rest.split_once(['(', '['])) {
            // PVGIS names its sun `G(h)`, `G(i)` and so on.
            Some((name, unit)) if name != "G" && !unit.contains([')', ']']) => (name, unit),
            _ => (title, ""),
        }
    }

    pub fn field(&self, column: usize) -> &str {
        self.fields.get(column).unwrap_or_default()
    }

    /// Parses the number in a column. `what` names the quantity and its unit, for errors.
    pub fn number(
        &self,
        column: usize,
        what: &'static str,
        range: RangeInclusive<f64>,
    ) -> Result<f64, TableError> {
        let line = self.line;
        let field = self.field(column);
        if field.is_empty() {
            return Err(TableError::NoValue { line, what });
        }

        field.replace(',', ".").parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
            let (least, most) = range.into_inner();
            TableError::OutOfRange { line, what, least, most, field: field.to_owned() }
        })
    }
}
