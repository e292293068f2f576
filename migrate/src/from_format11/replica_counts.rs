//! A volume's counts of copies now follow the number of radiators, unless home.yaml gives them. Only its text says so.

use serde_json::{Value, json};

pub(super) fn mark_given(state: &mut Value) {
    let written = super::written::home_yaml(state);
    let Some(volumes) = state.pointer_mut("/declared/spec/volumes").and_then(Value::as_object_mut) else {
        return;
    };

    for (name, volume) in volumes {
        for (key, flag) in [("replicas", "is_replicas_given"), ("durability", "is_durability_given")] {
            let is_given = ["volumes", "apps"].iter().any(|section| !written[section][name][key].is_null());
            // Without a text, the count stays as it is until the next `apply`.
            if is_given || written.is_null() {
                volume[flag] = json!(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_counts_are_given_and_all_without_a_text() {
        let marked = |text: &str| {
            let mut state =
                json!({ "declared": { "text": text, "spec": { "volumes": { "films": {}, "mail": {} } } } });
            mark_given(&mut state);
            state["declared"]["spec"]["volumes"].take()
        };
        let text = "apps: { films: { replicas: 1 } }\nvolumes: { mail: { size: 1g } }";
        assert_eq!(marked(text), json!({ "films": { "is_replicas_given": true }, "mail": {} }));
        assert_eq!(marked("")["mail"], json!({ "is_replicas_given": true, "is_durability_given": true }));
    }
}
