//! Adds keys to a mapping in the text of a home.yaml, and leaves the rest of the text as it is.

use super::addition::canonical_text;
use super::diagnostics::{Findings, Place};
use super::yaml_tree::{self, Key, Node, Value};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The column of a comment, counted from the beginning of its key.
const COMMENT_COLUMN: usize = 28;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewKey {
    pub key: Cow<'static, str>,
    /// The value, as YAML on one line.
    pub value: String,
    pub comment: &'static str,
}

impl NewKey {
    /// Returns the line for this key, without indentation.
    pub fn line(&self) -> String {
        let pair = format!("{}: {}", self.key, self.value);
        match self.comment {
            "" => pair,
            comment => {
                format!("{pair:<width$}# {comment}", width = COMMENT_COLUMN.max(pair.chars().count() + 1))
            }
        }
    }
}

/// The keys of the mapping at a path, also those that are empty or `false`.
pub fn written_keys(text: &str, path: &[&str]) -> BTreeSet<String> {
    let mut root = yaml_tree::parse(text.trim_start_matches('\u{feff}'), &mut Findings::default());
    let entries = root.as_mut().and_then(|root| mapping(root, path));
    entries.into_iter().flatten().map(|(key, _)| key.text.clone()).collect()
}

/// Adds keys to the mapping at `path`, which must not be empty. Returns `None` if that can't be done without changing
/// something else, such as another mapping that is an alias of this one.
pub fn with_keys(text: &str, path: &[&str], keys: &[NewKey]) -> Option<String> {
    if keys.is_empty() {
        return Some(text.to_string());
    }

    let body = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut root = yaml_tree::parse(body, &mut Findings::default())?;
    let before = canonical_text(&root);
    let entries = mapping(&mut root, path)?;
    let first = entries.first()?.0.place;
    let last = entries.last()?.0.place;

    // Both styles are tried, and the result is parsed again to see which of them fits.
    let adds_only_keys = |edited: &String| {
        let Some(mut root) = yaml_tree::parse(edited, &mut Findings::default()) else { return false };
        let Some(entries) = mapping(&mut root, path) else { return false };
        let count = entries.len();
        entries.retain(|(key, _)| keys.iter().all(|new| new.key != key.text));
        count - entries.len() == keys.len() && canonical_text(&root) == before
    };
    let edited =
        as_lines(body, last, keys).into_iter().chain(in_braces(body, first, keys)).find(adds_only_keys)?;
    Some(format!("{}{edited}", &text[..text.len() - body.len()]))
}

fn mapping<'n>(node: &'n mut Node, path: &[&str]) -> Option<&'n mut Vec<(Key, Node)>> {
    let Value::Map(entries) = &mut node.value else { return None };
    let Some((first, rest)) = path.split_first() else { return Some(entries) };
    mapping(&mut entries.iter_mut().find(|(key, _)| key.text == *first)?.1, rest)
}

/// Adds a line for each key, after the value of the mapping's last key, which is at `last`.
fn as_lines(text: &str, last: Place, keys: &[NewKey]) -> Option<String> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let margin = last.column - 1;
    let mut after = last.line;
    for (index, line) in lines.iter().enumerate().skip(last.line) {
        let content = line.trim_start();
        if !content.is_empty() && line.len() - content.len() >= margin {
            after = index + 1;
        } else if !content.is_empty() && !content.starts_with('#') {
            break;
        }
    }

    let end = if lines.first()?.ends_with("\r\n") { "\r\n" } else { "\n" };
    let mut edited = lines.get(..after)?.concat();
    if !edited.ends_with('\n') {
        edited.push_str(end);
    }
    edited.extend(keys.iter().flat_map(|key| [" ".repeat(margin), key.line(), end.to_string()]));
    edited.extend(lines[after..].iter().copied());
    Some(edited)
}

/// Adds the keys to a `{ ... }` before its first key, because where a value ends is not known.
fn in_braces(text: &str, first: Place, keys: &[NewKey]) -> Option<String> {
    let (head, tail) = text.split_at_checked(first.offset)?;
    let pairs: Vec<String> = keys.iter().map(|new| format!("{}: {}", new.key, new.value)).collect();
    Some(format!("{head}{}, {tail}", pairs.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: [&str; 2] = ["mail", "settings"];
    const LINES: &str = "    dkim: true                  # signs\n    dns: { provider: x }\n";

    fn edited(text: &str) -> Option<String> {
        let key = |key: &'static str, value: &str, comment| NewKey {
            key: key.into(),
            value: value.into(),
            comment,
        };
        with_keys(text, &PATH, &[key("dkim", "true", "signs"), key("dns", "{ provider: x }", "")])
    }

    #[test]
    fn lines_come_after_the_last_value_and_before_what_belongs_to_the_next_key() {
        let head = "mail:  # ours\n  settings:\n    domain: a.b # old\n    accounts:\n      marie: {}\n# anne: {}\n\n      \
                    paul: {}\n    # quota: 1g\n";
        let tail = "\n  # Its data.\n  volumes: [ mail ]\n";
        assert_eq!(edited(&format!("{head}{tail}")), Some(format!("{head}{LINES}{tail}")));
        assert_eq!(edited(head.trim_end()), Some(format!("{head}{LINES}")), "without a final line end");
        let windows = |text: String| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(edited(&windows(format!("{head}{tail}"))), Some(windows(format!("{head}{LINES}{tail}"))));
    }

    #[test]
    fn a_mapping_in_braces_stays_one() {
        let wanted = "# é\nmail: { settings: { dkim: true, dns: { provider: x }, domain: a.b } } # ours\n";
        assert_eq!(edited("# é\nmail: { settings: { domain: a.b } } # ours\n").as_deref(), Some(wanted));
    }

    #[test]
    fn nothing_else_may_change() {
        assert_eq!(edited("mail:\n  settings: &all\n    domain: a.b\nother: *all\n"), None);
        assert_eq!(edited("mail:\n  settings:\n    dkim: false\n"), None);
        assert_eq!(edited("mail: {}\n"), None);
    }

    #[test]
    fn a_key_that_is_off_or_empty_was_written() {
        let written = written_keys("mail:\n  settings:\n    dkim: false\n    dns:\n", &PATH);
        assert_eq!(written, ["dkim".to_string(), "dns".to_string()].into());
    }
}
