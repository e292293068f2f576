//! Finds the table in a file of weather, between its preamble and its legend, and its columns and units.

use super::YEAR_HOURS;
use super::clock::{Clock, RowTime};
use super::layouts::{self, EPW, EPW_HEADER, LAYOUTS, Layout};
use crate::simulate::columns::{Table, TableRow, normalized, rows};
use crate::simulate::error::TableError;
use serde_json::Value;
use thermidor_model::spec::units::TEMPERATURE_UNITS;

/// The most fields of a JSON file that become columns.
const COLUMNS_MAX: usize = 64;

/// The most rows that are read from a JSON file: forty years of hours.
const ROWS_MAX: usize = 40 * YEAR_HOURS;

/// The hours of 29 February, counted from 1 January.
const LEAP_DAY: std::ops::Range<usize> = 59 * 24..60 * 24;

/// The number of rows before the first hour of an EPW file.
const EPW_PREAMBLE: usize = 8;

pub(super) struct Sheet {
    pub table: Table,
    /// How times are written, and their columns. If `None`, the table has one row for each hour from 1 January on.
    time: Option<(Clock, Vec<usize>)>,
    /// The column of the temperature.
    pub temperature: usize,
    /// A factor, and an offset that is added after it.
    pub to_celsius: (f64, f64),
    /// The columns whose sum is the sun. There are none if the table has no sun.
    pub sun: Vec<usize>,
}

impl Sheet {
    pub fn of(text: &str) -> Result<Self, TableError> {
        let (mut table, layout) = find_table(&normalized(text))?;
        let header = &table.header;

        // Find the columns.
        let temperature = header.column(layout.temperature).ok_or(TableError::NoWeather)?;
        if header.columns(header.name_and_unit(temperature).0).len() > 1 {
            return Err(TableError::Temperatures { line: header.line });
        }
        let time = layout.time.and_then(|(clock, names)| Some((clock, layouts::columns(header, names)?)));
        let sun = layout.sun.iter().find_map(|names| layouts::columns(header, names)).unwrap_or_default();

        // A unit is in the title, or in a row of its own below it.
        let has_units = table.rows.first().is_some_and(|row| conversion(row.field(temperature)).is_some());
        let units = has_units.then(|| table.rows.remove(0));
        let unit_of = |column: usize| match units.as_ref().filter(|row| !row.field(column).is_empty()) {
            Some(row) => (row.line, row.field(column)),
            None => (header.line, header.name_and_unit(column).1),
        };
        let to_celsius = match unit_of(temperature) {
            (_, "") => (1.0, 0.0),
            (line, unit) => {
                conversion(unit).ok_or_else(|| TableError::TemperatureUnit { line, unit: unit.into() })?
            }
        };
        if let Some((line, unit)) = sun.iter().map(|at| unit_of(*at)).find(|(_, unit)| !is_watts(unit)) {
            return Err(TableError::SunUnit { line, unit: unit.into() });
        }

        // Keep only the rows with data, and check them.
        let mut sheet = Self { table, time, temperature, to_celsius, sun };
        sheet.cut_off_legend();
        sheet.table.check_widths()?;
        sheet.check_one_station()?;

        // Rows without an hour have daily means. Their sun is dropped, because it would shine at night too.
        if sheet.table.rows.first().and_then(|row| sheet.time_of(row)).is_some_and(|time| time.hour.is_none())
        {
            sheet.sun.clear();
        }
        Ok(sheet)
    }

    fn time_of(&self, row: &TableRow) -> Option<RowTime> {
        let (clock, columns) = self.time.as_ref()?;
        clock.read(row, columns)
    }

    fn cut_off_legend(&mut self) {
        // Files that were joined repeat their header.
        self.table.rows.retain(|row| row.fields != self.table.header.fields);
        let rows = &self.table.rows;
        if rows.first().is_none_or(|row| self.time_of(row).is_none()) {
            return;
        }

        // A legend or another table follows an empty line.
        let is_end = |pair: &[TableRow]| pair[1].line > pair[0].line + 1 && self.time_of(&pair[1]).is_none();
        let end = rows.windows(2).position(is_end).map_or(rows.len(), |last| last + 1);
        let last = rows[..end].iter().rposition(|row| self.time_of(row).is_some()).unwrap_or(0);
        self.table.rows.truncate(last + 1);
    }

    /// Refuses a download that has several stations.
    fn check_one_station(&self) -> Result<(), TableError> {
        let Table { header, rows } = &self.table;
        if let Some(column) = header.column(&["STATIONS_ID", "location_id"])
            && let Some(row) = rows.iter().find(|row| row.field(column) != rows[0].field(column))
        {
            let first = rows[0].field(column).into();
            return Err(TableError::Mixed { line: row.line, first, other: row.field(column).into() });
        }
        Ok(())
    }

    /// Returns the year and the hour of the year for each row, or `None` for a row of 29 February.
    pub fn hours(&self) -> Result<Vec<Option<(i64, usize)>>, TableError> {
        if self.time.is_none() {
            return self.counted_hours();
        }
        let hour = |row| self.time_of(row).map(RowTime::in_year).ok_or(TableError::NoTime { line: row.line });
        self.table.rows.iter().map(hour).collect()
    }

