//! Reads a part's `environment:` and `env_file:`, and the other keys that hold names with values.

use super::merge::list_to_map;
use super::project::ComposeProject;
use super::variables::{Variables, env_value, read_env_text, refuse_nul, without_secret};
use crate::compose_syntax::WrittenEnvFile;
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, text};
use crate::yaml_tree::{Node, Value, entries, text_weight};
use std::collections::BTreeMap;
use thermidor_model::spec::EnvValue;

/// A name, and its value if it has one.
pub(super) struct NamedValue {
    pub name: String,
    pub value: Option<String>,
    pub place: Place,
}

/// Reads a mapping, or a list of `NAME=value`.
pub(super) fn pairs(
    fields: &mut Fields<'_>,
    key: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<NamedValue> {
    let Some(mut node) = fields.take(key).cloned() else { return Vec::new() };
    let path = fields.path_of(key);
    list_to_map(&mut node, &path, findings);

    let mut all = Vec::new();
    for (name, given) in entries(&node) {
        let value = match (&given.value, project.marks.respelled.get(&given.place)) {
            (Value::Null, _) => None,
            (_, Some(spelled)) => {
                if !matches!(spelled.as_str(), "true" | "false") {
                    let sentence = "read as numbers, as in Compose: %; quotes keep a value as it is written";
                    findings.sum_up(given.place, sentence, format!("{} is {spelled}", name.text));
                }
                Some(spelled.clone())
            }
            (_, None) => text(given, &format!("{path}.{}", name.text), findings).map(str::to_string),
        };
        all.push(NamedValue { name: name.text.clone(), value, place: given.place });
    }
    all
}

/// Like [`pairs`], but a name without a value passes on the project's variable of that name, if it is set.
fn passed_on_pairs(
    fields: &mut Fields<'_>,
    key: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<NamedValue> {
    let mut all = pairs(fields, key, project, findings);
    for pair in all.iter_mut().filter(|pair| pair.value.is_none()) {
        let variables = &project.scope(pair.place).variables;
        findings.variables.record_passed_on(&pair.name, variables);
        let Some(value) = variables.get(&pair.name) else { continue };
        if project.spend(text_weight(value), pair.place, findings).is_some() {
            pair.value = Some(value.clone());
        }
    }
    all
}

/// Like [`passed_on_pairs`], for keys whose values must not be sealed secrets.
pub(super) fn plain_pairs(
    fields: &mut Fields<'_>,
    key: &str,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, String> {
    let all = passed_on_pairs(fields, key, project, findings).into_iter();
    all.filter_map(|pair| Some((pair.name, without_secret(pair.value?, pair.place, findings)))).collect()
}

/// Reads the environment of a part. Its `environment:` overrides its `env_file:`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> BTreeMap<String, EnvValue> {
    let declared = passed_on_pairs(fields, "environment", project, findings);

    let path = fields.path_of("env_file");
    let mut from_files = Variables::new();
    let mut places: BTreeMap<String, Place> = BTreeMap::new();
    for item in fields.take_items("env_file", findings) {
        // As in Compose, a variable in a file comes from the project, else from `environment:`, else from earlier
        // lines.
        let mut outer: Variables =
            declared.iter().filter_map(|pair| Some((pair.name.clone(), pair.value.clone()?))).collect();
        outer.extend(project.scope(item.place).variables.clone());
        let own = read_env_file(item, &path, &outer, &from_files, project, findings).unwrap_or_default();
        places.extend(own.keys().map(|name| (name.clone(), item.place)));
        from_files.extend(own);
    }

    let mut merged = BTreeMap::new();
    for (name, value) in from_files.iter().filter(|(name, _)| declared.iter().all(|pair| pair.name != **name))
    {
        // Many projects hand their `.env` to a part and use it for `${NAME}` too: both must see what home.yaml gives.
        let value = project.given.get(name).unwrap_or(value);
        merged.insert(name.clone(), env_value(value, places[name], findings));
    }

    for pair in declared {
        let Some(value) = pair.value else { continue };
        merged.insert(pair.name, env_value(&value, pair.place, findings));
    }
    merged
}

fn read_env_file(
    item: &Node,
    path: &str,
    outer: &Variables,
    earlier: &Variables,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Option<Variables> {
    let WrittenEnvFile { file, is_required, is_raw, .. } =
        WrittenEnvFile::read(item, path, "path required format", findings)?;
    let file = project.path(&file, item.place);
    project.env_files_of_parts.borrow_mut().insert(project.whole(&file));

    if !is_required && !project.has_file(&file) {
        findings.variables.record_missing_file(&file);
        return None;
    }
    let text = project.read(&file, item.place, findings)?;

    if !is_raw {
        let variables = read_env_text(&file, &text, item.place, outer, earlier, findings);
        return project.spend_on_variables(variables, item.place, findings);
    }

    // A raw file has no quotes and no interpolation.
    if refuse_nul(&file, &text, item.place, findings) {
        return None;
    }
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_start);
    let variables =
        lines.filter(|line| !line.starts_with('#')).filter_map(|line| match line.split_once('=') {
            Some((name, value)) => Some((name.to_string(), value.to_string())),
            None => Some((line.to_string(), outer.get(line)?.clone())),
        });
    project.spend_on_variables(variables.collect(), item.place, findings)
}
