//! `comfort.schedule`: targets for spans of the day, for days of the week, or for both.

use super::diagnostics::{Findings, Place};
use super::fields::Fields;
use super::yaml_tree::Node;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{ComfortSpan, Weekdays};

const HOW: &str = "write it as in `\"22:00-06:00\": 17`, `\"mon-fri 08:00-17:00\": 17` or `weekend: 21`; it may pass midnight";

pub(super) fn read(
    mut fields: Fields<'_>,
    findings: &mut Findings,
    target: impl Fn(&Node, &str, &mut Findings) -> Option<f64>,
) -> Vec<ComfortSpan> {
    let mut spans: Vec<(ComfortSpan, Place)> = Vec::new();
    for (key, node) in fields.take_all() {
        let (path, when) = (&fields.path, days_and_hours(&key.text));
        if when.is_none() {
            findings.error(key.place, format!("`{path}`: `{}` is not a time span", key.text)).help(HOW);
        }
        let (Some((days, (from_minute, until_minute))), Some(target_c)) =
            (when, target(node, &fields.at(&key.text), findings))
        else {
            continue;
        };
        let span = ComfortSpan { from_minute, until_minute, target_c, days };
        if let Some((other, place)) = spans.iter().find(|(other, _)| span.clashes_with(other)) {
            findings
                .error(key.place, format!("`{path}`: {} overlaps {}", span.text(), other.text()))
                .also(*place, format!("{} is {} °C here", other.text(), other.target_c))
                .help("let one end where the other begins");
        }
        spans.push((span, key.place));
    }
    spans.into_iter().map(|(span, _)| span).collect()
}

fn days_and_hours(text: &str) -> Option<(Option<Weekdays>, (u16, u16))> {
    let (days, hours) = text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(text.len()));
    let hours = if hours.is_empty() { (0, 0) } else { span_minutes(hours)? };
    match days.trim() {
        "" => (hours.0 != hours.1).then_some((None, hours)),
        days => Some((Some(Weekdays::parse(days)?), hours)).filter(|_| hours.0 != hours.1 || hours.0 == 0),
    }
}
