//! The results of `thermidor simulate`, for programs and as tables.

use crate::console::output::table;
use serde::Serialize;
use thermidor_planner::simulate::{Assumptions, HomeTotals, RadiatorTotals};

/// What `-o json` prints.
#[derive(Debug, Serialize)]
pub struct Comparison {
    pub version: u32,
    pub home: String,
    pub month: Option<u8>,
    pub days: usize,
    pub assumptions: Assumptions,
    pub as_declared: HomeTotals,
    /// `None` if power always costs the same.
    pub ignoring_prices: Option<HomeTotals>,
    pub electric_heaters: HomeTotals,
}

/// A row's title, its number, and how many decimals that has.
type TotalsRow = (&'static str, fn(&HomeTotals) -> f64, usize);

const ROWS: [TotalsRow; 14] = [
    ("heat, kWh", |t| t.heat.kwh.total(), 0),
    ("- services and idle machines", |t| t.heat.kwh.services, 0),
    ("- useful work", |t| t.heat.kwh.useful_work, 0),
    ("- plain load", |t| t.heat.kwh.plain_load, 0),
    ("- element or heater", |t| t.heat.kwh.element, 0),
    ("heat that is not wasted, %", |t| 100.0 * t.useful_share, 1),
    ("from the roof, kWh", |t| t.own_kwh, 0),
    ("under target, K·h", |t| t.heat.under_kh, 0),
    ("water below 40 °C, l", |t| t.heat.too_cold_l, 0),
    ("moves", |t| t.moves as f64, 0),
    ("most moves in a day", |t| t.most_moves_in_a_day as f64, 0),
    ("longest downtime of a service in all, s", |t| t.downtime_s, 1),
    ("cost, €", |t| t.cost_eur, 2),
    ("CO2, kg", |t| t.co2_kg, 0),
];

pub fn text(comparison: &Comparison) -> String {
    let home = &comparison.as_declared;
    let rows = ROWS.map(|(title, number, decimals)| {
        let cell = |totals| format!("{:.decimals$}", number(totals));
        [title.to_owned(), cell(home), cell(&comparison.electric_heaters)]
    });
    let mut parts = vec![table(["", "THIS HOME", "HEATERS AND A RENTED SERVER"], rows)];
    if let Some(other) = &comparison.ignoring_prices {
        parts.push(format!(
            "Without following price and sun it would cost {:.2} €, with {:.0} K·h under target.",
            other.cost_eur, other.heat.under_kh
        ));
    }

    parts.push(radiators(home));
    if !home.services.is_empty() {
        parts.push(services(home));
    }
    parts.extend(assumption_notes(comparison));

    let span = if comparison.month.is_some() { "month" } else { "year" };
    let verdicts = home.radiators.iter().map(|(name, radiator)| verdict(name.as_str(), radiator, span));
    parts.push(verdicts.collect::<Vec<_>>().join("\n"));
    parts.join("\n\n")
}

/// Returns the paragraphs that say what the simulation has assumed.
fn assumption_notes(comparison: &Comparison) -> Vec<String> {
    let home = &comparison.as_declared;
    let assumed = comparison.assumptions;
    let mut notes = vec![format!(
        "Assumed: {} W for each steady service, {} s for a move, {} € a month for the server,\n\
         usually {} € and {} g of CO2 for a bought kWh, {} kW on the roof.",
        assumed.service_w,
        assumed.move_s,
        assumed.server_eur_per_month,
        assumed.price_eur_per_kwh,
        assumed.co2_g_per_kwh,
        assumed.roof_kw
    )];
    if home.heat.kwh.useful_work > 0.0 {
        notes.push("Assumed for useful work: your filler and elastic services never run out of it.".into());
    }

    let undescribed =
        home.radiators.iter().filter(|(_, it)| it.need.is_some_and(|need| need.room_is_assumed));
    let undescribed: Vec<&str> = undescribed.map(|(name, _)| name.as_str()).collect();
    if !undescribed.is_empty() {
        notes.push(format!(
            "Assumed for {}: a room of 14 m² in a house from 2005.\n\
             Describe yours, as in `room: {{ area: 20, built: 1975 }}`: most rooms need more.",
            undescribed.join(", ")
        ));
    }
    notes
}

fn verdict(name: &str, radiator: &RadiatorTotals, span: &str) -> String {
    let heat = &radiator.heat;
    let is_short = radiator.need.is_some_and(|need| need.has_w < need.coldest_day_w);
    let fall = if is_short {
        format!(" It falls to {} °C.", radiator.lowest_c.round() as i32)
    } else {
        String::new()
    };

    match radiator.need {
        Some(need) if need.kwh < 0.5 => format!("{name} needs no heat in this {span}."),
        Some(need) => format!(
            "{name} needs {:.0} W on the coldest day and has {:.0}; its computer gives {:.0} % of the {span}'s heat.{fall}",
            (need.coldest_day_w / 10.0).ceil() * 10.0,
            need.has_w,
            100.0 * need.computer_share
        ),
        None => format!(
            "{name} has {:.0} % of its water warm enough; its computer gives {:.0} % of the {span}'s heat.",
            (100.0 - 100.0 * heat.too_cold_l / heat.drawn_l.max(1.0)).floor(),
            100.0 * (heat.kwh.total() - heat.kwh.element) / heat.kwh.total().max(0.001)
        ),
    }
}

fn radiators(home: &HomeTotals) -> String {
    let rows = home.radiators.iter().map(|(name, radiator)| {
        let heat = &radiator.heat;
        [
            name.to_string(),
            format!("{:.1} W/K", radiator.loss_w_per_k),
            format!("{:.0} kWh", heat.kwh.total()),
            format!("{:.0} kWh", heat.wasted_kwh),
            if radiator.is_tank {
                format!("{:.0} of {:.0} l", heat.too_cold_l, heat.drawn_l)
            } else {
                format!("{:.0} K·h", heat.under_kh)
            },
            format!("{:.1} to {:.1} °C", radiator.lowest_c, radiator.highest_c),
        ]
    });
    table(["RADIATOR", "LOSS", "HEAT", "WASTED", "TOO COLD", "TEMPERATURE"], rows)
}

fn services(home: &HomeTotals) -> String {
    let rows = home.services.iter().map(|(name, service)| {
        let places: Vec<String> =
            service.hours.iter().map(|(at, hours)| format!("{at} {hours:.0} h")).collect();
        [
            name.to_string(),
            service.moves.to_string(),
            format!("{:.1} s", service.downtime_s),
            if places.is_empty() { "nowhere".into() } else { places.join(", ") },
        ]
    });
    table(["SERVICE", "MOVES", "DOWNTIME", "RAN ON"], rows)
}
