//! YAML as a tree in which every key and value has its position, so that all errors can be reported at once, duplicate
//! keys included.

use super::diagnostics::{Findings, Place};
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, Spanned};
use std::fmt;

/// Largest `home.yaml`, bytes: it is sent through the Raft log.
pub const TEXT_MAX_BYTES: usize = 1 << 20;

/// Most nodes of a `home.yaml` after its aliases are expanded.
const NODES_MAX: usize = 100_000;

/// A value and its position.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub place: Place,
    pub value: Value,
}

impl Node {
    /// Position of the key at a dotted path, if it has a value.
    pub fn key_at(&self, path: &str) -> Option<Place> {
        let (first, rest) = path.split_once('.').unwrap_or((path, ""));
        let (key, node) = entries(self).iter().find(|(key, _)| key.text == first)?;
        if rest.is_empty() {
            (!matches!(node.value, Value::Null)).then_some(key.place)
        } else {
            node.key_at(rest)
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

/// What is no mapping has none.
pub(super) fn entries(node: &Node) -> &[(Key, Node)] {
    match &node.value {
        Value::Map(entries) => entries,
        _ => &[],
    }
}

pub(super) fn get<'n>(node: &'n Node, name: &str) -> Option<&'n Node> {
    entries(node).iter().find(|(key, _)| key.text == name).map(|(_, node)| node)
}

/// Position of the value at a path, or of its nearest parent that exists.
pub(super) fn place_of(text: &str, path: &[&str]) -> Place {
    let Some(root) = parse(text, &mut Findings::default()) else { return Place::START };
    let mut node = &root;
    let mut place = Place::START;
    for part in path {
        let Some(value) = get(node, part) else { break };
        (node, place) = (value, value.place);
    }
    place
}

enum Raw {
    Null,
    Text(String),
    /// A number or boolean, as the parser prints it.
    Typed(String),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<Raw>, Spanned<Raw>)>),
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("YAML")
    }
    fn visit_unit<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }
    fn visit_none<E: de::Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Raw, D::Error> {
        Raw::deserialize(deserializer)
    }
    fn visit_bool<E: de::Error>(self, v: bool) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_i64<E: de::Error>(self, v: i64) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_u64<E: de::Error>(self, v: u64) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_i128<E: de::Error>(self, v: i128) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_u128<E: de::Error>(self, v: u128) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_f64<E: de::Error>(self, v: f64) -> Result<Raw, E> {
        Ok(Raw::Typed(v.to_string()))
    }
    fn visit_str<E: de::Error>(self, v: &str) -> Result<Raw, E> {
        Ok(Raw::Text(v.to_string()))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Raw, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = seq.next_element()? {
            list.push(item);
        }
        Ok(Raw::List(list))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Raw, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Raw::Map(entries))
    }
}

/// Parses a text into a tree. A syntax error or an exceeded limit becomes one error.
pub(super) fn parse(text: &str, findings: &mut Findings) -> Option<Node> {
    if text.len() > TEXT_MAX_BYTES {
        let size = format!("the file has {} bytes, at most {TEXT_MAX_BYTES} are allowed", text.len());
        findings.error(Place::START, size);
        return None;
    }
    let budget = serde_saphyr::budget! {
        max_nodes: NODES_MAX,
        max_depth: 48,
        max_aliases: 1000,
        max_buffered_comment_events: TEXT_MAX_BYTES,
    };
    let options = serde_saphyr::options! {
        budget: budget,
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        strict_booleans: true,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: NODES_MAX },
        with_snippet: false,
    };
    match serde_saphyr::from_str_with_options::<Spanned<Raw>>(text, options) {
        Ok(raw) => Some(node(raw, text)),
        Err(error) => {
            let place = error.location().map_or(Place::START, |location| Place::of(&location, text));
            let plain = error.without_snippet().render();
            let first = plain.lines().next().unwrap_or("it can't be read");
            let message = first.split(" at line ").next().unwrap_or(first).trim();
            if message.starts_with("multiple YAML documents") {
                let joined: String = text.split_inclusive('\n').map(without_document_marker).collect();
                if joined != text {
                    return parse(&joined, findings);
                }
                findings.error(place, "a second YAML document begins here").help("home.yaml is one document");
                return None;
            }
            syntax_error(message, place, text, findings);
            None
        }
    }
}

/// Text that was pasted often begins with `---`. Spaces in its place keep all positions.
fn without_document_marker(line: &str) -> String {
    let is_marker = line.split('#').next().is_some_and(|start| start.trim_end() == "---");
    if is_marker { line.replacen("---", "   ", 1) } else { line.to_string() }
}

/// Reports a syntax error, with its likely cause if that is hard to see.
pub(super) fn syntax_error(message: &str, place: Place, text: &str, findings: &mut Findings) {
    let problem = findings.error(place, format!("this is not valid YAML: {message}"));
    let line = text.lines().nth(place.line - 1).unwrap_or_default();
    let indentation = &line[..line.len() - line.trim_start().len()];
    if line.trim_start_matches('\u{feff}').trim_start().starts_with("```") {
        problem.help("leave out the ``` lines: they belong to the page that this was copied from");
    } else if indentation.contains('\t') {
        problem.help("indent with spaces, not with tabs");
    } else if line.contains('\u{a0}') {
        problem.help("this line has a no-break space, as web pages do: type its spaces again");
    } else if let Some(at) = text.lines().take(place.line).position(|line| line.contains(":\u{a0}")) {
        problem.help(format!("line {} has a no-break space, as web pages do: type its spaces again", at + 1));
    }
}

fn node(raw: Spanned<Raw>, text: &str) -> Node {
    let place = Place::of(&raw.defined, text);
    let value = match raw.value {
        Raw::Null => Value::Null,
        Raw::Text(value) => Value::Text(value),
        Raw::Typed(value) => Value::Text(as_written(place, text).unwrap_or(value)),
        Raw::List(items) => Value::List(items.into_iter().map(|i| node(i, text)).collect()),
        Raw::Map(entries) => {
            Value::Map(entries.into_iter().map(|(k, v)| (key(k, text), node(v, text))).collect())
        }
    };
    Node { place, value }
}

fn key(raw: Spanned<Raw>, text: &str) -> Key {
    let node = node(raw, text);
    let text = match node.value {
        Value::Text(text) => text,
        Value::Null => "null".to_string(),
        other => format!("({})", other.kind()),
    };
    Key { place: node.place, text }
}

/// The original spelling of a number or boolean.
fn as_written(place: Place, text: &str) -> Option<String> {
    let slice = text.get(place.offset..place.offset + place.len)?.trim();
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.' | '_');
    (!slice.is_empty() && slice.chars().all(plain)).then(|| slice.to_string())
}
