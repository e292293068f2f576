//! Adds entries to the text of a home.yaml. All that is there stays as it is, comments, order and line ends included.

use super::diagnostics::Findings;
use super::yaml_tree::{self, Key, Node, Value};
use thermidor_model::ServiceName;
use thermidor_model::spec::HomeSpec;

/// How many spaces a section's entries are indented by, if the file has no example to follow.
const DEFAULT_INDENT: usize = 2;

/// A new entry of a top-level section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// `services`, `apps` or `volumes`.
    pub section: &'static str,
    /// The lines of the entry. The first has its name and is not indented.
    pub lines: Vec<String>,
}

/// Lines that were added together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addition {
    /// The number of lines of the original text that precede the added ones.
    pub after: usize,
    pub lines: Vec<String>,
}

/// Adds entries to the text of a home.yaml, and the sections that it lacks. Returns `None` if there is no place for
/// whole lines, because a section is written in flow style (`services: { ... }`) or in another unusual form.
///
/// Whether the result is a valid home.yaml is for the caller to check, with [`adds_only`].
pub fn with_entries(text: &str, entries: &[Entry]) -> Option<(String, Vec<Addition>)> {
    let body = text.strip_prefix('\u{feff}').unwrap_or(text);
    let root = yaml_tree::parse(body, &mut Findings::default())?;
    let Value::Map(sections) = &root.value else { return None };
    let file = File { lines: body.split_inclusive('\n').collect(), sections };

    let mut additions: Vec<Addition> = entries.iter().map(|e| file.addition(e)).collect::<Option<_>>()?;
    additions.sort_by_key(|a| a.after);

    // One blank line before a new section is enough.
    let end = file.end();
    if let Some(first) = additions.iter_mut().find(|a| a.after == end && end > 0 && file.is_blank(end - 1)) {
        first.lines.remove(0);
    }

    let line_end = if file.lines.first()?.ends_with("\r\n") { "\r\n" } else { "\n" };
    let mut grown = text[..text.len() - body.len()].to_string();
    let mut pending = additions.iter().peekable();
    for count in 0..=file.lines.len() {
        while let Some(addition) = pending.next_if(|a| a.after == count) {
            if !grown.ends_with('\n') {
                grown.push_str(line_end);
            }
            for line in &addition.lines {
                grown.extend([line.as_str(), line_end]);
            }
        }
        grown.push_str(file.lines.get(count).unwrap_or(&""));
    }

    // The new lines must not have changed the meaning of the old ones.
    let new = yaml_tree::parse(grown.trim_start_matches('\u{feff}'), &mut Findings::default())?;
    (content(&root, &[]) == content(&new, entries)).then_some((grown, additions))
}

/// Lists the values of a file, except for the entries `without` and for empty sections.
fn content(root: &Node, without: &[Entry]) -> Vec<String> {
    let Value::Map(sections) = &root.value else { return vec![] };
    let is_left_out = |section: &Key, key: &Key| {
        let matches_key = |entry: &Entry| {
            entry.section == section.text
                && entry.lines.first().is_some_and(|l| l.split(':').next() == Some(&key.text))
        };
        without.iter().any(matches_key)
    };

    let mut values = Vec::new();
    for (section, node) in sections {
        match &node.value {
            Value::Map(entries) => {
                let kept = entries.iter().filter(|(key, _)| !is_left_out(section, key));
                values.extend(
                    kept.map(|(key, node)| {
                        format!("{}.{}: {}", section.text, key.text, canonical_text(node))
                    }),
                );
            }
            Value::Null => {}
            _ => values.push(format!("{}: {}", section.text, canonical_text(node))),
        }
    }

    values
}

/// Renders a value without its position, so that values can be compared.
pub(super) fn canonical_text(node: &Node) -> String {
    match &node.value {
        Value::Null => "null".into(),
        Value::Text(text) => format!("{text:?}"),
        Value::List(items) => format!("{:?}", items.iter().map(canonical_text).collect::<Vec<_>>()),
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, node)| (&key.text, canonical_text(node)));
            format!("{:?}", entries.collect::<Vec<_>>())
        }
    }
}

/// Whether `new` is `old` with one more service and its volumes, and nothing else.
pub fn adds_only(old: &HomeSpec, new: &HomeSpec, service: &ServiceName) -> bool {
    let mut rest = new.clone();
    let Some(added) = rest.services.remove(service) else { return false };
    for mount in added.volumes.iter().filter(|mount| !old.volumes.contains_key(&mount.volume)) {
        rest.volumes.remove(&mount.volume);
    }
    rest == *old
}

