//! `thermidor history`: a room's temperature, target and heat over time.

use crate::arguments::{duration_s, past_moment_ms};
use crate::console::output::{Format, Output, celsius, print_line, print_list, table, watts};
use clap::Args;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use std::collections::BTreeMap;
use thermidor_api::history::{CHUNK_MS, HistoryPoint, KEPT_MS, PointMean, STEP_MS};
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::name::UnixMs;
use thermidor_model::state::Role;
use thermidor_model::{RadiatorName, State};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A table uses the shortest of these steps that gives it no more than [`TABLE_ROWS`] rows.
const TABLE_STEPS_MS: [u64; 5] = [STEP_MS, HOUR_MS, 6 * HOUR_MS, DAY_MS, 7 * DAY_MS];
const TABLE_ROWS: u64 = 50;

const CSV_HEADER: &str =
    "time,temperature_c,target_c,outdoor_c,demand_w,services_w,useful_work_w,plain_load_w,element_w";

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Name of the radiator.
    radiator: RadiatorName,
    /// From when: a duration like 7d, a time like 08:00, `yesterday`, or a date.
    #[arg(long, value_name = "TIME", default_value = "24h")]
    since: String,
    /// Until when, in the same way; now if omitted.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// The time that one row stands for, such as 1h or 1d. If omitted, what fits a screen; 5m for CSV, JSON and YAML.
    #[arg(long, value_name = "DURATION")]
    every: Option<String>,
    /// Print CSV, for a spreadsheet.
    #[arg(long, conflicts_with_all = ["format", "json"])]
    csv: bool,
    #[command(flatten)]
    output: Output,
}

pub fn main(paths: &Paths, args: &HistoryArgs) -> Result<(), CommandError> {
    let radiator = &args.radiator;
    let now_ms = unix_ms();
    let until_ms = args.until.as_deref().map_or(Ok(now_ms + 1), past_moment_ms)?.min(now_ms + 1);
    let since_ms = past_moment_ms(&args.since)?;
    if since_ms >= until_ms {
        return Err(CommandError::new("`--since` is not before `--until`, or not in the past"));
    }
    let since_ms = since_ms.max(now_ms.saturating_sub(KEPT_MS));
    let step_ms = choose_step_ms(args, until_ms.saturating_sub(since_ms))?;

    let mut rows = HistoryRows { step_ms, zone: thermidor_host::time_zone::get(), means: BTreeMap::new() };
    let mut is_current = true;
    for from_ms in (rows.beginning_ms(since_ms)..until_ms).step_by(CHUNK_MS as usize) {
        let chunk = client::call(paths, request::History { radiator: radiator.clone(), from_ms, until_ms })?;
        chunk.points.iter().for_each(|point| rows.add(point));
        is_current &= chunk.is_current;
    }

    let state: State = client::call(paths, request::State)?;
    match state.node(radiator) {
        None if rows.means.is_empty() => return Err(state.unknown_radiator(radiator).into()),
        Some(id) if state.members[&id].role != Role::Radiator => {
            return Err(CommandError::new(format!("{radiator} is a witness and heats no room")));
        }
        Some(_) if !is_current => {
            eprintln!("warning: {radiator} does not answer, so its last minutes may be missing")
        }
        _ => {}
    }

    match args.output.format {
        _ if args.csv => print_line(&rows.csv()),
        Format::Table if rows.means.is_empty() => eprintln!("{radiator} has no history for that time."),
        Format::Table => print_line(&rows.table()),
        format => print_list(rows.points().collect(), format)?,
    }
    Ok(())
}

/// Returns the time that one row stands for, in a history that covers `span_ms`.
fn choose_step_ms(args: &HistoryArgs, span_ms: u64) -> Result<u64, CommandError> {
    if let Some(every) = &args.every {
        let step_ms = 1000 * duration_s(every)?;
        if !step_ms.is_multiple_of(STEP_MS) || step_ms > 366 * DAY_MS {
            return Err(CommandError::new("`--every` must be a multiple of 5 minutes, and a year at most"));
        }
        return Ok(step_ms);
    }

    let is_table = !args.csv && args.output.format == Format::Table;
    if !is_table {
        return Ok(STEP_MS);
    }
    let fitting = TABLE_STEPS_MS.into_iter().find(|step_ms| span_ms / step_ms <= TABLE_ROWS);
    Ok(fitting.unwrap_or(7 * DAY_MS))
}

