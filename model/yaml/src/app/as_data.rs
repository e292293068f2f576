//! A Compose file as plain data, for a caller that rewrites it. No other file is read.

use crate::diagnostics::{Findings, SpecErrors};
use crate::interpolate::{VariableError, escape_lone_dollars, expand};
use crate::yaml_tree::{Node, Value, YamlMarks, documents};
use std::collections::BTreeMap;

/// Returns the file's first document, with its aliases resolved. Every scalar becomes a string.
pub fn compose_as_json(name: &str, text: &str) -> Result<serde_json::Value, SpecErrors> {
    let mut marks = YamlMarks::default();
    let mut findings = Findings::default();
    match documents(name, text, &mut marks, &mut findings) {
        Some(roots) if findings.problems.is_empty() => {
            Ok(roots.first().map(|root| to_json(root, &marks)).unwrap_or_default())
        }
        _ => Err(findings.into_errors(name, text)),
    }
}

fn to_json(node: &Node, marks: &YamlMarks) -> serde_json::Value {
    match &node.value {
        Value::Null => serde_json::Value::Null,
        Value::Text(text) => marks.respelled.get(&node.place).unwrap_or(text).as_str().into(),
        Value::List(items) => items.iter().map(|item| to_json(item, marks)).collect(),
        Value::Map(entries) => {
            entries.iter().map(|(key, node)| (key.text.clone(), to_json(node, marks))).collect()
        }
    }
}

/// Replaces the variables in one value, as Compose does.
pub fn with_variables(text: &str, variables: &BTreeMap<String, String>) -> Result<String, VariableError> {
    Ok(expand(&escape_lone_dollars(text), variables, 0)?.text)
}
