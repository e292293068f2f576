//! Mail's probe sent a message every five minutes by default, and now sends one every hour. Only the text of home.yaml says
//! whether somebody has chosen five minutes.

use serde_json::{Value, json};

pub(super) fn lengthen_default_interval(state: &mut Value) {
    let written = super::written::home_yaml(state);
    // Without a text, the interval stays as it is until the next `apply`.
    if written.is_null() {
        return;
    }
    let Some(services) = state.pointer_mut("/declared/spec/services").and_then(Value::as_object_mut) else {
        return;
    };

    for (name, service) in services {
        let is_given = !written["services"][name]["settings"]["probe_every"].is_null();
        if let Some(interval) = service.pointer_mut("/recipe/Mail/probe_every_s")
            && *interval == 300
            && !is_given
        {
            *interval = json!(3600);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interval_that_nobody_has_chosen_becomes_an_hour() {
        for (text, stored, wanted) in [
            ("services: { mail: { settings: { domain: a.example } } }", 300, 3600),
            ("services: { mail: { settings: { probe_every: 5m } } }", 300, 300),
            ("services: { mail: { settings: { probe_every: 1m } } }", 60, 60),
            ("", 300, 300),
        ] {
            let services = json!({"mail": {"recipe": {"Mail": {"probe_every_s": stored}}}, "notes": {}});
            let mut state = json!({"declared": {"text": text, "spec": {"services": services}}});
            lengthen_default_interval(&mut state);
            let mail = &state["declared"]["spec"]["services"]["mail"]["recipe"]["Mail"];
            assert_eq!(mail["probe_every_s"], wanted, "{text}");
        }
    }
}
