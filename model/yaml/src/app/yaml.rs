//! The YAML of a Compose file, which unlike home.yaml may have several documents and the tags `!reset` and `!override`.

use super::tree::as_text;
use super::values::whole_number;
use crate::diagnostics::{Findings, Place};
use crate::yaml_tree::{Key, Node, TEXT_MAX_BYTES, Value, syntax_error};
use serde_saphyr::granit_parser::{self, Event, Marker, Parser, ScalarStyle, Span, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// Largest file after its aliases are expanded; see [`measure`].
const WEIGHT_MAX: usize = 200_000;
const DEPTH_MAX: usize = 48;
/// A key is repeated in each error about its values. YAML has about the same limit for a key without `?`.
const KEY_MAX_BYTES: usize = 1024;

/// What the files say beyond their trees, by position.
#[derive(Default)]
pub(super) struct YamlMarks {
    /// Keys whose value has `!reset`.
    pub reset: BTreeSet<Place>,
    /// Keys whose value has `!override`.
    pub replace: BTreeSet<Place>,
    /// Numbers and booleans without quotes that Compose spells otherwise: `1.10` is `1.1`.
    pub respelled: BTreeMap<Place, String>,
}

#[derive(Clone, Copy, PartialEq)]
enum MergeTag {
    Absent,
    Reset,
    Override,
}

impl MergeTag {
    fn of(tag: Option<&Tag>) -> Self {
        match tag.map(Tag::suffix) {
            Some("reset") => Self::Reset,
            Some("override") => Self::Override,
            _ => Self::Absent,
        }
    }
}

/// The documents of a file that are not empty. Aliases and `<<` are resolved.
pub(super) fn documents(
    path: &str,
    text: &str,
    marks: &mut YamlMarks,
    findings: &mut Findings,
) -> Option<Vec<Node>> {
    let text = text.trim_start_matches('\u{feff}');
    let file = findings.add_file(path, text);
    if text.len() > TEXT_MAX_BYTES {
        let size = format!("the file has {} bytes, at most {TEXT_MAX_BYTES} are allowed", text.len());
        findings.error(Place { file, ..Place::START }, size);
        return None;
    }
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true, emit_comments: false };
    let mut events = match Parser::new_from_str_with_options(text, options).collect::<Result<Vec<_>, _>>() {
        Ok(events) => events,
        Err(error) => {
            syntax_error(&error.info(), place_at(error.marker(), 0, file, text), text, findings);
            return None;
        }
    };
    events.retain(|(event, _)| event.is_node() || matches!(event, Event::SequenceEnd | Event::MappingEnd));
    let (events, anchors) = (events.into_iter(), BTreeMap::new());
    let mut builder = TreeBuilder { text, file, events, anchors, weight: 0, marks, findings };
    let mut documents = Vec::new();
    while let Some((event, span)) = builder.events.next() {
        let (node, _) = builder.node(event, span, 0)?;
        match node.value {
            Value::Null => {}
            Value::Map(_) => documents.push(node),
            _ => {
                let message = format!("a Compose file is a mapping, not {}", node.value.kind());
                builder.findings.error(node.place, message).help("it begins with `services:`");
                return None;
            }
        }
    }
    Some(documents)
}

fn place_at(marker: &Marker, len: usize, file: usize, text: &str) -> Place {
    Place::in_file(file, text, (marker.line().max(1), marker.col() + 1), marker.byte_offset(), len)
}

