//! `environment:` and `env_file:`, merged as in Compose.

use super::diagnostics::{Findings, Place};
use super::env_file::parse_env_file_after;
use super::fields::{Fields, items, non_empty_text, text};
use super::secret_reference::secret_name;
use super::service::SpecInputs;
use super::yaml_tree::{Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::EnvValue;

/// Reads both keys of a service; `environment:` overrides `env_file:`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, EnvValue> {
    let files = fields.take("env_file");
    let declared = environment(fields, outside, findings);
    let mut merged = BTreeMap::new();
    if let Some(node) = files {
        env_files(node, &fields.at("env_file"), outside, &declared, &mut merged, findings);
    }
    merged.extend(declared);
    merged
}

fn environment(
    fields: &mut Fields<'_>,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, EnvValue> {
    let mut merged = BTreeMap::new();
    let Some(node) = fields.take("environment") else { return merged };
    let path = fields.at("environment");
    match &node.value {
        Value::Map(_) => {
            let Some(mut own) = Fields::of(node, node.place, &path, findings) else { return merged };
            for (key, value) in own.take_all() {
                let given = match &value.value {
                    Value::Null => None,
                    _ => match text(value, &format!("{path}.{}", key.text), findings) {
                        Some(given) => Some(given),
                        None => continue,
                    },
                };
                put(&key.text, given, key.place, value.place, outside, &mut merged, findings);
            }
        }
        _ => {
            let mut seen: BTreeMap<String, Place> = BTreeMap::new();
            for item in items(node, &path, findings) {
                let Some(line) = text(item, &path, findings) else { continue };
                let (name, given) = match line.split_once('=') {
                    Some((name, value)) => (name, Some(value)),
                    None => (line, None),
                };
                if let Some(first) = seen.insert(name.to_string(), item.place) {
                    findings
                        .error(item.place, format!("`{path}` sets `{name}` twice"))
                        .also(first, "first here")
                        .help("keep one of them");
                }
                put(name, given, item.place, item.place, outside, &mut merged, findings);
            }
        }
    }
    merged
}

fn put(
    name: &str,
    given: Option<&str>,
    place: Place,
    value_place: Place,
    outside: &SpecInputs<'_>,
    merged: &mut BTreeMap<String, EnvValue>,
    findings: &mut Findings,
) {
    let shape = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.is_empty() || !name.chars().all(shape) {
        findings
            .error(place, format!("`{name}` is not a valid variable name"))
            .help("write NAME: value, or \"NAME=value\" in a list");
        return;
    }
    let Some(given) = given else {
        // As in Compose, a name without a value passes the variable on if it is set.
        findings.variables.note_passed_on(name, outside.env);
        match outside.env.get(name) {
            Some(value) => drop(merged.insert(name.to_string(), EnvValue::Plain(value.clone()))),
            None => findings.notice(place, format!("`{name}` is not set here: left out")),
        }
        return;
    };
    if let Some(value) = value(name, given, value_place, findings) {
        merged.insert(name.to_string(), value);
    }
}

fn value(name: &str, given: &str, place: Place, findings: &mut Findings) -> Option<EnvValue> {
    if given.starts_with("secret:") {
        return secret_name(given, place, findings).map(EnvValue::Secret);
    }
    let upper = name.to_ascii_uppercase();
    let telling = ["PASSWORD", "PASSWD", "SECRET", "_TOKEN", "_KEY"].iter().any(|w| upper.ends_with(w));
    if telling && !given.is_empty() && !given.starts_with('/') {
        let secret = name.to_ascii_lowercase().replace('_', "-");
        findings.notice(
            place,
            format!(
                "`{name}` is in plain text in the file: run `thermidor secret set {secret}` and write `{name}: secret:{secret}`"
            ),
        );
    }
    Some(EnvValue::Plain(given.to_string()))
}

/// As in Compose, a variable in a file comes from outside, else from `environment:`, else from earlier lines and files.
fn env_files(
    node: &Node,
    path: &str,
    outside: &SpecInputs<'_>,
    declared: &BTreeMap<String, EnvValue>,
    merged: &mut BTreeMap<String, EnvValue>,
    findings: &mut Findings,
) {
    let mut env = outside.env.clone();
    for (name, given) in declared {
        if let EnvValue::Plain(given) = given {
            env.entry(name.clone()).or_insert_with(|| given.clone());
        }
    }
    let mut earlier = BTreeMap::new();
    let one = std::slice::from_ref(node);
    let list = if matches!(node.value, Value::Map(_)) { one } else { items(node, path, findings) };
    for item in list {
        let (file, place, required) = match &item.value {
            Value::Map(_) => {
                let Some(mut own) = Fields::of(item, item.place, path, findings) else { continue };
                let required = own.take("required").and_then(|n| super::fields::boolean(n, path, findings));
                let file = own.need("path", "service.env", findings);
                if let Some((key, _)) = own.take_entry("format") {
                    findings
                        .error(key.place, "`env_file.format` is refused")
                        .help("the format is Compose's .env");
                }
                own.finish(&["path", "required"], findings);
                let Some(file) = file else { continue };
                (non_empty_text(file, path, findings), file.place, required.unwrap_or(true))
            }
            _ => (non_empty_text(item, path, findings), item.place, true),
        };
        let Some(file) = file else { continue };
        let content = match (outside.files)(file) {
            Ok(content) => content,
            Err(why) if required => {
                findings.error(place, format!("`{path}`: {file} can't be read: {why}"));
                continue;
            }
            Err(why) => {
                findings.variables.note_missing_file(file);
                findings.notice(place, format!("{file} is left out: {why}"));
                continue;
            }
        };
        match parse_env_file_after(&content, &env, &earlier) {
            Ok(read) => {
                earlier.extend(read.variables.clone());
                for (name, given) in read.variables {
                    if let Some(value) = value(&name, &given, place, findings) {
                        merged.insert(name, value);
                    }
                }
            }
            Err(why) => {
                findings.error(place, format!("`{path}`: {file}, {why}"));
            }
        }
    }
}
