//! Logs and states of older formats.

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use thermidor_migrate::{MigrateError, OldProposal};

pub fn raw(value: &Value) -> Box<RawValue> {
    to_raw_value(value).unwrap()
}

/// Replays commands, each with the index of its entry.
pub fn replay(state: Option<&Value>, log: &[(u64, Value)]) -> Result<Value, MigrateError> {
    let commands = Vec::from_iter(log.iter().map(|(index, command)| (*index, raw(command))));
    let proposals =
        commands.iter().map(|(index, command)| OldProposal { index: *index, at_ms: 1000, command });
    let replayed = thermidor_migrate::replay(state.map(raw).as_deref(), &Vec::from_iter(proposals))?;
    Ok(serde_json::from_str(replayed.get()).unwrap())
}

/// A home with the radiator salon, as member 1.
pub fn founded(format: u32) -> Value {
    let found = json!({"Found": {
        "home": "maison",
        "radiator": "salon",
        "address": "192.0.2.1:7400",
        "authority_pem": "PEM",
        "timing": replay(None, &[]).unwrap()["timing"],
        "feature_level": format,
    }});
    let state = replay(None, &[(1, found)]).unwrap();
    assert_eq!(state["home"], "maison");
    state
}

pub fn tell(key: &str, text: &str) -> Value {
    json!({"Tell": {"weight": "Mail", "key": key, "text": text}})
}

/// A home that has recorded these events, each a key and a text.
pub fn with_events(format: u32, events: &[(&str, &str)]) -> Value {
    let log = Vec::from_iter((2..).zip(events.iter().map(|(key, text)| tell(key, text))));
    replay(Some(&founded(format)), &log).unwrap()
}
