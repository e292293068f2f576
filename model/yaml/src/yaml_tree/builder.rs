//! Builds the tree from the parser's events, and resolves aliases and `<<`.

use super::scalars::{compose_spelling, typed};
use super::{Key, Node, TEXT_MAX_BYTES, Value};
use crate::diagnostics::{Findings, Place};
use serde_saphyr::granit_parser::{self, Event, Marker, Parser, StrInput, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// The largest weight of a file, including the copies for its anchors and aliases; see [`measure`].
const COMPOSE_WEIGHT_MAX: usize = 200_000;
const HOME_WEIGHT_MAX: usize = 2 << 20;

/// The most keys and values of a home.yaml after its aliases are expanded.
const HOME_NODES_MAX: usize = 100_000;
const HOME_ALIASES_MAX: usize = 1000;

const DEPTH_MAX: usize = 48;
/// The longest key, since each error about a value repeats its key. YAML has about this limit for a key without `?`.
const KEY_MAX_BYTES: usize = 1024;

pub(super) enum Dialect<'m> {
    /// Duplicate and odd keys stay in the tree, so that its readers report them with their paths.
    Home,
    Compose(&'m mut YamlMarks),
}

/// What Compose files say beyond their trees, by position.
#[derive(Default)]
pub(crate) struct YamlMarks {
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

fn place_at(marker: &Marker, len: usize, file: usize, text: &str) -> Place {
    Place::in_file(file, text, (marker.line().max(1), marker.col() + 1), marker.byte_offset(), len)
}

/// A value with an anchor, which aliases copy.
#[derive(Clone)]
struct AnchoredNode {
    node: Node,
    tag: MergeTag,
    /// How many nodes it has, itself included.
    nodes: usize,
}

/// Builds the trees of one file. Its methods return `None` once they have reported an error that ends the reading.
pub(super) struct TreeBuilder<'t, 'f> {
    text: &'t str,
    file: usize,
    dialect: Dialect<'f>,
    parser: Parser<'t, StrInput<'t>>,
    anchors: BTreeMap<usize, AnchoredNode>,
    weight: usize,
    nodes: usize,
    aliases: usize,
    findings: &'f mut Findings,
}

impl<'t, 'f> TreeBuilder<'t, 'f> {
    pub fn new(text: &'t str, file: usize, dialect: Dialect<'f>, findings: &'f mut Findings) -> Option<Self> {
        if text.len() > TEXT_MAX_BYTES {
            let size = format!("the file has {} bytes, at most {TEXT_MAX_BYTES} are allowed", text.len());
            findings.error(Place { file, ..Place::START }, size);
            return None;
        }

        let options = granit_parser::options! {
            block_scalar_eof_without_line_feed: matches!(dialect, Dialect::Compose(_)),
            emit_comments: false,
        };
        let parser = Parser::new_from_str_with_options(text, options);
        let anchors = BTreeMap::new();
        Some(Self { text, file, dialect, parser, anchors, weight: 0, nodes: 0, aliases: 0, findings })
    }

    fn is_compose(&self) -> bool {
        matches!(self.dialect, Dialect::Compose(_))
    }

    /// The next event that begins or ends a value, or else the end of the text.
    pub fn event(&mut self) -> Option<(Event<'t>, Place)> {
        let text = self.text;
        let file = self.file;
        for parsed in self.parser.by_ref() {
            match parsed {
                Ok((event, span))
                    if event.is_node()
                        || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. }) =>
                {
                    let len = span.byte_range().map_or(0, |bytes| bytes.len());
                    return Some((event, place_at(&span.start, len, file, text)));
                }
                Ok(_) => {}
                Err(error) => {
                    report_syntax_error(
                        &error.info(),
                        place_at(error.marker(), 0, file, text),
                        text,
                        self.findings,
                    );
                    return None;
                }
            }
        }
        Some((Event::stream_end(), Place::START))
    }

    /// Reads the next document. Returns `Some(None)` at the end of the text.
    pub fn document(&mut self) -> Option<Option<Node>> {
        let (event, place) = self.event()?;
        if !event.is_node() {
            return Some(None);
        }
        let (root, _) = self.node(event, place, 0)?;
        Some(Some(root))
    }

    fn node(&mut self, event: Event<'t>, place: Place, depth: usize) -> Option<(Node, MergeTag)> {
        let nodes_before = self.nodes;
        self.nodes = nodes_before.saturating_add(1);
        self.spend(1, depth, place)?;

        let (value, anchor, tag) = match event {
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                (self.scalar(&text, style.is_plain(), tag.as_deref(), place)?, anchor_id, tag)
            }
            Event::SequenceStart { anchor_id, tag, .. } => (self.list(depth)?, anchor_id, tag),
            Event::MappingStart { anchor_id, tag, .. } => (self.mapping(depth)?, anchor_id, tag),
            other => {
                let anchored = other.alias_id().and_then(|id| self.anchors.get(&id));
                let Some(AnchoredNode { node, tag, nodes }) = anchored.cloned() else {
                    return self.fail(place, "this alias stands within its own anchor");
                };

                self.aliases += 1;
                self.nodes = nodes_before.saturating_add(nodes);
                let (weight, height) = measure(&node);
                self.spend(weight, depth + height, place)?;
                return Some((node, tag));
            }
        };

        let node = Node { place, value };
        let tag = if self.is_compose() { MergeTag::of(tag.as_deref()) } else { MergeTag::Absent };
        if anchor != 0 {
            self.spend(measure(&node).0, depth, place)?;
            let nodes = self.nodes - nodes_before;
            self.anchors.insert(anchor, AnchoredNode { node: node.clone(), tag, nodes });
        }
        Some((node, tag))
    }

    fn fail<T>(&mut self, place: Place, message: &str) -> Option<T> {
        match self.dialect {
            Dialect::Home => self.findings.error(place, format!("this is not valid YAML: {message}")),
            Dialect::Compose(_) => self.findings.error(place, message),
        };
        None
    }

    /// Adds `weight` to that of the file, and fails if the file has become too large or too deep.
    fn spend(&mut self, weight: usize, depth: usize, place: Place) -> Option<()> {
        self.weight += weight;
        let is_too_large = if self.is_compose() {
            self.weight > COMPOSE_WEIGHT_MAX
        } else {
            self.weight > HOME_WEIGHT_MAX || self.nodes > HOME_NODES_MAX || self.aliases > HOME_ALIASES_MAX
        };
        if is_too_large || depth > DEPTH_MAX {
            return self.fail(place, "the file is too large or too deep, with its aliases written out");
        }
        Some(())
    }

    fn scalar(&mut self, text: &str, is_plain: bool, tag: Option<&Tag>, place: Place) -> Option<Value> {
        let is_text = match (&self.dialect, tag.map(Tag::suffix)) {
            (Dialect::Home, Some(name @ ("null" | "bool" | "int" | "float" | "binary"))) => {
                return typed(name, text, is_plain)
                    .or_else(|| self.fail(place, "the value does not fit its tag"));
            }
            (Dialect::Home, name) => !is_plain || matches!(name, Some("str" | "!" | "")),
            (Dialect::Compose(_), _) if text.contains('\0') => {
                return self.fail(place, "a value can't contain the character NUL");
            }
            (Dialect::Compose(_), _) => !is_plain || tag.and_then(|tag| tag.core_suffix()) == Some("str"),
        };

        if !is_text && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
            return Some(Value::Null);
        }
        if !is_text
            && let Dialect::Compose(marks) = &mut self.dialect
            && let Some(other) = compose_spelling(text).filter(|other| other != text)
        {
            marks.respelled.insert(place, other);
        }
        Some(Value::Text(text.to_string()))
    }

    fn list(&mut self, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        loop {
            let (event, place) = self.event()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                return Some(Value::List(items));
            }
            let (item, tag) = self.node(event, place, depth + 1)?;
            if tag != MergeTag::Reset {
                items.push(item);
            }
        }
    }

    fn key(&mut self, Node { place, value }: Node) -> Option<Key> {
        let text = match value {
            Value::Text(text) if self.is_compose() && text.len() > KEY_MAX_BYTES => {
                return self.fail(place, &format!("this key is longer than {KEY_MAX_BYTES} bytes"));
            }
            Value::Text(text) => text,
            other if self.is_compose() => {
                let message = format!("a key must be a single value, not {}", other.kind());
                self.findings.error(place, message).help("put a value with { or [ between quotes");
                return None;
            }
            Value::Null => "null".to_string(),
            other => format!("({})", other.kind()),
        };
        Some(Key { place, text })
    }

    fn mapping(&mut self, depth: usize) -> Option<Value> {
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        let mut seen: BTreeMap<String, Place> = BTreeMap::new();
        loop {
            let (event, place) = self.event()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }

            let may_merge = match &event {
                Event::Scalar { tag: Some(tag), .. } => tag.suffix() == "merge",
                Event::Scalar { style, .. } => style.is_plain(),
                _ => true,
            };
            let (name, _) = self.node(event, place, depth + 1)?;
            let (event, place) = self.event()?;
            let (node, tag) = self.node(event, place, depth + 1)?;
            let key = self.key(name)?;

            if key.text == "<<" && (self.is_compose() || may_merge) {
                self.merge_into(&mut merged, node, key.place)?;
            } else if let Some(first) = seen.insert(key.text.clone(), key.place)
                && self.is_compose()
            {
                let problem = self.findings.error(key.place, format!("`{}` is given twice", key.text));
                problem.also(first, "first here").help("keep one of them");
            } else {
                match (&mut self.dialect, tag) {
                    (Dialect::Compose(marks), MergeTag::Reset) => marks.reset.extend([key.place]),
                    (Dialect::Compose(marks), MergeTag::Override) => marks.replace.extend([key.place]),
                    _ => {}
                }
                entries.push((key, node));
            }
        }

        // The mapping's own keys win, then those of the first mapping that is merged.
        for (key, node) in merged {
            if seen.insert(key.text.clone(), key.place).is_none() {
                entries.push((key, node));
            }
        }
        Some(Value::Map(entries))
    }

    fn merge_into(&mut self, merged: &mut Vec<(Key, Node)>, node: Node, place: Place) -> Option<()> {
        match node.value {
            Value::Null => {}
            Value::Map(entries) => merged.extend(entries),
            Value::List(items) => {
                items.into_iter().try_for_each(|item| self.merge_into(merged, item, place))?
            }
            Value::Text(_) => return self.fail(place, "`<<` takes a mapping, or a list of mappings"),
        }
        Some(())
    }
}

/// The weight of a node, which is 1 for each value and each 64 bytes of text, and its height.
pub(crate) fn measure(node: &Node) -> (usize, usize) {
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

pub(crate) fn text_weight(text: &str) -> usize {
    1 + text.len() / 64
}

/// Reports a syntax error, with its likely cause if that is hard to see.
fn report_syntax_error(message: &str, place: Place, text: &str, findings: &mut Findings) {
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
