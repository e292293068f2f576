//! From the formats 0 to 11 to format 12.
//!
//! The steps work on JSON, so that they stay as they are when the model's types change. The frozen crate has written that
//! JSON, so it has one form whichever release stored the state. A field with its default value may be missing.

mod app_caveats;
mod events;
mod heating;
mod mail_probe;
mod mail_records;
mod mail_updates;
mod replica_counts;
mod update_causes;
mod written;

use serde_json::{Value, json};
use thermidor_format11::OldState;

/// In the order in which they run.
const STEPS: &[fn(&mut Value)] = &[
    classify_used_quotas,
    drop_context_pieces,
    drop_passwords_from_addresses,
    gather_image_versions,
    app_caveats::mark,
    events::convert,
    heating::record_omissions,
    mail_probe::lengthen_default_interval,
    mail_records::convert,
    mail_updates::turn_on_mail_updates,
    replica_counts::mark_given,
    update_causes::quote_sentences,
    set_format,
];

pub(crate) fn convert(stored: &str) -> serde_json::Result<String> {
    let mut old = OldState::from_json(stored)?;
    old.fill_memory();

    let mut state = serde_json::from_str(&old.to_json()?)?;
    for step in STEPS {
        step(&mut state);
    }
    serde_json::to_string(&state)
}

/// Only a failure's text said that the quota at a friend's is used up.
fn classify_used_quotas(state: &mut Value) {
    for place in ["failure", "drill/failure", "spread/holders/*/trouble"] {
        // `backups` is a list of pairs: a subject, and its records by friend.
        for failure in find(state, &format!("backups/*/1/*/{place}")) {
            if text(failure, "why").contains("has no room left for this home") {
                failure["quota_used"] = json!(true);
            }
        }
    }
}

/// In formats 3 and 4, an interrupted `apply` left pieces among the build contexts, as `HASH/NUMBER`.
fn drop_context_pieces(state: &mut Value) {
    if let Some(contexts) = state["contexts"].as_object_mut() {
        contexts.retain(|hash, _| !hash.contains('/'));
    }
}

/// In `rest:https://marie@example.org:sesame@nas/` the password passed for a part of the user. Such an address is refused
/// now, and the whole state would be refused with it.
fn drop_passwords_from_addresses(state: &mut Value) {
    for address in find(state, "declared/spec/backup_places/*/address") {
        if let Some(shorter) = address.as_str().and_then(without_password) {
            *address = json!(shorter);
        }
    }
}

fn without_password(address: &str) -> Option<String> {
    let (scheme, rest) = address.split_once("//")?;
    let is_url = !address.starts_with('/') && !scheme.contains('@');
    let (login, _) = rest.split('/').next()?.rsplit_once('@')?;
    let (user, _) = login.split_once(':')?;
    is_url.then(|| format!("{scheme}//{user}{}", &rest[login.len()..]))
}

/// A service kept the version of its image in its own record, or in `retired_versions` once it had left home.yaml. It is
/// now among the versions of parts, under the empty name.
fn gather_image_versions(state: &mut Value) {
    let retired = state.as_object_mut().and_then(|state| state.remove("retired_versions"));
    let mut versions = retired.and_then(|retired| retired.as_object().cloned()).unwrap_or_default();
    for (name, service) in state["services"].as_object_mut().into_iter().flatten() {
        let agreed = service.as_object_mut().and_then(|service| service.remove("image_version"));
        versions.extend(agreed.filter(|agreed| !agreed.is_null()).map(|agreed| (name.clone(), agreed)));
    }

    for (name, agreed) in versions {
        state["part_versions"][name][""] = agreed;
    }
}

fn set_format(state: &mut Value) {
    state["version"] = json!(2);
    state["feature_level"] = json!(12);
}

/// The values at a path such as `events/*/text`, without those that are null. `*` is every item of a list or map.
fn find<'a>(root: &'a mut Value, path: &str) -> Vec<&'a mut Value> {
    let mut found = vec![root];
    for name in path.split('/') {
        found = found.into_iter().flat_map(|value| children(value, name)).collect();
    }
    found.retain(|value| !value.is_null());
    found
}

fn children<'a>(value: &'a mut Value, name: &str) -> Vec<&'a mut Value> {
    if name != "*" {
        return Vec::from_iter(value.pointer_mut(&format!("/{name}")));
    }
    match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(fields) => fields.values_mut().collect(),
        _ => Vec::new(),
    }
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}
