//! The text of home.yaml as the state has it, and so as a witness prints it: without the values that may be
//! passwords.

use super::diagnostics::{Findings, Place};
use super::yaml_tree::{self, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::spec::masks::with_bare_urls;

/// Stands for a value. The reader refuses it, so such a copy can't replace a password.
pub(super) const HIDDEN: &str = "(sealed)";

/// The keys of a service or an app whose values are sealed.
const KEYS: [&[&str]; 5] =
    [&["environment"], &["build", "args"], &["command"], &["entrypoint"], &["healthcheck", "test"]];

/// Any text below one of these keys may be a password.
const PRIVATE: [&str; 8] =
    ["environment", "command", "entrypoint", "headers", "body", "ntfy", "webhook", "heartbeat"];

/// `None` if the text spells out no sealed value, and has no URL in a comment. Comments go too, since they often have former passwords. The result is
/// empty if a value can't be cut out, such as one of several lines.
pub fn without_variables(text: &str) -> Option<String> {
    let values = private_values(text)?;
    let has_url_in_comment = text.lines().any(|line| line[without_comment(line).len()..].contains("://"));
    if values.is_empty() && !has_url_in_comment {
        return None;
    }

    let mut rest = text.to_owned();
    for (place, name) in values.into_iter().rev() {
        let span = place.offset..place.offset + place.len;
        if rest.get(span.clone()).is_some() {
            rest.replace_range(span, &serde_json::Value::from(name + HIDDEN).to_string());
        }
    }
    let rest: String = rest.lines().flat_map(|line| [without_comment(line), "\n"]).collect();
    Some(if private_values(&rest).is_some_and(|left| left.is_empty()) { rest } else { String::new() })
}

fn without_comment(line: &str) -> &str {
    let begins = |(at, _): &(usize, &str)| *at == 0 || line[..*at].ends_with(char::is_whitespace);
    line.match_indices('#').find(begins).map_or(line, |(at, _)| line[..at].trim_end())
}

/// The places of what may be a password, each with the beginning that may be shown.
pub(super) fn private_values(text: &str) -> Option<BTreeMap<Place, String>> {
    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let mut private = spelled_out(&root);

    // Each node comes with the keys above it.
    let mut open: Vec<(&Node, Vec<&str>)> = vec![(&root, Vec::new())];
    while let Some((node, path)) = open.pop() {
        match &node.value {
            Value::Map(entries) => {
                open.extend(
                    entries.iter().map(|(key, node)| (node, [&path[..], &[key.text.as_str()]].concat())),
                );
            }
            Value::List(items) => open.extend(items.iter().map(|item| (item, path.clone()))),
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
    is_called || path.iter().any(|key| PRIVATE.contains(key)) || with_bare_urls(value) != value
}

/// The values under [`KEYS`] other than `secret:NAME` and `${NAME}`; each with its `NAME=`, if it is written so.
fn spelled_out(root: &Node) -> BTreeMap<Place, String> {
    let owners = ["apps", "services"].into_iter().flat_map(|key| below(root, Some(key)));
    let mut values = BTreeMap::new();
    for (owner, path) in owners.flat_map(|all| below(all, None)).flat_map(|it| KEYS.map(|path| (it, path))) {
        let Some(all) = path.iter().try_fold(owner, |node, key| below(node, Some(key)).next()) else {
            continue;
        };
        let are_variables = KEYS[..2].contains(&path);
        let (nodes, have_names): (Vec<&Node>, bool) = match &all.value {
            Value::Map(entries) => (entries.iter().map(|(_, node)| node).collect(), false),
            Value::List(lines) => (lines.iter().collect(), are_variables),
            _ => (vec![all], are_variables),
        };
        for node in nodes {
            let Value::Text(written) = &node.value else { continue };
            let name_end = if have_names { written.find('=').map(|at| at + 1) } else { Some(0) };
            let Some((name, value)) = name_end.map(|end| written.split_at(end)) else { continue };
            values.extend((!is_reference(value)).then(|| (node.place, name.to_owned())));
        }
    }
    values
}

fn below<'n>(node: &'n Node, key: Option<&'n str>) -> impl Iterator<Item = &'n Node> {
    let entries = if let Value::Map(entries) = &node.value { entries.as_slice() } else { &[] };
    entries.iter().filter(move |(name, _)| key.is_none_or(|key| name.text == key)).map(|(_, node)| node)
}

fn is_reference(value: &str) -> bool {
    let name = value.strip_circumfix("${", '}');
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    value == HIDDEN || value.starts_with("secret:") || name.is_some_and(is_name)
}
