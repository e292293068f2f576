//! Replaces or removes one key in the text of a home.yaml: all else stays as it is.

use super::addition::canonical_text;
use super::diagnostics::Findings;
use super::new_keys::{NewKey, with_keys};
use super::yaml_tree::{self, Node, Value, entries, get};
use thermidor_model::spec::ComfortSpec;

/// How many possible ends of a value are tried. Each costs one parse of the text.
const ENDS_MAX: usize = 500;

/// Returns the text in which a radiator's `comfort:` has this target and schedule, or `None` if the radiator has no
/// `comfort:` of its own.
pub fn with_comfort(text: &str, radiator: &str, comfort: &ComfortSpec) -> Option<String> {
    let spans =
        Vec::from_iter(comfort.schedule.iter().map(|span| format!("\"{}\": {}", span.text(), span.target_c)));
    let schedule = (!spans.is_empty()).then(|| format!("{{ {} }}", spans.join(", ")));

    let path = ["radiators", radiator, "comfort"];
    let text = with_value(text, &path, "target", Some(&comfort.target_c.to_string()))?;
    with_value(&text, &path, "schedule", schedule.as_deref())
}

/// Returns the text without an app, or `None` if `apps:` has no such entry or something else refers to it.
pub fn without_app(text: &str, name: &str) -> Option<String> {
    with_value(text, &["apps"], name, None).filter(|rest| rest != text)
}

/// Returns the text in which a key of a place has this value, which is YAML on one line, or is absent. Returns `None`
/// if the entry has an unusual form.
pub fn with_place_key(text: &str, place: &str, key: &str, value: Option<&str>) -> Option<String> {
    with_value(text, &["backup_places", place], key, value)
}

/// Returns the text in which `tie_breaker:` has this value, which is YAML on one line.
pub fn with_tie_breaker(text: &str, value: &str) -> Option<String> {
    with_value(text, &[], "tie_breaker", Some(value))
}

fn parse_tree(text: &str) -> Option<Node> {
    yaml_tree::parse(text, &mut Findings::default())
}

/// Takes a key out of the mapping at a path, and returns its value.
fn take(node: &mut Node, path: &[&str], key: &str) -> Option<Node> {
    let Value::Map(all) = &mut node.value else { return None };
    if let Some((first, rest)) = path.split_first() {
        return take(&mut all.iter_mut().find(|(name, _)| name.text == *first)?.1, rest, key);
    }

    let index = all.iter().position(|(name, _)| name.text == key);
    let taken = index.map(|index| all.remove(index).1);
    if all.is_empty() {
        node.value = Value::Null;
    }
    taken
}

