//! Reads a radiator's `comfort:`.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, duration, fahrenheit_hint, from_fahrenheit, number, temperature};
use super::yaml_tree::Node;
use std::ops::RangeInclusive;
use thermidor_model::spec::units::span_minutes;
use thermidor_model::spec::{ComfortSpan, ComfortSpec, Heats, ROOM_MAX_C, RadiatorHeating, Weekdays};
use thermidor_model::{Problem, ProblemCode};

/// The allowed targets of a room, from frost protection to a hot bathroom.
const ROOM_C: RangeInclusive<f64> = 5.0..=ROOM_MAX_C;

/// The allowed targets of a tank. Those above [`HELD_MAX_C`] only get a notice, because released versions took them.
const WATER_C: RangeInclusive<f64> = 20.0..=75.0;

/// The highest temperature that a tank can hold without reaching the limit at which all heat stops.
const HELD_MAX_C: f64 = 62.0;

const STOP_MESSAGE: &str = "all heat stops at 65 °C";

const SPAN_HELP: &str = "write it as in `\"22:00-06:00\": 17`, `\"mon-fri 08:00-17:00\": 17` or `weekend: 21`; it may pass midnight";

const HOUR_MS: u64 = 3_600_000;

/// Checks a target that does not come from a home.yaml, and returns the reason why it would be refused there.
pub fn target_refusal(heats: Heats, target_c: f64) -> Option<Problem> {
    let (range, place) = match heats {
        Heats::Room => (ROOM_C, "room"),
        Heats::Water { .. } => (WATER_C, "tank"),
    };
    if range.contains(&target_c) {
        return None;
    }

    let mut hint = format!("give {} to {} for a {place}", range.start(), range.end());
    if range.contains(&from_fahrenheit(target_c)) {
        hint = format!("{hint}; {}", fahrenheit_hint(target_c));
    }
    Some(Problem::new(ProblemCode::Refused, format!("{target_c} °C is out of range")).advise(": ", hint))
}

/// Returns a notice if the target is more than a tank can hold. `what` names the target.
pub fn tank_notice(what: &str, target_c: f64) -> Option<String> {
    (target_c > HELD_MAX_C)
        .then(|| format!("{what} is {target_c} °C, but {STOP_MESSAGE}: write {HELD_MAX_C} or less"))
}

/// Reads the targets, and puts the other keys into `heating`. `heats` is `None` if the radiator's `heats:` is wrong.
pub(super) fn read(
    node: &Node,
    path: &str,
    heats: Option<Heats>,
    heating: &mut RadiatorHeating,
    findings: &mut Findings,
) -> Option<ComfortSpec> {
    let mut fields = Fields::of(node, node.place, path, findings)?;
    let is_tank = matches!(heats, Some(Heats::Water { .. }));

    let read_target = |node: &Node, at: &str, findings: &mut Findings| {
        let target_c = temperature(node, at, if is_tank { WATER_C } else { ROOM_C }, findings)?;
        if let Some(notice) = tank_notice(&format!("`{at}`"), target_c) {
            findings.notice(node.place, notice);
        }
        Some(target_c)
    };

    let target = fields.require("target", "20", findings);
    let target = target.and_then(|n| Some((read_target(n, &fields.path_of("target"), findings)?, n.place)));
    let spans =
        fields.take("schedule").and_then(|n| Fields::of(n, n.place, &fields.path_of("schedule"), findings));
    let schedule = spans.map_or_else(Vec::new, |spans| schedule(spans, findings, read_target));

    let (foreign_keys, meant_for, heated): (&[&str], _, _) = if is_tank {
        read_tank_keys(&mut fields, target, heating, findings);
        (&["band", "away"], "a room", "water")
    } else {
        read_room_keys(&mut fields, target, heating, findings);
        (&["minimum", "surplus", "disinfect"], "a tank", "a room")
    };

    for other in foreign_keys {
        if let Some((key, _)) = fields.take_entry(other)
            && heats.is_some()
        {
            findings
                .error(
                    key.place,
                    format!(
                        "`{}` is for {meant_for}, but this radiator heats {heated}",
                        fields.path_of(other)
                    ),
                )
                .help("leave it out, or correct `heats:`");
        }
    }
    fields.finish(&["target", "schedule", "band", "away", "minimum", "surplus", "disinfect"], findings);
    Some(ComfortSpec { target_c: target?.0, schedule })
}

