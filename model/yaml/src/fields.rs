//! Helpers that read mappings key by key, and values by type. A value that does not fit is reported as an error.

use super::diagnostics::{Findings, Place};
use super::yaml_tree::{Key, Node, Value};
use std::fmt::Display;
use std::ops::RangeInclusive;
use thermidor_model::spec::units::{duration_ms, duration_text, size_text};
use thermidor_model::spec::{nearest, size_bytes};

/// Reports a value that is not one of the allowed ones.
pub(super) fn report_invalid_choice(
    node: &Node,
    path: &str,
    given: &str,
    allowed: &[&str],
    findings: &mut Findings,
) {
    let problem =
        findings.error(node.place, format!("`{path}` must be {}, not `{given}`", allowed.join(" or ")));
    if let Some(near) = nearest(given, allowed.iter().copied()) {
        problem.help(format!("did you mean `{near}`?"));
    }
}

/// Reads a value that must be one of the words in `choices`, and returns what that word stands for.
pub(super) fn one_of<T: Clone>(
    node: &Node,
    path: &str,
    choices: &[(&str, T)],
    findings: &mut Findings,
) -> Option<T> {
    let given = text(node, path, findings)?;
    if let Some((_, value)) = choices.iter().find(|(word, _)| *word == given) {
        return Some(value.clone());
    }

    let allowed: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
    report_invalid_choice(node, path, given, &allowed, findings);
    None
}

/// A mapping that is being read. Each known key is taken once, and [`Self::finish`] reports the rest as unknown.
pub(super) struct Fields<'n> {
    /// Path of the mapping, such as `volumes.mail`; empty for the file itself.
    pub path: String,
    /// Position of the mapping, or of the key that contains it.
    pub place: Place,
    entries: Vec<(&'n Key, &'n Node)>,
    /// The value that is written in place of the mapping; see [`Self::of_or_short`].
    short: Option<&'n Node>,
}

impl<'n> Fields<'n> {
    /// Reads a node as a mapping. An empty value (`volumes: { data: }`) counts as an empty mapping.
    pub fn of(node: &'n Node, place: Place, path: &str, findings: &mut Findings) -> Option<Self> {
        let written = match &node.value {
            Value::Map(entries) => entries.as_slice(),
            Value::Null => &[],
            other => {
                let message = format!("`{path}` must be a mapping, not {}", other.kind());
                // A list starts at its first item, so the key is the better position.
                let at = if matches!(other, Value::List(_)) { place } else { node.place };
                findings.error(at, message).help(format!("write `{}:` and its keys below", last_key(path)));
                return None;
            }
        };

        let mut entries: Vec<(&Key, &Node)> = Vec::new();
        for (key, value) in written {
            match entries.iter().find(|(k, _)| k.text == key.text) {
                Some((first, _)) => {
                    let help = match value.value {
                        Value::Map(_) => "merge them into one",
                        _ => "keep one of them",
                    };
                    findings
                        .error(key.place, format!("`{}` is given twice", join_path(path, &key.text)))
                        .also(first.place, "first here")
                        .help(help);
                }
                None => entries.push((key, value)),
            }
        }

        Some(Self { path: path.to_string(), place, entries, short: None })
    }

    /// Like [`Self::of`], but a single value may stand for the one required key, which [`Self::read_required`] reads.
    pub fn of_or_short(node: &'n Node, place: Place, path: &str, findings: &mut Findings) -> Option<Self> {
        match node.value {
            Value::Text(_) => Some(Self { short: Some(node), ..Self::empty(place, path) }),
            _ => Self::of(node, place, path, findings),
        }
    }

    /// An empty mapping, in place of one that was not written.
    pub fn empty(place: Place, path: &str) -> Self {
        Self { path: path.to_string(), place, entries: Vec::new(), short: None }
    }