/// Gives a key of the mapping at a path this value, which is YAML on one line, or removes the key. The parser does not
/// say where a value ends, so each possible end is tried until the text parses to the wanted content.
fn with_value(text: &str, path: &[&str], key: &str, value: Option<&str>) -> Option<String> {
    if let Some(body) = text.strip_prefix('\u{feff}') {
        return with_value(body, path, key, value).map(|changed| format!("\u{feff}{changed}"));
    }

    let value_and_rest = |mut root: Node| {
        let taken = take(&mut root, path, key);
        (taken.as_ref().map(canonical_text), canonical_text(&root))
    };
    let root = parse_tree(text)?;
    let (present, rest) = value_and_rest(root.clone());
    let wanted = (value.and_then(parse_tree).as_ref().map(canonical_text), rest);
    if present == wanted.0 {
        return Some(text.to_owned());
    }

    let mapping = path.iter().try_fold(&root, |node, step| get(node, step))?;
    let Some((written, _)) = entries(mapping).iter().find(|(name, _)| name.text == key) else {
        let new = NewKey { key: key.to_owned().into(), value: value?.to_owned(), comment: "" };
        return with_keys(text, path, &[new]);
    };

    let (head, tail) = text.split_at_checked(written.place.offset)?;
    let ends = tail.match_indices([',', '}', '#', '\n']).map(|(at, _)| at).chain([tail.len()]);
    let changed = |end: usize| {
        let (old, after) = tail.split_at(end);
        match value {
            Some(value) => Some(format!("{head}{key}: {value}{}", &tail[old.trim_end().len()..])),
            // A comment is removed together with its line.
            None if after.starts_with('#') => None,
            None => {
                Some([head.trim_end_matches(' '), after.strip_prefix([',', '\n']).unwrap_or(after)].concat())
            }
        }
    };

    ends.take(ENDS_MAX)
        .filter_map(changed)
        .find(|new| parse_tree(new).is_some_and(|root| value_and_rest(root) == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{ComfortSpan, Weekdays};

    fn nights() -> ComfortSpec {
        let days = Weekdays::parse("weekend");
        let night = ComfortSpan { from_minute: 1320, until_minute: 360, target_c: 17.0, days };
        ComfortSpec { target_c: 20.5, schedule: vec![night] }
    }

    #[test]
    fn another_tie_breaker_keeps_the_remark() {
        let file = |name: &str| format!("home: maison\ntie_breaker: {name} # decides\nfiller: []\n");
        assert_eq!(with_tie_breaker(&file("nas"), "\"alpes\""), Some(file("\"alpes\"")));
    }

    #[test]
    fn a_schedule_is_written_into_every_usual_form() {
        for (old, new) in [
            (" { target: 20 } # warm", " { NIGHTS, target: 20.5 } # warm"),
            (" { target: 20, schedule: { mon: 1, tue: 2 }, away: 9 }", " { target: 20.5, NIGHTS, away: 9 }"),
            ("\n      target: 20 # é, è", "\n      target: 20.5 # é, è\n      NIGHTS"),
            (
                "\n      schedule:\n        mon: 1\n        tue: 2\n      target: 20.5",
                "\n      NIGHTS\n      target: 20.5",
            ),
        ] {
            for (mark, line_end) in [("", "\n"), ("\u{feff}", "\r\n")] {
                let file = |comfort: &str| {
                    format!("{mark}# été\nradiators:\n  salon:\n    comfort:{comfort}\n    power: 5\n")
                        .replace("NIGHTS", "schedule: { \"sat,sun 22:00-06:00\": 17 }")
                        .replace('\n', line_end)
                };
                assert_eq!(with_comfort(&file(old), "salon", &nights()), Some(file(new)));
                let constant = ComfortSpec { schedule: Vec::new(), ..nights() };
                assert!(!with_comfort(&file(new), "salon", &constant).unwrap().contains("schedule"));
            }
        }
    }

    #[test]
    fn a_schedule_that_two_rooms_share_is_not_changed() {
        let text = "radiators:\n  salon: { comfort: &all { target: 20 } }\n  cave: { comfort: *all }\n";
        assert_eq!(["salon", "cave"].map(|room| with_comfort(text, room, &nights())), [None, None]);
    }

    #[test]
    fn an_app_goes_with_all_its_lines_and_no_others() {
        for (old, new) in [
            ("\n  wiki: ./wiki", ""),
            (
                "\n  wiki:\n    compose: [ a, b ]\n    size: 1g # big, old\n  # Ours.\n  b: c",
                "\n  # Ours.\n  b: c",
            ),
            ("\n  b: c\n  wiki:\n  - a\n  - b", "\n  b: c"),
            (" { wiki: { compose: a, size: 1g }, b: c }", " { b: c }"),
            (" { wiki: a }", " {}"),
        ] {
            let file = |apps: &str| format!("apps:{apps}\nhome: maison\n");
            assert_eq!(without_app(&file(old), "wiki"), Some(file(new)));
        }

        for text in ["services: { wiki: { image: a } }\n", "apps:\n  wiki: &a ./a\n  b: *a\n"] {
            assert_eq!(without_app(text, "wiki"), None);
        }
    }
}
