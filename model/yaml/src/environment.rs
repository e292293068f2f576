//! `environment:` and `env_file:`, merged as in Compose.

use super::compose_syntax::{WrittenEnvFile, named_values};
use super::diagnostics::{Findings, Place};
use super::env_file::parse_env_file_after;
use super::fields::{Fields, items, text};
use super::secret_reference::secret_name;
use super::service::SpecInputs;
use super::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::EnvValue;

/// Reads both keys of a service; `environment:` overrides `env_file:`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, EnvValue> {
    let files = fields.take("env_file");
    let declared = read_environment(fields, inputs, findings);

    let mut merged = BTreeMap::new();
    if let Some(node) = files {
        read_env_files(node, &fields.path_of("env_file"), inputs, &declared, &mut merged, findings);
    }
    merged.extend(declared);
    merged
}

fn read_environment(
    fields: &mut Fields<'_>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, EnvValue> {
    let mut merged = BTreeMap::new();
    let Some(node) = fields.take("environment") else { return merged };
    let path = fields.path_of("environment");

    let mut seen: BTreeMap<String, Place> = BTreeMap::new();
    for (Key { place, text: name }, given) in named_values(node, &path, findings) {
        if let Some(first) = seen.insert(name.clone(), place) {
            findings
                .error(place, format!("`{path}` sets `{name}` twice"))
                .also(first, "first here")
                .help("keep one of them");
        }

        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if name.is_empty() || !name.chars().all(is_name_char) {
            findings
                .error(place, format!("`{name}` is not a valid variable name"))
                .help("write NAME: value, or \"NAME=value\" in a list");
        } else if matches!(given.value, Value::Null) {
            // As in Compose, a name without a value passes the variable on if it is set.
            findings.variables.record_passed_on(&name, inputs.env);
            match inputs.env.get(&name) {
                Some(value) => {
                    merged.insert(name, EnvValue::Plain(value.clone()));
                }
                None => findings.notice(place, format!("`{name}` is not set here: left out")),
            }
        } else if let Some(written) = text(&given, &format!("{path}.{name}"), findings)
            && let Some(value) = value(&name, written, given.place, findings)
        {
            merged.insert(name, value);
        }
    }
    merged
}

/// Reads the value of the variable `name`, and warns of a password in plain text.
fn value(name: &str, given: &str, place: Place, findings: &mut Findings) -> Option<EnvValue> {
    if given.starts_with("secret:") {
        return secret_name(given, place, findings).map(EnvValue::Secret);
    }

    let upper = name.to_ascii_uppercase();
    let names_a_password =
        ["PASSWORD", "PASSWD", "SECRET", "_TOKEN", "_KEY"].iter().any(|w| upper.ends_with(w));
    if names_a_password && !given.is_empty() && !given.starts_with('/') {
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

/// Adds the variables of `env_file:` to `merged`. As in Compose, a variable that a file refers to comes from `inputs`,
/// else from `environment:`, else from earlier lines and files.
fn read_env_files(
    node: &Node,
    path: &str,
    inputs: &SpecInputs<'_>,
    declared: &BTreeMap<String, EnvValue>,
    merged: &mut BTreeMap<String, EnvValue>,
    findings: &mut Findings,
) {
    let mut env = inputs.env.clone();
    for (name, given) in declared {
        if let EnvValue::Plain(given) = given {
            env.entry(name.clone()).or_insert_with(|| given.clone());
        }
    }

    let mut earlier = BTreeMap::new();
    let single = std::slice::from_ref(node);
    let list = if matches!(node.value, Value::Map(_)) { single } else { items(node, path, findings) };
    for item in list {
        let Some(written) = WrittenEnvFile::read(item, path, "path required", findings) else { continue };
        let file = written.file.as_str();
        let place = written.place;
        if written.is_raw {
            findings.error(item.place, "`env_file.format` is refused").help("the format is Compose's .env");
        }

        if file.trim().is_empty() {
            findings.error(place, format!("`{path}` is empty"));
            continue;
        }

        let content = match (inputs.files)(file) {
            Ok(content) => content,
            Err(error) if written.is_required => {
                findings.error(place, format!("`{path}`: {file} can't be read: {error}"));
                continue;
            }
            Err(error) => {
                findings.variables.record_missing_file(file);
                findings.notice(place, format!("{file} is left out: {error}"));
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
            Err(error) => {
                findings.error(place, format!("`{path}`: {file}, {error}"));
            }
        }
    }
}