    /// Takes a key's value. Returns `None` if the key is missing or empty.
    pub fn take(&mut self, key: &str) -> Option<&'n Node> {
        self.take_entry(key).map(|(_, node)| node)
    }

    /// Takes a key's value, and gives it to `reader` with its path.
    pub fn read<T>(
        &mut self,
        key: &str,
        reader: impl FnOnce(&'n Node, &str, &mut Findings) -> Option<T>,
        findings: &mut Findings,
    ) -> Option<T> {
        reader(self.take(key)?, &self.path_of(key), findings)
    }

    /// Like [`Self::read`], for a value that must be within `range`.
    pub fn read_within<T>(
        &mut self,
        key: &str,
        reader: fn(&Node, &str, RangeInclusive<T>, &mut Findings) -> Option<T>,
        range: RangeInclusive<T>,
        findings: &mut Findings,
    ) -> Option<T> {
        reader(self.take(key)?, &self.path_of(key), range, findings)
    }

    /// Like [`Self::read`], for a required key. If the mapping is written in its short form, reads that value.
    pub fn read_required<T>(
        &mut self,
        key: &str,
        example: &str,
        reader: impl FnOnce(&'n Node, &str, &mut Findings) -> Option<T>,
        findings: &mut Findings,
    ) -> Option<T> {
        match self.short.take() {
            Some(node) => reader(node, &self.path, findings),
            None => reader(self.require(key, example, findings)?, &self.path_of(key), findings),
        }
    }

    /// Takes a key and its value. Returns `None` if the key is missing or empty.
    pub fn take_entry(&mut self, key: &str) -> Option<(&'n Key, &'n Node)> {
        self.take_entry_or_empty(key).filter(|(_, node)| !matches!(node.value, Value::Null))
    }

    pub fn take_entry_or_empty(&mut self, key: &str) -> Option<(&'n Key, &'n Node)> {
        let index = self.entries.iter().position(|(k, _)| k.text == key)?;
        Some(self.entries.remove(index))
    }

    /// The position of a key that has a value and is not taken yet.
    pub fn place_of(&self, key: &str) -> Option<Place> {
        let (key, node) = self.entries.iter().find(|(k, _)| k.text == key)?;
        (!matches!(node.value, Value::Null)).then_some(key.place)
    }

    /// Takes the value of a required key. If the key is missing, reports an error whose hint shows `example`.
    pub fn require(&mut self, key: &str, example: &str, findings: &mut Findings) -> Option<&'n Node> {
        let node = self.take(key);
        if node.is_none() {
            let owner =
                if self.path.is_empty() { "the file".to_string() } else { format!("`{}`", self.path) };
            findings
                .error(self.place, format!("{owner} needs `{key}:`"))
                .help(format!("write `{key}: {example}`"));
        }
        node
    }

    /// Takes the items of the list at a key.
    pub fn take_items(&mut self, key: &str, findings: &mut Findings) -> &'n [Node] {
        self.take(key).map(|node| items(node, &self.path_of(key), findings)).unwrap_or_default()
    }

    /// Takes the single values of the list at a key, each with its position.
    pub fn take_texts(&mut self, key: &str, findings: &mut Findings) -> Vec<(&'n str, Place)> {
        let path = self.path_of(key);
        let list = self.take_items(key, findings);
        list.iter().filter_map(|item| Some((text(item, &path, findings)?, item.place))).collect()
    }

    /// Takes the entries of the mapping at a key.
    pub fn take_entries(&mut self, key: &str, findings: &mut Findings) -> Vec<(&'n Key, &'n Node)> {
        let Some((given, node)) = self.take_entry(key) else { return Vec::new() };
        match Self::of(node, given.place, &self.path_of(key), findings) {
            Some(inner) => inner.entries,
            None => Vec::new(),
        }
    }

    /// Takes keys that have no effect, and says why.
    pub fn ignore(&mut self, keys: &[&str], reason: &str, findings: &mut Findings) {
        for (key, _) in keys.iter().filter_map(|key| self.take_entry(key)) {
            findings.notice(key.place, format!("`{}` is ignored: {reason}", key.text));
        }
    }

    /// Takes keys that are refused, and says what to do instead.
    pub fn refuse(&mut self, keys: &[&str], instead: &str, findings: &mut Findings) {
        for name in keys {
            if let Some((key, _)) = self.take_entry(name) {
                findings.error(key.place, format!("`{}` is refused", self.path_of(name))).help(instead);
            }
        }
    }

    pub fn take_all(&mut self) -> Vec<(&'n Key, &'n Node)> {
        std::mem::take(&mut self.entries)
    }

    /// Returns the full path of a key of this mapping.
    pub fn path_of(&self, key: &str) -> String {
        join_path(&self.path, key)
    }

    /// Reports all keys that are left as unknown.
    pub fn finish(mut self, known: &[&str], findings: &mut Findings) {
        for (key, _) in self.take_all() {
            report_unknown_key(key, &self.path, known, findings);
        }
    }
}

