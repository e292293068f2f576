//! `thermidor energy`: what the heat was good for, and what it cost.

use crate::console::output::{Format, Output, print, print_line, table};
use clap::Args;
use thermidor_api::energy::{EnergyLine, EnergyReport};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::energy::Computing;
use thermidor_model::energy_ledger::CalendarMonth;
use thermidor_model::spec::units::rounded_duration;

/// A smaller amount of energy would be printed as 0.
const SHOWN_MIN_KWH: f64 = 0.005;

#[derive(Debug, Args)]
pub struct EnergyArgs {
    /// Show only this month, such as 2026-01, 12 or december; without a value, the present one.
    #[arg(long, value_parser = super::month::of_calendar)]
    month: Option<Option<CalendarMonth>>,
    #[command(flatten)]
    output: Output,
}

pub fn main(paths: &Paths, args: &EnergyArgs) -> Result<(), CommandError> {
    let month = args
        .month
        .map(|given| given.unwrap_or_else(|| CalendarMonth::of(thermidor_host::time_zone::now().date())));
    let report: EnergyReport = client::call(paths, request::Energy { month })?;
    match args.output.format {
        Format::Table => print_line(&text(&report)),
        format => print(&report, format)?,
    }
    Ok(())
}

fn text(report: &EnergyReport) -> String {
    let mut parts = match (report.months.as_slice(), report.month) {
        ([], Some(month)) => vec![format!("no energy was counted in {month}")],
        ([], None) => {
            vec![
                "no energy was counted yet: a radiator counts once home.yaml declares its `power:`"
                    .to_string(),
            ]
        }
        ([only], _) => tables(report, &only.name),
        ([first, .., last], _) => tables(report, &format!("{} to {}", first.name, last.name)),
    };

    let notes = notes(report);
    if !notes.is_empty() {
        parts.push(notes.join("\n"));
    }
    parts.join("\n\n")
}

fn tables(report: &EnergyReport, span: &str) -> Vec<String> {
    let classes = report.classes.iter().filter(|class| class.given_kwh > 0.0);
    let mut tables = vec![
        format!("energy of {span}"),
        sums_table("RADIATOR", report.radiators.iter().chain([&report.total])),
        sums_table("CLASS", classes),
    ];

    if !report.services.is_empty() {
        tables.push(sums_table("SERVICE", report.services.iter()));
    }
    if !report.friends.is_empty() {
        let rows = report
            .friends
            .iter()
            .map(|(friend, it)| [friend.to_string(), computing_text(it.given), computing_text(it.received)]);
        tables.push(table(["FRIEND", "GIVEN TO ITS JOBS", "RECEIVED FOR OURS"], rows));
    }
    if report.months.len() > 1 {
        tables.push(sums_table("MONTH", report.months.iter()));
    }
    tables
}

fn sums_table<'a>(title: &str, lines: impl Iterator<Item = &'a EnergyLine>) -> String {
    let in_unit = |number: Option<f64>, unit: &str| number.map_or("-".into(), |n| format!("{n:.2} {unit}"));
    let row = |line: &EnergyLine| {
        [
            line.name.replace('_', " "),
            kwh(line.given_kwh),
            kwh(line.wanted_kwh),
            kwh(line.wasted_kwh),
            in_unit(line.cost, "€"),
            in_unit(line.would_have_cost, "€"),
            in_unit(line.co2_kg, "kg"),
        ]
    };
    table([title, "GIVEN", "WANTED", "WASTED", "COST", "WOULD HAVE COST", "CO2"], lines.map(row))
}

pub fn computing_text(computing: Computing) -> String {
    let energy =
        if computing.wh < 1000.0 { format!("{:.1} Wh", computing.wh) } else { kwh(computing.wh / 1000.0) };
    format!("{energy}, {} of a core", rounded_duration((computing.core_s * 1000.0) as u64))
}

fn kwh(kwh: f64) -> String {
    format!("{kwh:.2} kWh")
}

/// Returns notes on what the tables leave out.
fn notes(report: &EnergyReport) -> Vec<String> {
    let total = &report.total;
    let mut notes = Vec::new();
    let unjudged_kwh = total.given_kwh - total.wanted_kwh - total.wasted_kwh;
    if unjudged_kwh >= SHOWN_MIN_KWH {
        notes.push(format!("{} had no known demand, and are neither wanted nor wasted", kwh(unjudged_kwh)));
    }
    if total.unpriced_kwh >= SHOWN_MIN_KWH {
        notes.push(format!(
            "{} had no known price (`energy.price` in home.yaml), and are in none of the costs",
            kwh(total.unpriced_kwh)
        ));
    }

    for (radiator, reason) in &report.not_answering {
        notes.push(format!("! {radiator} does not answer, so its last hours may be missing ({reason})"));
    }
    notes
}
