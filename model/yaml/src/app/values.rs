//! Reads the values of a Compose file by type, as leniently as Compose does. An empty text, which is what a variable
//! that is not set leaves, counts as not given.

use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, report_unknown_key, text};
use crate::yaml_tree::{Value, whole_number};
use std::ops::RangeInclusive;
use thermidor_model::spec::size_bytes;
use thermidor_model::spec::units::duration_ms;

pub(super) const OVERRIDE_FILE: &str = "in a file of your own that `compose:` lists last";

/// The mapping at a key; it is empty if the key is missing.
pub(super) fn child<'n>(fields: &mut Fields<'n>, key: &str, findings: &mut Findings) -> Fields<'n> {
    let path = fields.path_of(key);
    let given = fields.take_entry(key).and_then(|(key, node)| Fields::of(node, key.place, &path, findings));
    given.unwrap_or_else(|| Fields::empty(fields.place, &path))
}

/// The mappings of the list at a key.
pub(super) fn children<'n>(fields: &mut Fields<'n>, key: &str, findings: &mut Findings) -> Vec<Fields<'n>> {
    let path = fields.path_of(key);
    let all = fields.take_items(key, findings);
    all.iter().filter_map(|item| Fields::of(item, item.place, &path, findings)).collect()
}

/// Reports all keys that are left as unknown, except extensions. `known` lists the valid keys, separated by spaces.
pub(crate) fn reject_unknown_keys(mut fields: Fields<'_>, known: &str, findings: &mut Findings) {
    let known: Vec<&str> = known.split_whitespace().collect();
    for (key, _) in fields.take_all().into_iter().filter(|(key, _)| !key.text.starts_with("x-")) {
        report_unknown_key(key, &fields.path, &known, findings);
    }
}

/// Adds a key to the notice that lists what has no effect.
pub(super) fn warn_no_effect(place: Place, what: &str, reason: &str, findings: &mut Findings) {
    findings.sum_up(place, "without effect: %", format!("`{what}` ({reason})"));
}

/// Takes `keys`, which are separated by spaces, and warns that they have no effect.
pub(super) fn ignore_keys(fields: &mut Fields<'_>, keys: &str, reason: &str, findings: &mut Findings) {
    for (key, _) in keys.split_whitespace().filter_map(|key| fields.take_entry(key)) {
        warn_no_effect(key.place, &key.text, reason, findings);
    }
}

/// The string at a key with its position, unless it is missing or empty.
pub(crate) fn placed_string(
    fields: &mut Fields<'_>,
    key: &str,
    findings: &mut Findings,
) -> Option<(String, Place)> {
    let node = fields.take(key)?;
    let given = text(node, &fields.path_of(key), findings)?;
    (!given.is_empty()).then(|| (given.to_string(), node.place))
}

pub(crate) fn string(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<String> {
    placed_string(fields, key, findings).map(|(given, _)| given)
}

/// Like `placed_string`, but reports an error if the key is missing or empty.
pub(crate) fn required_string(
    fields: &mut Fields<'_>,
    key: &str,
    findings: &mut Findings,
) -> Option<(String, Place)> {
    let problems_before = findings.problems.len();
    let given = placed_string(fields, key, findings);
    if given.is_none() && findings.problems.len() == problems_before {
        findings.error(fields.place, format!("`{}` needs `{key}:`", fields.path));
    }
    given
}

/// The strings of a list with their positions, without empty and repeated ones.
pub(super) fn placed_strings(
    fields: &mut Fields<'_>,
    key: &str,
    findings: &mut Findings,
) -> Vec<(String, Place)> {
    let mut strings: Vec<(String, Place)> = Vec::new();
    for (given, place) in fields.take_texts(key, findings) {
        if !given.is_empty() && strings.iter().all(|(earlier, _)| earlier != given) {
            strings.push((given.to_string(), place));
        }
    }
    strings
}

pub(super) fn strings(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Vec<String> {
    placed_strings(fields, key, findings).into_iter().map(|(given, _)| given).collect()
}

/// Parses the value at a key with `read`. If that fails, the error says that the value must be `expected`.
pub(crate) fn parsed<T>(
    fields: &mut Fields<'_>,
    key: &str,
    expected: &str,
    read: impl Fn(&str) -> Option<T>,
    findings: &mut Findings,
) -> Option<T> {
    let (given, place) = placed_string(fields, key, findings)?;
    let value = read(given.trim());
    if value.is_none() {
        findings.error(place, format!("`{}` must be {expected}, not `{given}`", fields.path_of(key)));
    }
    value
}

fn parse_bool(given: &str) -> Option<bool> {
    match given.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

pub(crate) fn optional_flag(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<bool> {
    parsed(fields, key, "true or false", parse_bool, findings)
}

/// A boolean that is false unless it is given.
pub(super) fn flag(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> bool {
    optional_flag(fields, key, findings).unwrap_or(false)
}

/// Whether a volume, network, config or secret is `external:`, and its name in Docker if that is given.
pub(super) fn external(fields: &mut Fields<'_>, findings: &mut Findings) -> (bool, Option<String>) {
    let name = string(fields, "name", findings);
    let path = fields.path_of("external");
    let Some(node) = fields.take("external") else { return (false, name) };

    if let Value::Text(given) = &node.value {
        if !given.is_empty() && parse_bool(given).is_none() {
            findings.error(node.place, format!("`{path}` must be true or false, not `{given}`"));
        }
        return (parse_bool(given) == Some(true), name);
    }

    let Some(mut older_form) = Fields::of(node, node.place, &path, findings) else { return (true, name) };
    let name = string(&mut older_form, "name", findings).or(name);
    reject_unknown_keys(older_form, "name", findings);
    (true, name)
}

pub(super) fn integer<T: TryFrom<i64>>(
    fields: &mut Fields<'_>,
    key: &str,
    findings: &mut Findings,
) -> Option<T> {
    let read = |given: &str| T::try_from(whole_number(&given.replace('_', ""))?).ok();
    parsed(fields, key, "a whole number in its range", read, findings)
}

/// A size in bytes, or -1 for no limit. 0 counts as not given.
pub(super) fn size_or_unlimited(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<i64> {
    let read = |given: &str| match given {
        "-1" => Some(-1),
        _ => i64::try_from(size_bytes(given.trim_end_matches('i'))?).ok(),
    };
    parsed(fields, key, "a size such as `512m`", read, findings).filter(|bytes| *bytes != 0)
}

pub(super) fn size(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<u64> {
    u64::try_from(size_or_unlimited(fields, key, findings)?).ok()
}

/// A duration in milliseconds.
pub(super) fn duration(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<u64> {
    let read = |given: &str| match given.strip_suffix("ns").unwrap_or_default().parse::<u64>() {
        Ok(ns) => Some(ns / 1_000_000),
        Err(_) if given == "0" => Some(0),
        Err(_) => duration_ms(&given.replace('µ', "u")),
    };
    parsed(fields, key, "a duration such as `30s` or `1m30s`", read, findings)
}

/// Parses a port such as `80`, or a range such as `8000-8010`.
pub(crate) fn port_range(given: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = given.split_once('-').unwrap_or((given, given));
    let first = first.trim().parse::<u16>().ok()?;
    let last = last.trim().parse::<u16>().ok()?;
    (first > 0 && first <= last).then_some(first..=last)
}

/// Whether a protocol is UDP rather than TCP. Returns `None` if it is neither.
pub(crate) fn is_udp(protocol: &str) -> Option<bool> {
    match protocol.trim().to_ascii_lowercase().as_str() {
        "" | "tcp" => Some(false),
        "udp" => Some(true),
        _ => None,
    }
}
