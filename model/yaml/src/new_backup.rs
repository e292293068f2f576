//! One more name in a service's `backup: to:`, in the text of a home.yaml.

use super::diagnostics::Findings;
use super::new_keys::{NewKey, with_keys};
use super::yaml_tree::{self, Node, Value, get};

/// The value of `backup:` that commands write.
pub fn usual_backup(names: &[&str]) -> String {
    format!("{{ every: 1h, to: [ {} ] }}", names.join(", "))
}

/// The text in which a service or app is backed up to `name` too. `None`: its entry has an unusual form. The caller has
/// to check the result, since an alias may share the changed value.
pub fn with_backup_to(text: &str, service: &str, name: &str) -> Option<String> {
    if let Some(body) = text.strip_prefix('\u{feff}') {
        return with_backup_to(body, service, name).map(|grown| format!("\u{feff}{grown}"));
    }
    let root = yaml_tree::parse(text, &mut Findings::default())?;
    let (section, entry) =
        ["services", "apps"].into_iter().find_map(|it| Some((it, get(get(&root, it)?, service)?)))?;
    let add_key = |path: &[&str], key: &'static str, value| {
        with_keys(text, path, &[NewKey { key: key.into(), value, comment: "" }])
    };
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let Some(backup) = get(entry, "backup") else {
        let backup = usual_backup(&[name]);
        if matches!(entry.value, Value::Map(_)) {
            return add_key(&[section, service], "backup", backup);
        }
        // The short form of an app.
        let (before, files, after) = around(text, entry)?;
        return Some(format!("{before}{{ compose: {files}, backup: {backup} }}{after}"));
    };
    let Some(to) = get(backup, "to") else {
        return add_key(&[section, service, "backup"], "to", format!("[ {name} ]"));
    };
    let Value::List(names) = &to.value else {
        let (before, only, after) = around(text, to)?;
        return Some(format!("{before}[ {only}, {name} ]{after}"));
    };
    let (before, last, after) = around(text, names.last()?)?;
    let margin = before.rsplit('\n').next()?;
    if margin.trim() != "-" {
        return Some(format!("{before}{last}, {name}{after}"));
    }
    let (comment, after) = after.split_at(after.find(line_end).unwrap_or(after.len()));
    Some(format!("{before}{last}{comment}{line_end}{margin}{name}{after}"))
}

/// The text before a single value or a list in brackets, its own, and that after it.
fn around<'t>(text: &'t str, node: &Node) -> Option<(&'t str, &'t str, &'t str)> {
    let (before, rest) = text.split_at_checked(node.place.offset)?;
    let length = match node.value {
        Value::Text(_) => node.place.len,
        _ => rest.find(']').filter(|_| rest.starts_with('['))? + 1,
    };
    rest.split_at_checked(length).map(|(own, after)| (before, own, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_form_gets_the_name_and_keeps_its_comments() {
        for (entry, grown) in [
            (" é.yaml # mine", " { compose: é.yaml, backup: { every: 1h, to: [ usb ] } } # mine"),
            (" [a, 'b']", " { compose: [a, 'b'], backup: { every: 1h, to: [ usb ] } }"),
            ("\n    size: 1g", "\n    size: 1g\n    backup: { every: 1h, to: [ usb ] }"),
            (" { backup: { to: [a, \"b\"] } }", " { backup: { to: [a, \"b\", usb] } }"),
            (" { backup: { to: a } }", " { backup: { to: [ a, usb ] } }"),
            (" { backup: { spread: [a] } }", " { backup: { to: [ usb ], spread: [a] } }"),
            (
                "\n    backup:\n      to:\n      - a # far",
                "\n    backup:\n      to:\n      - a # far\n      - usb",
            ),
        ] {
            for (mark, line_end) in [("", "\n"), ("\u{feff}", "\r\n")] {
                let file = |entry| format!("{mark}# été\napps:\n  wiki:{entry}\n").replace('\n', line_end);
                assert_eq!(with_backup_to(&file(entry), "wiki", "usb"), Some(file(grown)));
            }
        }
    }
}
