//! Finding and changing the entries of a mapping, before it is read.

use crate::diagnostics::Place;
use crate::yaml_tree::{Key, Node, Value};
pub(super) use crate::yaml_tree::{entries, get};

pub(super) fn empty_map(place: Place) -> Node {
    Node { place, value: Value::Map(Vec::new()) }
}

pub(super) fn entries_mut(node: &mut Node) -> &mut [(Key, Node)] {
    match &mut node.value {
        Value::Map(entries) => entries,
        _ => &mut [],
    }
}

pub(super) fn retain(node: &mut Node, mut keeps: impl FnMut(&Key, &Node) -> bool) {
    if let Value::Map(entries) = &mut node.value {
        entries.retain(|(key, node)| keeps(key, node));
    }
}

pub(super) fn get_mut<'n>(node: &'n mut Node, name: &str) -> Option<&'n mut Node> {
    entries_mut(node).iter_mut().find(|(key, _)| key.text == name).map(|(_, node)| node)
}

/// Takes a key out; `None` if it is missing or empty.
pub(super) fn remove(node: &mut Node, name: &str) -> Option<Node> {
    let Value::Map(entries) = &mut node.value else { return None };
    let index = entries.iter().position(|(key, _)| key.text == name)?;
    Some(entries.remove(index).1).filter(|node| !matches!(node.value, Value::Null))
}

pub(super) fn as_text(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// The entries of `services:`.
pub(super) fn services_mut(root: &mut Node) -> &mut [(Key, Node)] {
    get_mut(root, "services").map(entries_mut).unwrap_or_default()
}
