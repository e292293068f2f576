//! The text of home.yaml as the state has it, and so as a witness prints it: without the values that may be
//! passwords.

use super::diagnostics::{Findings, Place};
use super::yaml_tree::{self, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::masks::with_bare_urls;

/// The marker that stands for a hidden value. The reader refuses it, so a masked copy can't replace a password.
pub(super) const HIDDEN: &str = "(sealed)";

/// The keys of a service or an app whose values are sealed.
const SEALED_PATHS: [&[&str]; 5] =
    [&["environment"], &["build", "args"], &["command"], &["entrypoint"], &["healthcheck", "test"]];

/// Any text below one of these keys may be a password.
const PRIVATE_KEYS: [&str; 8] =
    ["environment", "command", "entrypoint", "headers", "body", "ntfy", "webhook", "heartbeat"];

/// Returns the text without its sealed values, and without its comments, which often have former passwords.
///
/// Returns `None` if the text spells out no sealed value and has no URL in a comment. The result is empty if a value
/// can't be cut out, such as one of several lines.
pub fn without_variables(text: &str) -> Option<String> {
    let values = private_values(text)?;
    let has_url_in_comment = text.lines().any(|line| line[without_comment(line).len()..].contains("://"));
    if values.is_empty() && !has_url_in_comment {
        return None;
    }

    let mut masked = text.to_owned();
    for (place, name) in values.into_iter().rev() {
        let span = place.offset..place.offset + place.len;
        if masked.get(span.clone()).is_some() {
            masked.replace_range(span, &serde_json::Value::from(name + HIDDEN).to_string());
        }
    }
    let masked: String = masked.lines().flat_map(|line| [without_comment(line), "\n"]).collect();

    let is_clean = private_values(&masked).is_some_and(|remaining| remaining.is_empty());
    Some(if is_clean { masked } else { String::new() })
}

fn without_comment(line: &str) -> &str {
    let begins_comment = |(at, _): &(usize, &str)| *at == 0 || line[..*at].ends_with(char::is_whitespace);
    line.match_indices('#').find(begins_comment).map_or(line, |(at, _)| line[..at].trim_end())
}

/// Returns the positions of the values that may be passwords, each with the beginning that may be shown.
pub(super) fn private_values(text: &str) -> Option<BTreeMap<Place, String>> {
    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let mut private = spelled_out(&root);

    // Each node comes with the keys above it.
    let mut pending: Vec<(&Node, Vec<&str>)> = vec![(&root, Vec::new())];
    while let Some((node, path)) = pending.pop() {
        match &node.value {
            Value::Map(entries) => {
                pending.extend(
                    entries.iter().map(|(key, node)| (node, [&path[..], &[key.text.as_str()]].concat())),
                );
            }
            Value::List(items) => pending.extend(items.iter().map(|item| (item, path.clone()))),
            Value::Text(value) if is_private(&path, value) => {
                private.entry(node.place).or_default();
            }
            _ => {}
        }
    }
    Some(private)
}

fn is_private(path: &[&str], value: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || c == '_');
    let assigned = value.split_once('=').filter(|(name, _)| is_name(name));
    if is_reference(assigned.map_or(value, |(_, value)| value)) {
        return false;
    }

    // Some services have their key in the path of a URL.
    let is_called = path.contains(&"http") && value.contains("://");
    is_called || path.iter().any(|key| PRIVATE_KEYS.contains(key)) || with_bare_urls(value) != value
}

/// Returns the values under [`SEALED_PATHS`] other than `secret:NAME` and `${NAME}`, each with its `NAME=` if it is
/// written that way.
fn spelled_out(root: &Node) -> BTreeMap<Place, String> {
    let owners = ["apps", "services"].into_iter().flat_map(|key| children(root, Some(key)));
    let mut values = BTreeMap::new();
    for (owner, path) in
        owners.flat_map(|all| children(all, None)).flat_map(|it| SEALED_PATHS.map(|path| (it, path)))
    {
        let Some(all) = path.iter().try_fold(owner, |node, key| children(node, Some(key)).next()) else {
            continue;
        };

        let are_variables = SEALED_PATHS[..2].contains(&path);
        let (nodes, have_names): (Vec<&Node>, bool) = match &all.value {
            Value::Map(entries) => (entries.iter().map(|(_, node)| node).collect(), false),
            Value::List(lines) => (lines.iter().collect(), are_variables),
            _ => (vec![all], are_variables),
        };

        for node in nodes {
            let Value::Text(written) = &node.value else { continue };
            let name_end = if have_names { written.find('=').map(|at| at + 1) } else { Some(0) };
            let Some((name, value)) = name_end.map(|end| written.split_at(end)) else { continue };
            if !is_reference(value) {
                values.insert(node.place, name.to_owned());
            }
        }
    }
    values
}

/// Returns the values of a mapping: the one at `key`, or all of them if `key` is `None`.
fn children<'n>(node: &'n Node, key: Option<&'n str>) -> impl Iterator<Item = &'n Node> {
    let entries = if let Value::Map(entries) = &node.value { entries.as_slice() } else { &[] };
    entries.iter().filter(move |(name, _)| key.is_none_or(|key| name.text == key)).map(|(_, node)| node)
}

fn is_reference(value: &str) -> bool {
    let name = value.strip_circumfix("${", '}');
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    value == HIDDEN || value.starts_with("secret:") || name.is_some_and(is_name)
}
