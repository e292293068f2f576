//! What commands print: tables, JSON or YAML, and lines.

use clap::{Args, ValueEnum};
use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
use serde::Serialize;
use thermidor_api::CommandError;
use thermidor_api::format::timestamp;
use thermidor_api::states::ReplicaCondition;
use thermidor_api::status::{Listing, VERSION};
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::telemetry::ProbeReport;

pub fn print_json<T: Serialize>(value: &T) -> Result<(), CommandError> {
    let text = serde_json::to_string_pretty(value).map_err(|e| CommandError::new(e.to_string()))?;
    print_line(&with_all_controls_escaped(&text));
    Ok(())
}

/// JSON may leave the control characters above U+001F as they are. Printing would replace them, and so change the data.
fn with_all_controls_escaped(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        match letter {
            '\u{7f}'..='\u{9f}' => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
    escaped
}

/// Prints JSON or YAML; the caller draws its table itself.
pub fn print<T: Serialize>(value: &T, format: Format) -> Result<(), CommandError> {
    match format {
        Format::Yaml => {
            // Converted from JSON, so that both have the same fields.
            let value = serde_json::to_value(value).map_err(|e| CommandError::new(e.to_string()))?;
            let text = serde_saphyr::to_string(&value).map_err(|e| CommandError::new(e.to_string()))?;
            print_line(text.trim_end());
            Ok(())
        }
        _ => print_json(value),
    }
}

/// Prints a list with the format's version.
pub fn print_list<T: Serialize>(items: Vec<T>, format: Format) -> Result<(), CommandError> {
    print(&Listing { version: VERSION, items }, format)
}

/// Prints a list as a table with one row for each item, or as JSON or YAML.
pub fn print_rows<T: Serialize, const N: usize>(
    items: Vec<T>,
    format: Format,
    header: [&str; N],
    row: impl Fn(T) -> [String; N],
) -> Result<(), CommandError> {
    if format != Format::Table {
        return print_list(items, format);
    }
    print_line(&table(header, items.into_iter().map(row)));
    Ok(())
}

/// Prints a line. A closed pipe (`| head`) is not an error.
pub fn print_line(text: &str) {
    println!("{text}");
}

pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    table_of(header.map(str::to_owned).into(), rows.into_iter().map(Vec::from))
}

fn table_of(header: Vec<String>, rows: impl Iterator<Item = Vec<String>>) -> String {
    let longest_word = |text: &str| text.split(' ').map(|word| word.chars().count()).max().unwrap_or(0);
    let mut min_widths: Vec<_> = header.iter().map(|title| longest_word(title)).collect();

    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header);
    for row in rows {
        for (width, cell) in min_widths.iter_mut().zip(&row) {
            *width = longest_word(cell).max(*width);
        }
        table.add_row(row);
    }

    // A narrow terminal breaks cells between words only, so a column holds its longest word and the padding.
    let min_widths =
        min_widths.into_iter().map(|letters| Width::Fixed(u16::try_from(letters + 2).unwrap_or(u16::MAX)));
    table.set_constraints(min_widths.map(ColumnConstraint::LowerBoundary));
    table.lines().map(|l| l.trim_end().to_string()).collect::<Vec<_>>().join("\n")
}

/// The columns that a home without heating does not show.
const HEAT_COLUMNS: [&str; 5] = ["HEATS", "TEMP", "TARGET", "DEMAND", "POWER"];

/// A table whose columns about heat are there only if the home `heats`.
pub fn heat_table<const N: usize>(
    heats: bool,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let shown = header.map(|title| heats || !HEAT_COLUMNS.contains(&title));
    let pick = |row: [String; N]| {
        Vec::from_iter(row.into_iter().zip(shown).filter_map(|(cell, is_shown)| is_shown.then_some(cell)))
    };
    table_of(pick(header.map(str::to_owned)), rows.into_iter().map(pick))
}

pub fn celsius(c: Option<f64>) -> String {
    c.map_or("-".into(), |c| format!("{c:.1} °C"))
}

pub fn watts(w: Option<f64>) -> String {
    w.map_or("-".into(), |w| format!("{w:.0} W"))
}

pub fn local_time(at_ms: u64) -> String {
    match timestamp(at_ms) {
        Some(at) => {
            at.to_zoned_datetime(thermidor_host::time_zone::get()).strftime("%Y-%m-%d %H:%M:%S").to_string()
        }
        None => at_ms.to_string(),
    }
}

pub fn time_or_dash(at_ms: Option<u64>) -> String {
    at_ms.map_or("-".into(), local_time)
}

/// A time near `now` as a person would say it: `04:12` today, else with its date.
pub fn time_of_day(at_ms: u64, now_ms: u64) -> String {
    let zone = if cfg!(test) { jiff::tz::TimeZone::UTC } else { thermidor_host::time_zone::get() };
    let zoned = |ms| timestamp(ms).map(|at| at.to_zoned_datetime(zone.clone()));
    match (zoned(at_ms), zoned(now_ms)) {
        (Some(at), Some(now)) if at.date() == now.date() => at.strftime("%H:%M").to_string(),
        (Some(at), _) => at.strftime("%Y-%m-%d %H:%M").to_string(),
        _ => at_ms.to_string(),
    }
}

/// The result of the last probe, and its age.
pub fn probe_text(probe: Option<&ProbeReport>) -> String {
    let Some(probe) = probe else { return "-".into() };
    let result = match (probe.healthy, probe.trouble.as_str()) {
        (Some(true), "") => "ok".to_string(),
        (Some(true), error) => format!("ok, but the last attempt failed: {error}"),
        (Some(false), error) => format!("failed: {error}"),
        (None, "") => "unknown".into(),
        (None, error) => format!("not ok yet: {error}"),
    };
    format!("{result}, {} ago", rounded_duration(probe.age_ms))
}

/// A replica's state as a table shows it. The words in `-o json` stay as they are, because programs compare them.
pub fn replica_state(state: &ReplicaCondition) -> String {
    match state {
        ReplicaCondition::CatchingUp => "resyncing".into(),
        ReplicaCondition::NotHeard => "no answer".into(),
        other => other.to_string(),
    }
}

/// Output format of commands that only read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Text in columns, for people.
    Table,
    /// JSON with a version number, for programs.
    Json,
    /// The same data as YAML.
    Yaml,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Output {
    /// Output format.
    #[arg(
        short = 'o',
        long = "output",
        value_enum,
        default_value = "table",
        default_value_if("json", "true", "json")
    )]
    pub format: Format,
    /// The same as `-o json`.
    #[arg(long)]
    json: bool,
}

impl Output {
    pub const TABLE: Self = Self { format: Format::Table, json: false };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_the_control_characters_of_its_data() {
        let name = "é\x1b\x7f\u{9b}";
        let json = with_all_controls_escaped(&serde_json::to_string(name).unwrap());
        assert!(!json.contains(char::is_control));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), name);
    }

    #[test]
    fn a_probe_is_shown_with_its_age() {
        let text = |healthy, trouble: &str| {
            probe_text(Some(&ProbeReport {
                healthy,
                age_ms: 130_000,
                trouble: trouble.into(),
                legs: vec![],
                is_refusal: false,
            }))
        };
        assert_eq!(text(Some(true), ""), "ok, 2 min ago");
        assert_eq!(text(Some(false), "login: no"), "failed: login: no, 2 min ago");
        assert_eq!(text(None, "no greeting"), "not ok yet: no greeting, 2 min ago");
        assert_eq!(probe_text(None), "-");
    }
}
