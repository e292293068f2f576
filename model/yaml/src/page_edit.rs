//! What the web page shows of home.yaml, and what it may change there. Whoever has an admin's phone must get neither root
//! on a radiator nor a password, so the keys that are safe are listed and all others are refused. The texts are compared
//! before a reader opens any file that they name.

use super::diagnostics::{Findings, Place};
use super::sealed_text::{self, HIDDEN};
use super::yaml_tree::{self, Node, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The page may change what is at or below these paths. `*` is any key, and `|` offers a choice.
const EDITABLE_PATHS: [&str; 9] = [
    "radiators.*.heats|tank|power|comfort|idle|limit|quiet|socket|fallback|case_limit|room",
    "radiators.*.air.mail",
    "placement|silence|backup",
    "page.titles|family_range",
    "energy.co2|feed_in|limit|shed",
    "energy.price.usual",
    "apps|services.*.heat|place|backup",
    "apps|volumes.*.size",
    "services.*.cpus|mem_limit",
];

/// The paths of sensors.
const SENSOR_PATHS: [&str; 4] = [
    "radiators.*.sensor|case|meter",
    "radiators.*.air.co2|humidity|presence|window",
    "outdoor|presence",
    "energy.surplus|price",
];

/// The keys of a sensor that neither run a program, nor read any file, nor call a URL.
const SAFE_SENSOR_KEYS: &str = "mqtt|hwmon|thermal|offset|factor|unit|add";

/// All that the page may change of a radiator with an element. The other keys are what stops a real heater.
const EDITABLE_WITH_ELEMENT: &str = "radiators.*.comfort|room|limit|quiet|air|idle";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditRefusal {
    #[error("line {}, column {}: {message}", place.line, place.column)]
    Unreadable { place: Place, message: String },
    #[error("the page may not change {}", .0.join(", "))]
    Keys(Vec<String>),
    #[error("each \"{HIDDEN}\" stands for a password or a command, and must stay where it is")]
    Hidden,
    #[error("the page can't show this home.yaml without its passwords")]
    Unmaskable,
}

/// The values of a tree that have no keys below them, each with its path.
type Leaves<'n> = Vec<(Vec<&'n str>, &'n Node)>;

fn collect_leaves<'n>(node: &'n Node, path: Vec<&'n str>, leaves: &mut Leaves<'n>) {
    match &node.value {
        Value::Map(entries) if !entries.is_empty() => {
            for (key, node) in entries {
                collect_leaves(node, [&path[..], &[&key.text]].concat(), leaves);
            }
        }
        _ => leaves.push((path, node)),
    }
}

fn leaves(root: &Node) -> Leaves<'_> {
    let mut leaves = Vec::new();
    collect_leaves(root, Vec::new(), &mut leaves);
    for (path, node) in &mut leaves {
        // The short form of an app stands for its key `compose`.
        if matches!(path[..], ["apps", _]) && matches!(node.value, Value::Text(_) | Value::List(_)) {
            path.push("compose");
        }
    }
    leaves
}

fn parse_tree(text: &str) -> Result<Node, EditRefusal> {
    let mut findings = Findings::default();
    let root = yaml_tree::parse(text, &mut findings);
    match (findings.problems.into_iter().next(), root) {
        (Some(problem), _) => Err(EditRefusal::Unreadable { place: problem.place, message: problem.message }),
        (None, root) => root.ok_or(EditRefusal::Unmaskable),
    }
}

fn private_values(text: &str) -> Result<BTreeMap<Place, String>, EditRefusal> {
    let private = sealed_text::private_values(text).ok_or(EditRefusal::Unmaskable)?;
    parse_tree(text)?;
    Ok(private)
}

/// The markers of a masked text, each with the value that it replaces.
type Replacements<'t> = Vec<(String, &'t str)>;

/// Returns the text with a marker in place of each private value, and the values that were replaced.
fn masked(text: &str) -> Result<(String, Replacements<'_>), EditRefusal> {
    let mut shown = String::new();
    let mut replaced = Vec::new();
    let mut copied_to = 0;
    for (place, name) in private_values(text)? {
        let end = place.offset + place.len;
        let (before, value) = text
            .get(copied_to..place.offset)
            .zip(text.get(place.offset..end))
            .ok_or(EditRefusal::Unmaskable)?;
        let marker = serde_json::Value::from(name + HIDDEN).to_string();
        shown.extend([before, &marker]);
        replaced.push((marker, value));
        copied_to = end;
    }
    shown.push_str(&text[copied_to..]);

    match private_values(&shown) {
        Ok(remaining) if remaining.is_empty() => Ok((shown, replaced)),
        _ => Err(EditRefusal::Unmaskable),
    }
}

/// Returns the text as a browser's form has it: without a byte order mark, and with one kind of line end.
fn normalize_lines(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n")
}

