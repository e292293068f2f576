//! An update had one sentence for what had gone wrong. Now it has a list of causes, and the sentence becomes a quotation.

use super::find;
use serde_json::{Value, json};

pub(super) fn quote_sentences(state: &mut Value) {
    for path in ["updates/*/why", "updates/*/undo/earlier/why"] {
        for reason in find(state, path) {
            *reason =
                if *reason == "" { json!([]) } else { json!([{ "Failed": { "error": reason.take() } }]) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::update_cause::UpdateCauses;

    #[test]
    fn an_update_keeps_what_had_gone_wrong() {
        let mut state = json!({"updates": {"wiki": {"why": "", "undo": {"earlier": {"why": "it ends"}}}}});
        quote_sentences(&mut state);
        let causes = |update: &Value| serde_json::from_value::<UpdateCauses>(update["why"].clone()).unwrap();
        let update = &state["updates"]["wiki"];
        assert_eq!(causes(update), UpdateCauses::default());
        assert_eq!(causes(&update["undo"]["earlier"]), "it ends".into());
    }
}