/// Reports an unknown key, and suggests a known one.
pub(super) fn report_unknown_key(key: &Key, path: &str, known: &[&str], findings: &mut Findings) {
    let within = if path.is_empty() { String::new() } else { format!(" in `{path}`") };
    let help = match nearest(&key.text, known.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("known here: {}", known.join(", ")),
    };
    findings.error(key.place, format!("unknown key `{}`{within}", key.text)).help(help);
}

pub(super) fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_string() } else { format!("{path}.{key}") }
}

/// The last key of a path.
pub(super) fn last_key(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// The text of a single value.
pub(super) fn text<'n>(node: &'n Node, path: &str, findings: &mut Findings) -> Option<&'n str> {
    match &node.value {
        Value::Text(text) => Some(text),
        other => {
            findings.error(node.place, format!("`{path}` must be a single value, not {}", other.kind()));
            None
        }
    }
}

/// The text of a single value, which must not be empty.
pub(super) fn non_empty_text<'n>(node: &'n Node, path: &str, findings: &mut Findings) -> Option<&'n str> {
    let text = text(node, path, findings)?;
    if text.trim().is_empty() {
        findings.error(node.place, format!("`{path}` is empty"));
        return None;
    }
    Some(text)
}

/// The items of a list; a single value counts as a list of one.
pub(super) fn items<'n>(node: &'n Node, path: &str, findings: &mut Findings) -> &'n [Node] {
    match &node.value {
        Value::List(items) => items,
        Value::Text(_) => std::slice::from_ref(node),
        Value::Null => &[],
        Value::Map(_) => {
            findings
                .error(node.place, format!("`{path}` must be a list, not a mapping"))
                .help(format!("write `{}: [ ... ]`, or one `- ` per line", last_key(path)));
            &[]
        }
    }
}

pub(super) fn boolean(node: &Node, path: &str, findings: &mut Findings) -> Option<bool> {
    match text(node, path, findings)? {
        "true" | "True" | "TRUE" => Some(true),
        "false" | "False" | "FALSE" => Some(false),
        other => {
            findings.error(node.place, format!("`{path}` must be true or false, not `{other}`"));
            None
        }
    }
}

/// Reads a number within a range. `unit` is only for messages: the file contains the bare number.
pub(super) fn number(
    node: &Node,
    path: &str,
    unit: &str,
    range: RangeInclusive<f64>,
    findings: &mut Findings,
) -> Option<f64> {
    let given = text(node, path, findings)?;
    let expected = if unit.is_empty() { "a number".to_string() } else { format!("a number, {unit}") };

    let Some(value) = given.trim().parse::<f64>().ok().filter(|v| v.is_finite()) else {
        let problem = findings.error(node.place, format!("`{path}` must be {expected}, not `{given}`"));
        let is_kilo = unit == "in watts" && given.trim().to_lowercase().ends_with("kw");
        match leading_number(given).map(|n| if is_kilo { (n * 1000.0).round() } else { n }) {
            Some(n) if unit.is_empty() => problem.help(format!("write `{}: {n}`", last_key(path))),
            Some(n) => problem.help(format!("the unit is always {unit}: write `{}: {n}`", last_key(path))),
            None => problem.help(format!("write `{}: {}`", last_key(path), range.start())),
        };
        return None;
    };

    if !range.contains(&value) {
        report_out_of_range(node, path, value, &range, unit, findings);
        return None;
    }
    Some(value)
}

/// Reads a whole number within a range.
pub(super) fn bounded_integer<T>(
    node: &Node,
    path: &str,
    range: RangeInclusive<T>,
    findings: &mut Findings,
) -> Option<T>
where
    T: std::str::FromStr + PartialOrd + Display,
{
    let given = text(node, path, findings)?;
    match given.trim().parse::<T>() {
        Ok(value) if range.contains(&value) => Some(value),
        Ok(value) => {
            report_out_of_range(node, path, value, &range, "", findings);
            None
        }
        Err(_) => {
            let from = range.start();
            let to = range.end();
            findings.error(
                node.place,
                format!("`{path}` must be a whole number from {from} to {to}, not `{given}`"),
            );
            None
        }
    }
}

fn report_out_of_range<T: Display>(
    node: &Node,
    path: &str,
    value: T,
    range: &RangeInclusive<T>,
    unit: &str,
    findings: &mut Findings,
) {
    let space = if unit.is_empty() { "" } else { " " };
    findings.error(
        node.place,
        format!("`{path}` is {value}{space}{unit}: it must be from {} to {}", range.start(), range.end()),
    );
}

