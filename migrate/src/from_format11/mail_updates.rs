//! Mail got security updates only with `auto_update: true`. Now it gets them unless home.yaml says `false`.

use serde_json::{Value, json};

pub(super) fn turn_on_mail_updates(state: &mut Value) {
    let written = super::written::home_yaml(state);
    let Some(services) = state.pointer_mut("/declared/spec/services").and_then(Value::as_object_mut) else {
        return;
    };
    for (name, service) in services {
        let Some(mail) = service.pointer_mut("/recipe/Mail") else { continue };
        let features = mail.get_mut("features").and_then(Value::as_object_mut);
        let was_on = features.and_then(|features| features.remove("auto_update")) == Some(json!(true));

        // The state has no trace of a `false`. If the text has the key and it was off, somebody has chosen that.
        if !was_on && !written["services"][name]["settings"]["auto_update"].is_null() {
            mail["features"]["auto_update_off"] = json!(true);
        }
    }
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
