//! Mappings from spans of the day to numbers: `{ "22:00-06:00": 17 }`.

use super::diagnostics::{Findings, Place};
use super::fields::Fields;
use super::yaml_tree::Node;
use thermidor_model::backup::Window;
use thermidor_model::spec::units::{span_minutes, span_text};

/// Reads what is left of a mapping as spans that don't overlap. `example` and `unit` are for messages.
pub(super) fn read(
    mut fields: Fields<'_>,
    example: &str,
    unit: &str,
    findings: &mut Findings,
    read_value: impl Fn(&Node, &str, &mut Findings) -> Option<f64>,
) -> Vec<(Window, f64)> {
    let mut spans: Vec<(Window, f64, Place)> = Vec::new();
    for (key, node) in fields.take_all() {
        let path = &fields.path;
        let span = span_minutes(&key.text).filter(|(from, to)| from != to);
        if span.is_none() {
            findings
                .error(key.place, format!("`{path}`: `{}` is not a time span", key.text))
                .help(format!("write it as in `\"22:00-06:00\": {example}`; it may pass midnight"));
        }
        let value = read_value(node, &fields.path_of(&key.text), findings);
        let Some((from, to)) = span else { continue };
        let Some(value) = value else { continue };

        let span = Window { from, to };
        let overlapping = spans.iter().find(|(other, ..)| other.contains(from) || span.contains(other.from));
        if let Some(&(other, other_value, place)) = overlapping {
            findings
                .error(key.place, format!("`{path}`: {} overlaps {}", span_text(span), span_text(other)))
                .also(place, format!("{} is {other_value} {unit} here", span_text(other)))
                .help("let one end where the other begins");
        }
        spans.push((span, value, key.place));
    }
    spans.into_iter().map(|(span, value, _)| (span, value)).collect()
}