/// Means over steps of the local clock, so that a day begins at midnight.
struct HistoryRows {
    step_ms: u64,
    zone: TimeZone,
    /// The mean of each row, by the time at which the row begins.
    means: BTreeMap<UnixMs, PointMean>,
}

impl HistoryRows {
    fn local(&self, at_ms: UnixMs) -> ZonedDateTime {
        Timestamp::from_millisecond(at_ms.cast_signed())
            .unwrap_or_default()
            .to_zoned_datetime(self.zone.clone())
    }

    /// Returns the beginning of the row that contains `at_ms`. A week begins on Monday.
    fn beginning_ms(&self, at_ms: UnixMs) -> UnixMs {
        let offset_ms = |at_ms| 1000 * i64::from(self.local(at_ms).offset().seconds());
        let since_monday_ms = at_ms.saturating_add_signed(offset_ms(at_ms)) + 3 * DAY_MS;
        let begins_ms = at_ms.saturating_sub(since_monday_ms % self.step_ms);
        // Summer time may have begun or ended since.
        let clock_change_ms =
            if self.step_ms > HOUR_MS { offset_ms(at_ms) - offset_ms(begins_ms) } else { 0 };
        begins_ms.saturating_add_signed(clock_change_ms)
    }

    fn add(&mut self, point: &HistoryPoint) {
        self.means.entry(self.beginning_ms(point.at_ms)).or_default().add(point, 1.0);
    }

    fn points(&self) -> impl Iterator<Item = HistoryPoint> {
        self.means.iter().map(|(at_ms, mean)| mean.point(*at_ms))
    }

    fn csv(&self) -> String {
        let line = |point: HistoryPoint| {
            let values = point.values().map(|value| value.map(|value| value.to_string()).unwrap_or_default());
            format!("\n{},{}", self.local(point.at_ms).strftime("%Y-%m-%dT%H:%M%:z"), values.join(","))
        };
        CSV_HEADER.to_owned() + &self.points().map(line).collect::<String>()
    }

    fn table(&self) -> String {
        let format = if self.step_ms.is_multiple_of(DAY_MS) { "%Y-%m-%d" } else { "%Y-%m-%d %H:%M" };
        let mut rows = Vec::new();
        let mut last_ms = None;
        for point in self.points() {
            let previous_ms = last_ms.replace(point.at_ms);
            let follows_gap =
                previous_ms.is_some_and(|previous_ms| 2 * (point.at_ms - previous_ms) > 3 * self.step_ms);
            if follows_gap {
                rows.push(["no data", "", "", "", "", ""].map(String::from));
            }

            rows.push([
                self.local(point.at_ms).strftime(format).to_string(),
                celsius(point.temperature_c),
                celsius(point.target_c),
                celsius(point.outdoor_c),
                watts(Some(point.given_w.total())),
                watts(Some(point.given_w.element)),
            ]);
        }
        table(["FROM", "TEMP", "TARGET", "OUTDOORS", "HEAT", "BY ELEMENT"], rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four days around the beginning of summer time, each as warm as its number, without the 29th.
    fn march(step_ms: u64) -> HistoryRows {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let mut rows = HistoryRows { step_ms, zone, means: BTreeMap::new() };
        let start_ms =
            "2027-03-27T00:00+01:00".parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        for at_ms in (start_ms..start_ms + 95 * HOUR_MS).step_by(STEP_MS as usize) {
            let day = rows.local(at_ms).day();
            if day != 29 {
                rows.add(&HistoryPoint { at_ms, temperature_c: Some(day.into()), ..HistoryPoint::default() });
            }
        }
        rows
    }

    #[test]
    fn days_begin_at_local_midnight_and_a_gap_is_shown_as_one() {
        let table = march(DAY_MS).table();
        let rows: Vec<String> =
            table.lines().map(|line| line.split_whitespace().take(2).collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows, ["FROM TEMP", "2027-03-27 27.0", "2027-03-28 28.0", "no data", "2027-03-30 30.0"]);
        let weeks = march(7 * DAY_MS).table();
        assert!(weeks.contains("2027-03-22") && weeks.contains("2027-03-29"), "{weeks}");
    }

    #[test]
    fn csv_has_the_offset_of_each_time_and_leaves_unknown_values_empty() {
        let csv = march(HOUR_MS).csv();
        let lines: Vec<&str> = csv.lines().collect();
        assert_eq!(
            lines[26..28],
            ["2027-03-28T01:00+01:00,28,,,,0,0,0,0", "2027-03-28T03:00+02:00,28,,,,0,0,0,0"]
        );
        assert_eq!(lines.len(), 1 + 24 + 23 + 24);
    }
}