    /// Like [`Self::hours`], for a table without dates. It must have one row for each hour of a year.
    fn counted_hours(&self) -> Result<Vec<Option<(i64, usize)>>, TableError> {
        let Table { header, rows } = &self.table;
        if let Some(column) = header.column(&["hour"]) {
            let mut last = None;
            for row in rows {
                let hour = row.number(column, "the hour", 0.0..=8784.0)?;
                if let Some(last) = last.replace(hour).filter(|last| hour != last + 1.0) {
                    return Err(TableError::OutOfOrder { line: row.line, hour, last });
                }
            }
        } else if header.fields.iter().filter(|title| !title.is_empty()).count() > 1 + self.sun.len() {
            // Another column may have dates that do not begin in January.
            return Err(TableError::NoTimeColumn { line: header.line });
        }

        let mut hours: Vec<_> = (0..YEAR_HOURS).map(|hour| Some((0, hour))).collect();
        if rows.len() == YEAR_HOURS + LEAP_DAY.len() {
            hours.splice(LEAP_DAY.start..LEAP_DAY.start, LEAP_DAY.map(|_| None));
        }
        if hours.len() == rows.len() { Ok(hours) } else { Err(TableError::NotAYear(rows.len())) }
    }

    /// Describes which columns were taken.
    pub fn describe_columns(&self) -> String {
        let titles = |columns: &[usize], between: &str| {
            let title =
                |at: &usize| format!("`{:.40}`", self.table.header.field(*at).replace(char::is_control, " "));
            columns.iter().map(title).collect::<Vec<_>>().join(between)
        };

        let time = match &self.time {
            Some((_, columns)) => format!("time from {}", titles(columns, " ")),
            None => "hours from 1 January".to_owned(),
        };
        let sun = match self.sun.as_slice() {
            [] => "no sun, so rooms need more heat than they will".to_owned(),
            columns => format!("sun from {}", titles(columns, " + ")),
        };
        format!("{time}, temperature from {}, {sun}", titles(&[self.temperature], ""))
    }
}

/// The factor and the offset that lead from `°F`, `[K]` or `degC` to °C.
fn conversion(unit: &str) -> Option<(f64, f64)> {
    let name =
        unit.trim_matches(['(', ')', '[', ']']).trim_start_matches("deg").trim_start_matches(['°', ' ']);
    let (_, factor, offset) =
        TEMPERATURE_UNITS.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))?;
    Some((*factor, *offset))
}

/// Whether a unit is W/m², in any spelling, or not given. Over an hour, Wh/m² is the same.
fn is_watts(unit: &str) -> bool {
    let letters = unit.replace(|sign: char| !sign.is_ascii_alphabetic(), "");
    ["", "Wm", "Whm"].iter().any(|known| known.eq_ignore_ascii_case(&letters))
}

fn find_table(text: &str) -> Result<(Table, &'static Layout), TableError> {
    let start = text.trim_start();
    if start.is_empty() {
        return Err(TableError::Empty);
    }

    if start.starts_with("LOCATION,") {
        let header = TableRow { line: EPW_PREAMBLE, fields: EPW_HEADER.split(',').collect() };
        let mut rows: Vec<TableRow> = rows(text, b',').skip(EPW_PREAMBLE).collect::<Result<_, _>>()?;
        rows.iter_mut().for_each(|row| row.fields.truncate(header.fields.len()));
        return Ok((Table { header, rows }, &EPW));
    }

    if start.starts_with('{') {
        let table = json_table(&serde_json::from_str(text)?).ok_or(TableError::NoWeather)?;
        let layout = LAYOUTS.iter().find(|layout| layout.has_header(&table.header));
        return Ok((table, layout.ok_or(TableError::NoWeather)?));
    }

    for layout in &LAYOUTS {
        if let Some(table) = Table::find(text, layout.separators, |row| layout.has_header(row))? {
            return Ok((table, layout));
        }
    }
    Err(TableError::NoWeather)
}

/// Converts JSON to a table, whose rows are numbered as if they stood below a header.
fn json_table(json: &Value) -> Option<Table> {
    let row = |line: usize, values: Vec<&Value>| {
        let cell = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
        TableRow { line, fields: values.into_iter().map(cell).collect() }
    };

    // PVGIS has an array of objects.
    if let Some(items) = ["tmy_hourly", "hourly"].iter().find_map(|name| json["outputs"][name].as_array()) {
        let keys: Vec<&String> = items.first()?.as_object()?.keys().take(COLUMNS_MAX).collect();
        let rows = items.iter().take(ROWS_MAX).zip(2..);
        let rows = rows.map(|(item, line)| row(line, keys.iter().map(|key| &item[key]).collect())).collect();
        return Some(Table { header: TableRow { line: 1, fields: keys.into_iter().collect() }, rows });
    }

    // Open-Meteo has an object of arrays, and their units beside it.
    let name = ["hourly", "minutely_15", "daily"].into_iter().find(|name| json[name].is_object())?;
    let units = &json[format!("{name}_units")];
    let columns: Vec<(&String, &Value)> = json[name].as_object()?.iter().take(COLUMNS_MAX).collect();
    let title = |key: &String| units[key].as_str().map_or(key.clone(), |unit| format!("{key} ({unit})"));
    let header = TableRow { line: 1, fields: columns.iter().map(|(key, _)| title(key)).collect() };
    let rows = 0..json[name]["time"].as_array()?.len().min(ROWS_MAX);
    let rows = rows.map(|at| row(at + 2, columns.iter().map(|(_, column)| &column[at]).collect())).collect();
    Some(Table { header, rows })
}