fn read_room_keys(
    fields: &mut Fields<'_>,
    target: Option<(f64, Place)>,
    heating: &mut RadiatorHeating,
    findings: &mut Findings,
) {
    heating.band_k =
        fields.take("band").and_then(|n| number(n, &fields.path_of("band"), "in K", 0.0..=3.0, findings));
    heating.away_c = beside_target(fields, "away", ROOM_C, target, findings);
}

fn read_tank_keys(
    fields: &mut Fields<'_>,
    target: Option<(f64, Place)>,
    heating: &mut RadiatorHeating,
    findings: &mut Findings,
) {
    heating.minimum_c = beside_target(fields, "minimum", WATER_C, target, findings);
    heating.surplus_c = beside_target(fields, "surplus", WATER_C, target, findings);
    let interval = fields.take("disinfect");
    let interval_ms =
        interval.and_then(|n| duration(n, &fields.path_of("disinfect"), HOUR_MS..=744 * HOUR_MS, findings));
    heating.disinfect_interval_s = interval_ms.map(|ms| ms / 1000);
}

/// Reads a temperature that must be on one side of the target: `surplus` is not below it, and any other is not above.
fn beside_target(
    fields: &mut Fields<'_>,
    key: &str,
    range: RangeInclusive<f64>,
    target: Option<(f64, Place)>,
    findings: &mut Findings,
) -> Option<f64> {
    let node = fields.take(key)?;
    let at = fields.path_of(key);
    let given_c = temperature(node, &at, range, findings)?;

    if given_c > HELD_MAX_C {
        findings
            .error(node.place, format!("`{at}` is {given_c} °C, but {STOP_MESSAGE}"))
            .help(format!("write {HELD_MAX_C} or less"));
        return None;
    }

    let (target_c, place) = target?;
    let (is_wrong, side, way) = match key {
        "surplus" => (given_c < target_c, "below", "more"),
        _ => (given_c > target_c, "above", "less"),
    };
    if is_wrong {
        findings
            .error(node.place, format!("`{at}` is {given_c} °C, {side} the target"))
            .also(place, format!("the target is {target_c} °C here"))
            .help(format!("write {target_c} or {way}"));
    }
    Some(given_c)
}

/// Reads `comfort.schedule`: targets for spans of the day, for days of the week, or for both.
fn schedule(
    mut fields: Fields<'_>,
    findings: &mut Findings,
    target: impl Fn(&Node, &str, &mut Findings) -> Option<f64>,
) -> Vec<ComfortSpan> {
    let mut spans: Vec<(ComfortSpan, Place)> = Vec::new();
    for (key, node) in fields.take_all() {
        let path = &fields.path;
        let when = days_and_hours(&key.text);
        if when.is_none() {
            findings.error(key.place, format!("`{path}`: `{}` is not a time span", key.text)).help(SPAN_HELP);
        }
        let target_c = target(node, &fields.path_of(&key.text), findings);
        let Some((days, (from_minute, until_minute))) = when else { continue };
        let Some(target_c) = target_c else { continue };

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

/// Parses a key of a schedule into its days, if it names any, and its start and end minutes. A whole day is `(0, 0)`.
fn days_and_hours(text: &str) -> Option<(Option<Weekdays>, (u16, u16))> {
    let (days, hours) = text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(text.len()));
    let hours = if hours.is_empty() { (0, 0) } else { span_minutes(hours)? };
    match days.trim() {
        "" => (hours.0 != hours.1).then_some((None, hours)),
        days => (hours.0 != hours.1 || hours.0 == 0).then_some((Some(Weekdays::parse(days)?), hours)),
    }
}
