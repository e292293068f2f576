//! The text of home.yaml as the state has it, and so as a witness prints it: without the values of its variables.

use super::diagnostics::{Findings, Place};
use super::yaml_tree::{self, Node, Value};
use std::collections::BTreeMap;

/// Stands for a value. The reader refuses it, so such a copy can't replace a password.
pub(super) const HIDDEN: &str = "(sealed)";

/// The keys of a service or an app whose values are sealed.
const KEYS: [&[&str]; 5] =
    [&["environment"], &["build", "args"], &["command"], &["entrypoint"], &["healthcheck", "test"]];

/// `None` if the text spells out no sealed value. Comments go too, since they often have former passwords. The result is
/// empty if a value can't be cut out, such as one of several lines.
pub fn without_variables(text: &str) -> Option<String> {
    let values = spelled_out(text).filter(|values| !values.is_empty())?;
    let mut rest = text.to_owned();
    for (place, name) in values.into_iter().rev() {
        let span = place.offset..place.offset + place.len;
        if rest.get(span.clone()).is_some() {
            rest.replace_range(span, &serde_json::Value::from(name + HIDDEN).to_string());
        }
    }
    let rest: String = rest.lines().flat_map(|line| [without_comment(line), "\n"]).collect();
    Some(if spelled_out(&rest).is_some_and(|left| left.is_empty()) { rest } else { String::new() })
}

fn without_comment(line: &str) -> &str {
    let begins = |(at, _): &(usize, &str)| *at == 0 || line[..*at].ends_with(char::is_whitespace);
    line.match_indices('#').find(begins).map_or(line, |(at, _)| line[..at].trim_end())
}

/// The values under [`KEYS`] other than `secret:NAME` and `${NAME}`; each with its `NAME=`, if it is written so.
pub(super) fn spelled_out(text: &str) -> Option<BTreeMap<Place, String>> {
    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let owners = ["apps", "services"].into_iter().flat_map(|key| below(&root, Some(key)));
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
    Some(values)
}

fn below<'n>(node: &'n Node, key: Option<&'n str>) -> impl Iterator<Item = &'n Node> {
    let entries = if let Value::Map(entries) = &node.value { entries.as_slice() } else { &[] };
    entries.iter().filter(move |(name, _)| key.is_none_or(|key| name.text == key)).map(|(_, node)| node)
}

pub(super) fn is_reference(value: &str) -> bool {
    let name = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    value == HIDDEN || value.starts_with("secret:") || name.is_some_and(is_name)
}