struct TreeBuilder<'t, 'f> {
    text: &'t str,
    file: usize,
    events: std::vec::IntoIter<(Event<'t>, Span)>,
    anchors: BTreeMap<usize, (Node, MergeTag)>,
    weight: usize,
    marks: &'f mut YamlMarks,
    findings: &'f mut Findings,
}

impl<'t> TreeBuilder<'t, '_> {
    fn node(&mut self, event: Event<'t>, span: Span, depth: usize) -> Option<(Node, MergeTag)> {
        let len = span.byte_range().map_or(0, |bytes| bytes.len());
        let place = place_at(&span.start, len, self.file, self.text);
        self.spend(1, depth, place)?;
        let (value, anchor, tag) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = tag.as_deref().is_some_and(|tag| tag.core_suffix() == Some("str"));
                (self.scalar(&text, style == ScalarStyle::Plain && !is_text, place)?, anchor, tag)
            }
            Event::SequenceStart(_, anchor, tag) => (self.list(depth)?, anchor, tag),
            Event::MappingStart(_, anchor, tag) => (self.mapping(depth)?, anchor, tag),
            other => {
                let Some((node, tag)) = other.alias_id().and_then(|id| self.anchors.get(&id)).cloned() else {
                    self.findings.error(place, "this alias stands within its own anchor");
                    return None;
                };
                let (weight, height) = measure(&node);
                self.spend(weight, depth + height, place)?;
                return Some((node, tag));
            }
        };
        let built = (Node { place, value }, MergeTag::of(tag.as_deref()));
        if anchor != 0 {
            self.spend(measure(&built.0).0, depth, place)?;
            self.anchors.insert(anchor, built.clone());
        }
        Some(built)
    }

    fn spend(&mut self, weight: usize, depth: usize, place: Place) -> Option<()> {
        self.weight += weight;
        if self.weight > WEIGHT_MAX || depth > DEPTH_MAX {
            self.findings.error(place, "the file is too large or too deep, with its aliases written out");
            return None;
        }
        Some(())
    }

    fn scalar(&mut self, text: &str, is_plain: bool, place: Place) -> Option<Value> {
        if text.contains('\0') {
            self.findings.error(place, "a value can't contain the character NUL");
            return None;
        }
        if is_plain && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
            return Some(Value::Null);
        }
        if is_plain && let Some(other) = compose_spelling(text).filter(|other| other != text) {
            self.marks.respelled.insert(place, other);
        }
        Some(Value::Text(text.to_string()))
    }

    fn list(&mut self, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        loop {
            let (event, span) = self.events.next()?;
            if matches!(event, Event::SequenceEnd) {
                return Some(Value::List(items));
            }
            let (item, tag) = self.node(event, span, depth + 1)?;
            if tag != MergeTag::Reset {
                items.push(item);
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Option<Value> {
        let (mut entries, mut merged) = (Vec::new(), Vec::new());
        let mut seen: BTreeMap<String, Place> = BTreeMap::new();
        loop {
            let (event, span) = self.events.next()?;
            if matches!(event, Event::MappingEnd) {
                break;
            }
            let (name, _) = self.node(event, span, depth + 1)?;
            let (event, span) = self.events.next()?;
            let (node, tag) = self.node(event, span, depth + 1)?;
            let Some(text) = as_text(&name) else {
                let message = format!("a key must be a single value, not {}", name.value.kind());
                self.findings.error(name.place, message).help("put a value with { or [ between quotes");
                return None;
            };
            if text.len() > KEY_MAX_BYTES {
                self.findings.error(name.place, format!("this key is longer than {KEY_MAX_BYTES} bytes"));
                return None;
            }
            let key = Key { place: name.place, text: text.to_string() };
            if text == "<<" {
                self.merge_into(&mut merged, node, key.place);
            } else if let Some(first) = seen.insert(key.text.clone(), key.place) {
                let problem = self.findings.error(key.place, format!("`{text}` is given twice"));
                problem.also(first, "first here").help("keep one of them");
            } else {
                match tag {
                    MergeTag::Absent => {}
                    MergeTag::Reset => self.marks.reset.extend([key.place]),
                    MergeTag::Override => self.marks.replace.extend([key.place]),
                }
                entries.push((key, node));
            }
        }
        // The mapping's own keys win, then those of the first mapping that is merged.
        entries
            .extend(merged.into_iter().filter(|(key, _)| seen.insert(key.text.clone(), key.place).is_none()));
        Some(Value::Map(entries))
    }

    fn merge_into(&mut self, merged: &mut Vec<(Key, Node)>, node: Node, place: Place) {
        match node.value {
            Value::Null => {}
            Value::Map(entries) => merged.extend(entries),
            Value::List(items) => items.into_iter().for_each(|item| self.merge_into(merged, item, place)),
            Value::Text(_) => {
                self.findings.error(place, "`<<` takes a mapping, or a list of mappings");
            }
        }
    }
}

/// The weight of a node, which is 1 for each value and each 64 bytes of text, and its height.
pub(super) fn measure(node: &Node) -> (usize, usize) {
    let add = |(weight, height): (usize, usize), (more, below): (usize, usize)| {
        (weight + more, height.max(below + 1))
    };
    match &node.value {
        Value::Null => (1, 0),
        Value::Text(text) => (text_weight(text), 0),
        Value::List(items) => items.iter().map(measure).fold((1, 0), add),
        Value::Map(entries) => {
            let keys: usize = entries.iter().map(|(key, _)| key.text.len() / 64).sum();
            entries.iter().map(|(_, node)| measure(node)).fold((1 + keys, 0), add)
        }
    }
}

pub(super) fn text_weight(text: &str) -> usize {
    1 + text.len() / 64
}

/// How Compose prints a value without quotes that it takes for a number or a boolean.
fn compose_spelling(text: &str) -> Option<String> {
    if matches!(text, "True" | "TRUE" | "False" | "FALSE") {
        return Some(text.to_ascii_lowercase());
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    let digits = text.replace('_', "");
    if let Some(whole) = whole_number(&digits) {
        return Some(whole.to_string());
    }
    // Other numbers get an exponent or lose digits there, which nobody means.
    let is_plain = |number: &f64| *number == 0.0 || (1e-4..1e15).contains(&number.abs());
    digits.parse::<f64>().ok().filter(is_plain).map(|number| number.to_string())
}