/// The text of home.yaml without the values of variables, commands and URLs that may have a password.
pub fn text_for_page(text: &str) -> Result<String, EditRefusal> {
    Ok(masked(&normalize_lines(text))?.0)
}

/// The whole new text of home.yaml, from the `present` one and what a person has made of [`text_for_page`].
pub fn edited_on_page(present: &str, typed: &str) -> Result<String, EditRefusal> {
    let present_lines = normalize_lines(present);
    let typed = normalize_lines(typed);
    let (shown, replaced) = masked(&present_lines)?;
    ensure_safe(&shown, &typed)?;

    // The private values go back in place of their markers.
    let mut whole = String::new();
    let mut rest = typed.as_str();
    for (marker, value) in replaced {
        let (before, after) = rest.split_once(&marker).ok_or(EditRefusal::Hidden)?;
        whole.extend([before, value]);
        rest = after;
    }
    whole.push_str(rest);

    // A marker that was copied into a comment would bring its value there, to be read the next time.
    if text_for_page(&whole).as_ref() != Ok(&typed) || ensure_safe(&present_lines, &whole).is_err() {
        return Err(EditRefusal::Hidden);
    }
    Ok(if present.contains("\r\n") { whole.replace('\n', "\r\n") } else { whole })
}

/// Refuses an edit to a key that the page may not change, and one that makes a key refer to a variable or secret.
fn ensure_safe(old: &str, new: &str) -> Result<(), EditRefusal> {
    let old = parse_tree(old)?;
    let new = parse_tree(new)?;
    let old = leaf_texts(&old);
    let new = leaf_texts(&new);

    // The plan shows a changed sensor whole, with the values of its variables.
    let is_of_locked_sensor = |path: &[&str]| {
        let mut lengths =
            SENSOR_PATHS.into_iter().filter(|at| is_below(path, at)).map(|at| at.split('.').count());
        lengths.any(|length| {
            old.iter().any(|(other, value)| other.starts_with(&path[..length]) && !is_editable(other, value))
        })
    };
    let guards_element = |path: &[&str]| match path {
        ["radiators", name, ..] if !is_below(path, EDITABLE_WITH_ELEMENT) => {
            old.iter().any(|(other, _)| other.starts_with(&["radiators", name, "element"]))
        }
        _ => false,
    };
    let is_unsafe = |leaf @ (path, value): &&(Vec<&str>, String)| {
        let refers = |text: &str| text.contains('$') || text.contains("secret:") || text.contains(HIDDEN);
        !is_editable(path, value)
            || is_of_locked_sensor(path)
            || guards_element(path)
            || (new.contains(*leaf) && (refers(value) || path.iter().any(|key| refers(key))))
    };

    let refused = old.symmetric_difference(&new).filter(is_unsafe);
    let refused: BTreeSet<_> = refused.map(|(path, _)| format!("`{}`", path.join("."))).collect();
    if refused.is_empty() { Ok(()) } else { Err(EditRefusal::Keys(refused.into_iter().take(8).collect())) }
}

/// Returns the path and the text of each leaf, in a form that can be compared.
fn leaf_texts(root: &Node) -> BTreeSet<(Vec<&str>, String)> {
    leaves(root).into_iter().map(|(path, node)| (path, super::addition::canonical_text(node))).collect()
}

fn is_below(path: &[&str], pattern: &str) -> bool {
    let steps: Vec<&str> = pattern.split('.').collect();
    let fits = |(step, key): (&&str, &&str)| *step == "*" || step.split('|').any(|choice| choice == *key);
    path.len() >= steps.len() && steps.iter().zip(path).all(fits)
}

