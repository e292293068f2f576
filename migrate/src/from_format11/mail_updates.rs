//! Mail got security updates only with `auto_update: true`. Now it gets them unless home.yaml says `false`.

use serde_json::{Value, json};

pub(super) fn turn_on_mail_updates(state: &mut Value) {
    let text = state["declared"]["text"].as_str().unwrap_or_default().to_owned();
    let Some(services) = state.pointer_mut("/declared/spec/services").and_then(Value::as_object_mut) else {
        return;
    };
    for (name, service) in services {
        let Some(mail) = service.pointer_mut("/recipe/Mail") else { continue };
        let features = mail.get_mut("features").and_then(Value::as_object_mut);
        let was_on = features.and_then(|features| features.remove("auto_update")) == Some(json!(true));

        // The state has no trace of a `false`. If the text has the key and it was off, somebody has chosen that.
        if !was_on && lines_of(&text, name).iter().any(|line| line.contains("auto_update")) {
            mail["features"]["auto_update_off"] = json!(true);
        }
    }
}

/// The lines of a service's entry, without comments. If it has no lines of its own, or takes keys from elsewhere, all.
fn lines_of<'t>(text: &'t str, service: &str) -> Vec<&'t str> {
    let without_comment = |line: &'t str| line.split(" #").next().unwrap_or(line);
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let lines: Vec<&str> = text.lines().filter(is_content).map(without_comment).collect();

    let own = block(&lines, "services").and_then(|services| block(&services[1..], service));
    match own {
        Some(own) if !own.iter().any(|line| line.contains(" *")) => own.to_vec(),
        _ => lines,
    }
}

/// The line of a key on the outermost level of `lines`, and those that are indented below it.
fn block<'l, 't>(lines: &'l [&'t str], key: &str) -> Option<&'l [&'t str]> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let level = indent(lines.first()?);
    let head = format!("{key}:");
    let start =
        lines.iter().position(|line| indent(line) == level && line.trim_start().starts_with(&head))?;
    let below = lines[start + 1..].iter().take_while(|line| indent(line) > level).count();
    Some(&lines[start..=start + below])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn features_after(text: &str, mut mail: Value) -> Value {
        mail["domain"] = json!("example.org");
        let services = json!({"mail": {"recipe": {"Mail": mail}}, "notes": {"recipe": null}});
        let mut state = json!({"declared": {"text": text, "spec": {"services": services}}});
        turn_on_mail_updates(&mut state);
        state["declared"]["spec"]["services"]["mail"]["recipe"]["Mail"]["features"].clone()
    }

    #[test]
    fn only_a_home_that_has_switched_them_off_gets_no_updates() {
        let off = json!({"auto_update_off": true});
        for (text, wanted) in [
            ("services:\n  mail:\n    recipe: mail\n", &Value::Null),
            ("services:\n  mail:\n    settings:\n\n      auto_update: false\n", &off),
            ("services:\n  mail: { settings: { auto_update: false } }\n", &off),
            ("services: { mail: { settings: { auto_update: false } } }\n", &off),
            ("x-own: &own { auto_update: false }\nservices:\n  mail:\n    settings: *own\n", &off),
            ("services:\n  mail:\n    # auto_update: false\n    recipe: mail # auto_update\n", &Value::Null),
            (
                "volumes:\n  mail:\nservices:\n  mail:\n  web: { settings: { auto_update: false } }\n",
                &Value::Null,
            ),
        ] {
            assert_eq!(&features_after(text, json!({})), wanted, "{text}");
        }

        let text = "services:\n  mail: { settings: { auto_update: true, dkim: true } }\n";
        let stored = json!({"features": {"auto_update": true, "dkim": true}});
        assert_eq!(features_after(text, stored), json!({"dkim": true}));
    }
}