/// Reads a duration that is written with its unit, and returns it in milliseconds.
pub(super) fn duration(
    node: &Node,
    path: &str,
    range_ms: RangeInclusive<u64>,
    findings: &mut Findings,
) -> Option<u64> {
    let given = text(node, path, findings)?;

    let Some(ms) = duration_ms(given) else {
        let help = match given.trim().parse::<f64>() {
            Ok(n) => format!("add the unit: `{n}s`, `{n}m` or `{n}h`"),
            Err(_) => "units are ms, s, m and h, as in `30s` or `1h30m`".to_string(),
        };
        findings.error(node.place, format!("`{path}` must be a duration, not `{given}`")).help(help);
        return None;
    };

    if !range_ms.contains(&ms) {
        let from = duration_text(*range_ms.start());
        let to = duration_text(*range_ms.end());
        findings.error(node.place, format!("`{path}` is {given}: it must be from {from} to {to}"));
        return None;
    }
    Some(ms)
}

/// Reads a size that is written with its unit, and returns it in bytes.
pub(super) fn size(
    node: &Node,
    path: &str,
    range: RangeInclusive<u64>,
    findings: &mut Findings,
) -> Option<u64> {
    let given = text(node, path, findings)?;

    let Some(bytes) = size_bytes(given) else {
        findings
            .error(node.place, format!("`{path}` must be a size, not `{given}`"))
            .help("units are k, m, g and t (powers of 1024), as in `512m` or `50g`");
        return None;
    };

    if !range.contains(&bytes) {
        let from = size_text(*range.start());
        let to = size_text(*range.end());
        let problem = findings
            .error(node.place, format!("`{path}` is {}: it must be from {from} to {to}", size_text(bytes)));
        if given.trim().bytes().all(|b| b.is_ascii_digit()) {
            problem.help(format!("a bare number is bytes; for gigabytes write `{given}g`"));
        }
        return None;
    }
    Some(bytes)
}

/// Reads a temperature in °C. If the value seems to be in °F, the hint converts it.
pub(super) fn temperature(
    node: &Node,
    path: &str,
    range: RangeInclusive<f64>,
    findings: &mut Findings,
) -> Option<f64> {
    let given = text(node, path, findings)?.trim();
    match given.parse::<f64>().ok().filter(|v| v.is_finite()) {
        Some(value) if range.contains(&value) => Some(value),
        Some(value) => {
            let from = range.start();
            let to = range.end();
            let problem =
                findings.error(node.place, format!("`{path}` is {value} °C: it must be from {from} to {to}"));
            if range.contains(&from_fahrenheit(value)) {
                problem.help(fahrenheit_hint(value));
            }
            None
        }
        None => {
            let problem =
                findings.error(node.place, format!("`{path}` must be a temperature in °C, not `{given}`"));
            match leading_number(given) {
                Some(n) if given.to_ascii_lowercase().ends_with('f') => problem.help(fahrenheit_hint(n)),
                Some(n) => problem.help(format!("the unit is always °C: write `{}: {n}`", last_key(path))),
                None => problem.help(format!("write `{}: 20`", last_key(path))),
            };
            None
        }
    }
}

pub(super) fn from_fahrenheit(fahrenheit: f64) -> f64 {
    (fahrenheit - 32.0) / 1.8
}

pub(super) fn fahrenheit_hint(given: f64) -> String {
    format!("temperatures are in °C: {given} °F is {:.1}", from_fahrenheit(given))
}

fn leading_number(text: &str) -> Option<f64> {
    let text = text.trim();
    let end = text.find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '-'))).unwrap_or(text.len());
    text[..end].parse().ok()
}

/// Parses a name within the home. If the name is invalid, the error suggests a valid one.
pub(super) fn name<T: std::str::FromStr<Err = thermidor_model::name::BadName>>(
    given: &str,
    place: Place,
    findings: &mut Findings,
) -> Option<T> {
    match given.parse::<T>() {
        Ok(name) => Some(name),
        Err(error) => {
            let suggestion: String = given
                .to_ascii_lowercase()
                .chars()
                .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
                .skip_while(|c| !c.is_ascii_alphabetic())
                .take(40)
                .collect();

            let problem = findings.error(place, error.to_string());
            if suggestion.parse::<T>().is_ok() {
                problem.help(format!("`{suggestion}` would do"));
            }
            None
        }
    }
}
