//! YAML as a tree in which every key and value has its position, so that all errors can be reported at once, duplicate
//! keys included.

mod builder;
mod scalars;

pub(super) use builder::{YamlMarks, measure, text_weight};
pub(super) use scalars::whole_number;

use super::diagnostics::{Findings, Place};
use builder::{Dialect, TreeBuilder};

/// The size of the largest `home.yaml`. It is limited because the file is sent through the Raft log.
pub const TEXT_MAX_BYTES: usize = 1 << 20;

/// A value and its position.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub place: Place,
    pub value: Value,
}

impl Node {
    /// Returns the position of the key at a dotted path, if that key has a value.
    pub fn key_at(&self, path: &str) -> Option<Place> {
        let (first, rest) = path.split_once('.').unwrap_or((path, ""));
        let (key, node) = entries(self).iter().find(|(key, _)| key.text == first)?;
        if rest.is_empty() {
            (!matches!(node.value, Value::Null)).then_some(key.place)
        } else {
            node.key_at(rest)
        }
    }

    /// Visits every single value in this node, but no key.
    pub fn for_each_text(&mut self, visit: &mut impl FnMut(&mut String, Place)) {
        match &mut self.value {
            Value::Null => {}
            Value::Text(text) => visit(text, self.place),
            Value::List(items) => items.iter_mut().for_each(|item| item.for_each_text(visit)),
            Value::Map(entries) => entries.iter_mut().for_each(|(_, node)| node.for_each_text(visit)),
        }
    }
}

/// A key and its position.
#[derive(Debug, Clone)]
pub(super) struct Key {
    pub place: Place,
    pub text: String,
}

/// Numbers and booleans stay text as written, because `1.10` is not `1.1`.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(Vec<(Key, Node)>),
}

impl Value {
    /// The type, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Null => "nothing",
            Value::Text(_) => "a single value",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }
}

/// Returns the entries of a mapping, or an empty slice for any other value.
pub(super) fn entries(node: &Node) -> &[(Key, Node)] {
    match &node.value {
        Value::Map(entries) => entries,
        _ => &[],
    }
}

pub(super) fn get<'n>(node: &'n Node, name: &str) -> Option<&'n Node> {
    entries(node).iter().find(|(key, _)| key.text == name).map(|(_, node)| node)
}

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

/// Removes a key, and returns its value. Returns `None` if the key is missing or empty.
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

/// Returns the position of the value at a path, or of its nearest parent that exists.
pub(super) fn place_of(text: &str, path: &[&str]) -> Place {
    let Some(root) = parse(text, &mut Findings::default()) else { return Place::START };
    let mut node = &root;
    let mut place = Place::START;
    for part in path {
        let Some(value) = get(node, part) else { break };
        node = value;
        place = value.place;
    }
    place
}

/// Parses a home.yaml. A syntax error or an exceeded limit becomes one error.
pub(super) fn parse(text: &str, findings: &mut Findings) -> Option<Node> {
    let mut builder = TreeBuilder::new(text, 0, Dialect::Home, findings)?;
    let root = builder.document()?.unwrap_or(Node { place: Place::START, value: Value::Null });
    let (second, place) = builder.event()?;
    if !second.is_node() {
        return Some(root);
    }

    // The second document may begin only because of a `---` that was pasted, so the text is read again without it.
    let joined: String = text.split_inclusive('\n').map(without_document_marker).collect();
    if joined != text {
        return parse(&joined, findings);
    }

    findings.error(place, "a second YAML document begins here").help("home.yaml is one document");
    None
}

/// Blanks out a `---`, with which pasted text often begins. Spaces in its place keep all positions.
fn without_document_marker(line: &str) -> String {
    let is_marker = line.split('#').next().is_some_and(|start| start.trim_end() == "---");
    if is_marker { line.replacen("---", "   ", 1) } else { line.to_string() }
}

/// Parses a Compose file, and returns those of its documents that are not empty.
pub(super) fn documents(
    path: &str,
    text: &str,
    marks: &mut YamlMarks,
    findings: &mut Findings,
) -> Option<Vec<Node>> {
    let text = text.trim_start_matches('\u{feff}');
    let file = findings.add_file(path, text);
    let mut builder = TreeBuilder::new(text, file, Dialect::Compose(marks), findings)?;

    let mut documents = Vec::new();
    while let Some(root) = builder.document()? {
        documents.push(root);
    }
    documents.retain(|root| !matches!(root.value, Value::Null));

    if let Some(root) = documents.iter().find(|root| !matches!(root.value, Value::Map(_))) {
        let message = format!("a Compose file is a mapping, not {}", root.value.kind());
        findings.error(root.place, message).help("it begins with `services:`");
        return None;
    }
    Some(documents)
}