fn is_editable(path: &[&str], value: &str) -> bool {
    let is_number = value.trim_matches('"').parse::<f64>().is_ok();
    match path {
        // A merge puts its keys a level higher than their paths say.
        _ if path.contains(&"<<") => false,
        // The content of an anchor is checked where it is used.
        [first, ..] if first.starts_with("x-") => true,
        ["energy", "price"] => is_number,
        ["energy", "price", hours] if hours.starts_with(|c: char| c.is_ascii_digit()) => is_number,
        _ => {
            EDITABLE_PATHS.iter().any(|pattern| is_below(path, pattern))
                || SENSOR_PATHS.iter().any(|at| is_below(path, &format!("{at}.{SAFE_SENSOR_KEYS}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: &str = "\
home: maison # ours
radiators:
  salon:
    heats: room
    power: 35
    comfort: { target: 20 }
  cave: { heats: room, power: 35, sensor: { http: 'http://admin:sesame1@plug.lan/t' } }
  attic:
    power: 50
    sensor: { mqtt: attic }
    element: { power: 500, command: { on: [ plug, sesame7 ], off: [ plug ] } }
apps:
  wiki: ./wiki
services:
  notes:
    image: notes
    environment:
      PASSWORD: sesame2
      TOKEN: secret:token
    command: [ notes, --key, 'sesame3' ]
notify: { ntfy: 'https://ntfy.example/sesame4' }
filler: [ { name: folding, image: folding, environment: [ PASSKEY=sesame5, 'TEAM=${TEAM}' ] } ]
outdoor: { http: { url: 'http://ha.lan/t', headers: { X-Api-Key: sesame6 } } }
";

    fn edited(from: &str, to: &str) -> Result<String, EditRefusal> {
        let shown = text_for_page(HOME).unwrap();
        assert!(shown.contains(from), "{from}");
        edited_on_page(HOME, &shown.replacen(from, to, 1).replace('\n', "\r\n"))
    }

    #[test]
    fn passwords_are_not_shown_and_come_back_as_they_were_written() {
        let shown = text_for_page(HOME).unwrap();
        assert!(
            !shown.contains("sesame") && shown.contains("# ours") && shown.contains("secret:token"),
            "{shown}"
        );

        for (from, to) in [
            ("target: 20", "target: 21, schedule: { 22:00-06:00: 17 }"),
            ("    power: 35\n", "    power: 35\n    sensor: { mqtt: zigbee2mqtt/salon }\n"),
            ("wiki: ./wiki", "wiki: { compose: ./wiki, backup: { to: [alpes], every: 6h } }"),
            ("apps:", "page: { titles: { salon: Séjour } }\nenergy: { price: 0.25 }\napps:"),
        ] {
            assert_eq!(edited(from, to), Ok(HOME.replacen(from, to, 1)));
        }

        let windows = HOME.replace('\n', "\r\n");
        assert_eq!(edited_on_page(&windows, &shown), Ok(windows));
    }

    #[test]
    fn nothing_that_runs_reads_or_calls_something_can_be_changed() {
        let salon = |line: &str| edited("    power: 35\n", &format!("    power: 35\n    {line}\n"));
        for refused in [
            edited("mqtt: attic", "mqtt: garden"),
            edited("outdoor: { http", "outdoor: { offset: 1, http"),
            edited("wiki: ./wiki", "wiki: { compose: ./wiki, replicas: 1 }"),
            salon("sensor: { simulated: { start: 10 } }"),
            salon("sensor: { command: id }"),
            salon("sensor: { file: /etc/shadow }"),
            salon("sensor: { http: 'http://localhost:2375' }"),
            salon("element: { power: 1, mqtt: door/unlock }"),
            salon("<<: { sensor: { command: id } }"),
            edited(
                "radiators:\n",
                "radiators:\n  <<: { comfort: { heats: room, power: 1, sensor: { command: id } } }\n",
            ),
            edited("radiators:\n  salon:\n", "x-a: &a { command: id }\nradiators:\n  salon:\n    case: *a\n"),
            edited("image: notes", "image: notes\n    privileged: true"),
            edited("image: notes", "image: other"),
            edited("image: notes", "image: notes\n    env_file: /etc/shadow"),
            edited("wiki: ./wiki", "wiki: /srv/other"),
            edited("wiki: ./wiki", "wiki: { compose: ./wiki, host: / }"),
            edited("wiki: ./wiki", "wiki: { compose: ./wiki, docker_socket: root-on-every-radiator }"),
            edited("  wiki: ./wiki\n", ""),
            edited("secret:token", "secret:kit"),
            edited("apps:", "energy: { price: { command: id } }\napps:"),
            edited("apps:", "page: { titles: { salon: '${DB_PASSWORD}' } }\napps:"),
            edited("apps:", "page: { titles: { salon: \"(sealed)\" } }\napps:"),
            edited("apps:", "page: { names: evil.example }\napps:"),
        ] {
            assert!(matches!(refused, Err(EditRefusal::Keys(_))), "{refused:?}");
        }
    }

    #[test]
    fn a_password_behind_an_anchor_or_on_several_lines_is_not_shown() {
        for environment in [
            "*shared",
            "{ <<: *shared, B: sesame }",
            "{ A: *one }",
            "\n      A: |\n        sesame\n        sesame",
        ] {
            let text = format!(
                "home: maison\nx-shared: &shared {{ A: &one sesame }}\nservices:\n  notes:\n    environment: {environment}\n"
            );
            let text = if environment.contains('*') { text } else { text.replacen("sesame", "1", 1) };
            let shown = text_for_page(&text);
            assert!(!shown.as_ref().is_ok_and(|shown| shown.contains("sesame")), "{shown:?}");
        }
    }

    #[test]
    fn a_marker_in_a_comment_does_not_bring_its_password_there() {
        assert_eq!(edited("# ours", "# \"(sealed)\""), Err(EditRefusal::Hidden));
    }

    #[test]
    fn a_text_that_is_no_yaml_is_refused_with_its_line() {
        let refused = edited("power: 35\n", "power: [35\n").unwrap_err();
        assert!(matches!(refused, EditRefusal::Unreadable { place, .. } if place.line >= 5), "{refused}");
    }
}
