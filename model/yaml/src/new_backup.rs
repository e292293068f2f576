//! Adds a name to the `backup: to:` of the home or of a service, in the text of a home.yaml. The functions return
//! `None` for an unusual form. The caller has to check the result, since an alias may share the changed value.

use super::diagnostics::Findings;
use super::new_keys::{NewKey, with_keys};
use super::yaml_tree::{self, Node, Value, as_text, get};
use thermidor_model::backup::BackupSpec;

/// Returns `text`, changed so that the whole home is backed up to `name` too.
pub fn with_home_backup_to(text: &str, name: &str) -> Option<String> {
    if let Some(body) = text.strip_prefix('\u{feff}') {
        return with_home_backup_to(body, name).map(|edited| format!("\u{feff}{edited}"));
    }

    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let Some(backup) = get(&root, "backup") else {
        let value = format!("{{ every: 1h, to: [ {name} ] }}");
        return with_keys(text, &[], &[NewKey { key: "backup".into(), value, comment: "" }]);
    };
    match get(backup, "to") {
        Some(to) => with_name_in(text, to, name),
        None => with_keys(text, &["backup"], &[list_key("to", &[name])]),
    }
}

/// Returns `text`, changed so that a service or app is backed up to `name` too. `present` is the service's current
/// backup setting, whose places it keeps if it has only inherited them.
pub fn with_backup_to(text: &str, service: &str, name: &str, present: Option<&BackupSpec>) -> Option<String> {
    if let Some(body) = text.strip_prefix('\u{feff}') {
        return with_backup_to(body, service, name, present).map(|edited| format!("\u{feff}{edited}"));
    }

    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let (section, entry) =
        ["services", "apps"].into_iter().find_map(|it| Some((it, get(get(&root, it)?, service)?)))?;

    let copies = present.iter().flat_map(|backup| &backup.to).map(|it| it.as_str()).filter(|it| *it != name);
    let shares: Vec<_> = present.iter().flat_map(|backup| &backup.spread).map(|it| it.as_str()).collect();
    let destinations: Vec<_> = copies.chain([name]).collect();
    let mut keys = vec![list_key("to", &destinations)];
    if !shares.is_empty() && get(entry, "backup").and_then(|backup| get(backup, "spread")).is_none() {
        keys.push(list_key("spread", &shares));
    }

    let lines: Vec<_> = keys.iter().map(NewKey::line).collect();
    let value = format!("{{ {} }}", lines.join(", "));
    let Some(backup) = get(entry, "backup") else {
        if matches!(entry.value, Value::Map(_)) {
            return with_keys(
                text,
                &[section, service],
                &[NewKey { key: "backup".into(), value, comment: "" }],
            );
        }
        // The app is written in its short form, which has to become a mapping.
        let (before, files, after) = split_around(text, entry)?;
        return Some(format!("{before}{{ compose: {files}, backup: {value} }}{after}"));
    };

    match get(backup, "to") {
        Some(to) => with_name_in(text, to, name),
        None if as_text(backup) == Some("none") => {
            split_around(text, backup).map(|(before, _, after)| format!("{before}{value}{after}"))
        }
        None => with_keys(text, &[section, service, "backup"], &keys),
    }
}

fn list_key(key: &'static str, names: &[&str]) -> NewKey {
    NewKey { key: key.into(), value: format!("[ {} ]", names.join(", ")), comment: "" }
}

/// Returns `text` with `name` added to `to`, which is a single value or a list in either style.
fn with_name_in(text: &str, to: &Node, name: &str) -> Option<String> {
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let Value::List(names) = &to.value else {
        let (before, only, after) = split_around(text, to)?;
        return Some(format!("{before}[ {only}, {name} ]{after}"));
    };

    let (before, last, after) = split_around(text, names.last()?)?;
    let margin = before.rsplit('\n').next()?;
    if margin.trim() != "-" {
        return Some(format!("{before}{last}, {name}{after}"));
    }

    // The list has one item per line, so the name gets a new line after any comment.
    let (comment, after) = after.split_at(after.find(line_end).unwrap_or(after.len()));
    Some(format!("{before}{last}{comment}{line_end}{margin}{name}{after}"))
}

/// Splits `text` into the parts before, of and after `node`, which is a single value or a list in brackets.
fn split_around<'t>(text: &'t str, node: &Node) -> Option<(&'t str, &'t str, &'t str)> {
    let (before, rest) = text.split_at_checked(node.place.offset)?;
    let length = match node.value {
        Value::Text(_) => node.place.len,
        _ if rest.starts_with('[') => rest.find(']')? + 1,
        _ => return None,
    };
    rest.split_at_checked(length).map(|(own, after)| (before, own, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_form_gets_the_name_and_keeps_its_comments() {
        for (entry, edited) in [
            (" é.yaml # mine", " { compose: é.yaml, backup: { to: [ usb ] } } # mine"),
            (" [a, 'b']", " { compose: [a, 'b'], backup: { to: [ usb ] } }"),
            ("\n    size: 1g", "\n    size: 1g\n    backup: { to: [ usb ] }"),
            (" { backup: { to: [a, \"b\"] } }", " { backup: { to: [a, \"b\", usb] } }"),
            (" { backup: none }", " { backup: { to: [ usb ] } }"),
            (" { backup: { to: a } }", " { backup: { to: [ a, usb ] } }"),
            (" { backup: { spread: [a] } }", " { backup: { to: [ usb ], spread: [a] } }"),
            (
                "\n    backup:\n      to:\n      - a # far",
                "\n    backup:\n      to:\n      - a # far\n      - usb",
            ),
        ] {
            for (mark, line_end) in [("", "\n"), ("\u{feff}", "\r\n")] {
                let file = |entry| format!("{mark}# été\napps:\n  wiki:{entry}\n").replace('\n', line_end);
                assert_eq!(with_backup_to(&file(entry), "wiki", "usb", None), Some(file(edited)));
            }
        }
    }

    #[test]
    fn a_service_keeps_the_places_that_it_has_inherited() {
        let present = BackupSpec { to: vec!["nas".parse().unwrap()], ..BackupSpec::default() };
        let edited = with_backup_to("apps:\n  wiki: ./wiki\n", "wiki", "usb", Some(&present));
        assert_eq!(edited.unwrap(), "apps:\n  wiki: { compose: ./wiki, backup: { to: [ nas, usb ] } }\n");
    }

    #[test]
    fn the_home_gets_the_name_in_one_entry() {
        for (text, edited) in [
            ("home: a\n", "home: a\nbackup: { every: 1h, to: [ usb ] }\n"),
            ("home: a\nbackup: { up: 1m }\n", "home: a\nbackup: { to: [ usb ], up: 1m }\n"),
            ("backup:\n  to: [ nas ] # far\n", "backup:\n  to: [ nas, usb ] # far\n"),
        ] {
            assert_eq!(with_home_backup_to(text, "usb").as_deref(), Some(edited));
        }
    }
}
