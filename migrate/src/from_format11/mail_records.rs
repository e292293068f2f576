//! Mail's records had sentences, and flags for what a person had been told. Now they have values.

use super::find;
use serde_json::{Value, json};

pub(super) fn convert(state: &mut Value) {
    // The home finds each of these out again within a day, with its reason.
    for (path, field) in [
        ("mail/*/checks", "problems"),
        ("mail/*/checks", "is_unwritten"),
        ("mail/*/relays", "is_failing"),
        ("mail/*/holding/held_by/*", "trouble"),
    ] {
        for record in find(state, path) {
            remove(record, field);
        }
    }

    for ended in find(state, "mail/*/imports/jobs/*/ended") {
        *ended = import_end(ended.as_str().unwrap_or_default());
    }
}

fn remove(record: &mut Value, field: &str) -> Option<Value> {
    record.as_object_mut()?.remove(field)
}

fn import_end(sentence: &str) -> Value {
    const REASONS: [(&str, &str); 3] =
        [("its account is gone", "AccountGone"), ("the MX record", "MxTurned"), ("it began", "TooOld")];

    let known = REASONS.iter().find(|(start, _)| sentence.starts_with(start));
    let reason = known.map_or("Stopped", |(_, reason)| reason);
    json!({"reason": reason, "was_behind": sentence.ends_with("mail may be missing")})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_become_values_or_are_found_out_again() {
        let mut state = json!({"mail": {"post": {
            "checks": {"problems": ["reverse-name"], "is_unwritten": true},
            "relays": {"refusing": {}, "is_failing": true},
            "holding": {"held_by": {"alpes": {"host": "mail.alpes.example", "trouble": "it has not agreed"}}},
            "imports": {"jobs": [
                {"ended": null},
                {"ended": "it was stopped, before it had caught up: mail may be missing"},
                {"ended": "the MX record has named this home for 4 days"},
            ]},
        }}});
        convert(&mut state);

        let expected = json!({
            "checks": {},
            "relays": {"refusing": {}},
            "holding": {"held_by": {"alpes": {"host": "mail.alpes.example"}}},
            "imports": {"jobs": [
                {"ended": null},
                {"ended": {"reason": "Stopped", "was_behind": true}},
                {"ended": {"reason": "MxTurned", "was_behind": false}},
            ]},
        });
        assert_eq!(state["mail"]["post"], expected);
    }
}
