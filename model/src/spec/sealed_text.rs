//! The text of home.yaml as the state has it, and so as a witness prints it: without the values of its variables.

use super::diagnostics::{Findings, Place};
use super::yaml_tree::{self, Node, Value};
use std::collections::BTreeMap;

/// Such a text's first line. It ends with a hash, and is the placeholder of the whole text.
pub(super) const SEALED_TEXT_START: &str =
    "# The variables of this file are sealed; only a radiator can print them. ";

/// Stands for a value. `apply` refuses it, so such a copy can't replace a password.
const HIDDEN: &str = "${SEALED:?print this file on a radiator}";

pub fn is_sealed_text(text: &str) -> bool {
    text.starts_with(SEALED_TEXT_START)
}

/// `None` if the text spells out no variable. It is empty if a value can't be cut out, such as one of several lines.
pub(super) fn without_variables(text: &str) -> Option<String> {
    let values = spelled_out(text).filter(|values| !values.is_empty())?;
    let mut rest = text.to_owned();
    for (place, name) in values.into_iter().rev() {
        let span = place.offset..place.offset + place.len;
        if rest.get(span.clone()).is_some() {
            rest.replace_range(span, &serde_json::Value::from(name + HIDDEN).to_string());
        }
    }
    Some(if spelled_out(&rest).is_some_and(|left| left.is_empty()) { rest } else { String::new() })
}

/// The values in an `environment:` other than `secret:NAME` and `${NAME}`; each with its `NAME=`, if it is in a list.
fn spelled_out(text: &str) -> Option<BTreeMap<Place, String>> {
    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let owners = ["apps", "services"].into_iter().flat_map(|key| below(&root, Some(key)));
    let environments = owners.flat_map(|all| below(all, None)).flat_map(|it| below(it, Some("environment")));
    let mut values = BTreeMap::new();
    for all in environments {
        let lines = if let Value::List(lines) = &all.value { lines.as_slice() } else { &[] };
        for (node, is_line) in lines.iter().map(|it| (it, true)).chain(below(all, None).map(|it| (it, false)))
        {
            let Value::Text(written) = &node.value else { continue };
            let name_end = if is_line { written.find('=').map(|at| at + 1) } else { Some(0) };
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

fn is_reference(value: &str) -> bool {
    let name = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    value == HIDDEN || value.starts_with("secret:") || name.is_some_and(is_name)
}