/// The lines of a home.yaml with the positions of its sections.
struct File<'t> {
    /// The lines, each with its line end.
    lines: Vec<&'t str>,
    sections: &'t [(Key, Node)],
}

impl File<'_> {
    /// Decides where the lines of `entry` go and how they are indented. Returns `None` if its section can't take
    /// lines.
    fn addition(&self, entry: &Entry) -> Option<Addition> {
        let margin = self.sections.first()?.0.place.column - 1;
        let indented = |width: usize| {
            entry.lines.iter().map(move |line| format!("{}{line}", " ".repeat(width))).collect::<Vec<_>>()
        };

        // A section that the file lacks is added at the end.
        let Some((key, node)) = self.sections.iter().find(|(key, _)| key.text == entry.section) else {
            let after = self.end();
            let mut lines = vec![String::new(), format!("{}{}:", " ".repeat(margin), entry.section)];
            lines.extend(indented(margin + self.indent(margin)));
            return Some(Addition { after, lines });
        };

        // Only a comment may follow the section's key on its line.
        let head = key.place.line - 1;
        let (_, beside) = self.lines.get(head)?.split_once(':')?;
        let beside = beside.trim();
        if !(beside.is_empty() || beside.starts_with('#')) {
            return None;
        }

        // The new entry is indented like the section's first one.
        let next = self.sections.iter().map(|(key, _)| key.place.line - 1).filter(|line| *line > head).min();
        let next = next.unwrap_or_else(|| self.end());
        let keys = match &node.value {
            Value::Map(entries) => entries.iter().map(|(key, _)| key.place).collect(),
            _ => Vec::new(),
        };
        let width = match keys.first() {
            None => margin + self.indent(margin),
            // An alias has its entries elsewhere.
            Some(first) if (head + 1..next).contains(&(first.line - 1)) => first.column - 1,
            Some(_) => return None,
        };

        // Blank lines and comments at the margin belong to what follows.
        let mut after = next;
        while after > head + 1 && (self.is_blank(after - 1) || self.is_outer_comment(after - 1, margin)) {
            after -= 1;
        }

        // If blank lines separate the section's entries, the new entry gets one too.
        let mut lines = indented(width);
        if keys.len() > 1 && keys.iter().skip(1).all(|key| key.line >= 2 && self.is_blank(key.line - 2)) {
            lines.insert(0, String::new());
        }
        Some(Addition { after, lines })
    }

    /// The number of lines before the end of the document.
    fn end(&self) -> usize {
        self.lines.iter().position(|line| line.trim_end() == "...").unwrap_or(self.lines.len())
    }

    /// How much deeper than the sections their entries are indented.
    fn indent(&self, margin: usize) -> usize {
        let columns = self.sections.iter().filter_map(|(key, node)| match &node.value {
            Value::Map(entries) => {
                entries.first().map(|(first, _)| first.place).filter(|place| place.line > key.place.line)
            }
            _ => None,
        });
        columns
            .map(|place| (place.column - 1).saturating_sub(margin))
            .find(|indent| *indent > 0)
            .unwrap_or(DEFAULT_INDENT)
    }

    fn is_blank(&self, line: usize) -> bool {
        self.lines.get(line).is_some_and(|line| line.trim().is_empty())
    }

    /// Whether a line is a comment that is not indented deeper than the sections.
    fn is_outer_comment(&self, line: usize, margin: usize) -> bool {
        let Some(line) = self.lines.get(line) else { return false };
        let text = line.trim_start();
        text.starts_with('#') && line.len() - text.len() <= margin
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn spec(text: &str) -> HomeSpec {
        let read = crate::home::parse(text, "home.yaml", &BTreeMap::new(), &crate::no_files);
        read.unwrap_or_else(|e| panic!("{}\n{text}", e.render(false))).0
    }

    fn entries() -> Vec<Entry> {
        let entry = |section, lines: &[&str]| Entry {
            section,
            lines: lines.iter().map(|line| (*line).to_string()).collect(),
        };
        vec![
            entry("services", &["web:", "  image: nginx", "  volumes: [ \"web:/srv\" ]"]),
            entry("volumes", &["web: { size: 1g }"]),
        ]
    }

    /// Adds a service, and checks that nothing else changed and that only whole lines were added.
    fn grown(text: &str) -> String {
        let (grown, additions) =
            with_entries(text, &entries()).unwrap_or_else(|| panic!("no place in {text:?}"));
        assert!(adds_only(&spec(text), &spec(&grown), &"web".parse().unwrap()), "{grown}");

        let mut kept: Vec<&str> = grown.lines().collect();
        for addition in additions.iter().rev() {
            let before: usize =
                additions.iter().take_while(|a| *a != addition).map(|a| a.lines.len()).sum::<usize>();
            let from = addition.after + before;
            let lines: Vec<&str> = kept.drain(from..from + addition.lines.len()).collect();
            assert_eq!(lines, addition.lines);
        }
        assert_eq!(kept, text.lines().collect::<Vec<_>>());

        grown
    }

    const HOME: &str = "home: maison\nradiators:\n  salon: { heats: room, power: 250 }\n";
    const WEB: &str = "  web:\n    image: nginx\n    volumes: [ \"web:/srv\" ]\n";

    #[test]
    fn missing_sections_are_added_at_the_end() {
        let all = format!("\nservices:\n{WEB}\nvolumes:\n  web: {{ size: 1g }}\n");
        assert_eq!(grown(HOME), format!("{HOME}{all}"));
        assert_eq!(grown(HOME.trim_end()), format!("{HOME}{all}"), "without a final line end");
        let comment = format!("{HOME}# That was all.\n\n");
        assert_eq!(grown(&comment), format!("{comment}{}", &all[1..]));
        assert_eq!(grown(&format!("{HOME}...\n")), format!("{HOME}{all}...\n"));
    }

    #[test]
    fn a_new_entry_is_added_after_the_others_of_its_section() {
        let text = "home: maison\n\nservices:  # what it runs\n    notes:\n        image: notes:1\n    # site:\n    #     \
                    image: site:1\n\n# One each.\nradiators:\n    salon: { heats: room, power: 250 }\nvolumes:   # none yet\n# End\n";
        let web = WEB.replace("  web", "    web").replace("    image", "      image");
        let web = web.replace("    volumes", "      volumes");

        let wanted = text
            .replace("\n\n# One", &format!("\n{web}\n# One"))
            .replace("# End", "    web: { size: 1g }\n# End");
        assert_eq!(grown(text), wanted);
    }

    #[test]
    fn blank_lines_between_entries_are_kept() {
        let text = format!("services:\n  a: {{ image: a }}\n\n  b:\n    image: b\n\n{HOME}");
        assert!(grown(&text).contains(&format!("    image: b\n\n{WEB}\nhome:")));
    }

    #[test]
    fn line_endings_byte_order_mark_and_indentation_are_kept() {
        let text = format!("\u{feff}{}services:\n  notes: {{ image: notes }}", HOME).replace('\n', "\r\n");
        let new = grown(&text);
        assert!(new.starts_with('\u{feff}') && new.ends_with("\r\n"));
        assert_eq!(new.matches('\n').count(), new.matches("\r\n").count());

        let deeper: String = HOME.lines().map(|line| format!("  {line}\n")).collect();
        assert!(grown(&deeper).contains("\n  services:\n    web:\n"));
    }

    #[test]
    fn a_form_without_a_place_for_lines_is_refused() {
        let forms = [
            "services: { notes: { image: notes } }\n",
            "services: {}\n",
            "services: ~\n",
            "services:\n  { notes: { image: notes } }\n",
            "services: {\n  notes: { image: notes }\n  }\n",
            "x-all: &all\n  notes: { image: notes }\nservices: *all\n",
            // The blank lines at its end belong to the value.
            "services:\n  notes:\n    image: notes\n    command: |+\n      a\n\n\n",
        ];
        for form in forms {
            assert_eq!(with_entries(&format!("{HOME}{form}"), &entries()), None, "{form}");
        }

        for text in ["{ home: maison }\n", "- home\n", "", "home: [\n"] {
            assert_eq!(with_entries(text, &entries()), None, "{text}");
        }
    }

    #[test]
    fn any_other_change_is_detected() {
        let old = spec(HOME);
        let web = "web".parse().unwrap();
        let (text, _) = with_entries(HOME, &entries()).unwrap();
        assert!(!adds_only(&old, &spec(&text.replace("250", "300")), &web));
        assert!(!adds_only(&old, &old, &web));
    }
}
