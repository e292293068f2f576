//! Events were sentences under keys such as `sick/mail`, and a memory kept the last one of each key. They stay as plain text.
//! What the keys said about the present becomes fields of the state.

use super::{find, text};
use serde_json::{Map, Value, json};

/// A problem was recorded when it had lasted for so long, ms.
const BEGUN_AFTER_MS: u64 = 120_000;

pub(super) fn convert(state: &mut Value) {
    let mut remembered: Vec<Value> = find(state, "memory/told/*/*").into_iter().map(Value::take).collect();
    remembered.sort_by_key(|event| event["number"].as_u64());
    if let Some(memory) = state.get_mut("memory").and_then(Value::as_object_mut) {
        memory.remove("told");
        memory.remove("degraded");
    }

    if let Some(applied) = remembered.iter().rfind(|event| text(event, "key") == "apply") {
        state["applied_ms"] = applied["at_ms"].clone();
    }
    state["problems"] = open_problems(&remembered).into();

    for event in find(state, "events/*") {
        let fact = json!({"Migrated": {"weight": event["weight"], "text": event["text"]}});
        *event = json!({"number": event["number"], "at_ms": event["at_ms"], "fact": fact});
    }

    // A refusal was a sentence too. It has changed nothing, so its command may be decided again.
    if let Some(outcomes) = state.get_mut("once").and_then(Value::as_array_mut) {
        outcomes.retain(|pair| pair[1].get("Refused").is_none());
    }
}

/// The problems of which the household has heard, so that they are not sent again, and get their all-clears.
fn open_problems(events: &[Value]) -> Map<String, Value> {
    let mut open = Map::new();
    for event in events {
        let (id, has_begun) = match text(event, "key").split_once('/') {
            Some(("problem", id)) => (id.to_owned(), true),
            Some(("solved", id)) => (id.to_owned(), false),
            Some(("sick", service)) => (format!("service-sick/service/{service}"), true),
            Some(("well", service)) => (format!("service-sick/service/{service}"), false),
            _ => continue,
        };
        if !has_begun {
            open.remove(&id);
            continue;
        }

        // A note stood for a consequence. It is sent if it has no cause any more.
        let notified = if text(event, "weight") == "Mail" { "Sent" } else { "OutlastsCause" };
        let at_ms = event["at_ms"].as_u64().unwrap_or_default();
        let entry = json!({
            "since_ms": at_ms.saturating_sub(BEGUN_AFTER_MS), "cause": null, "details": event["text"], "notified": notified,
            "delays": {"begin_ms": BEGUN_AFTER_MS, "end_ms": 60_000}, "due_ms": at_ms, "absent_since_ms": null,
        });
        open.insert(id, entry);
    }
    open
}
