//! Writes a place's entry of `backup_places:` into the text of a home.yaml.

use super::home_file::{quoted, unsafe_form};
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::name::HomeName;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_yaml::Entry;

/// Returns `text` with an entry for a new place. `secret` is the name of its password's secret, if it needs one.
pub fn with_new_place(
    file: &Path,
    text: &str,
    name: &HomeName,
    place: &BackupPlaceSpec,
    secret: &str,
) -> Result<String, CommandError> {
    let mut lines = vec![format!("{name}:"), format!("  address: {}", quoted(&place.address.to_string()))];
    if place.address.needs_password() {
        lines.push(format!("  password: secret:{secret}"));
    }
    if !place.host_keys.is_empty() {
        lines.push("  host_keys:".to_owned());
    }
    lines.extend(place.host_keys.iter().map(|key| format!("    - {}", quoted(key))));
    if let Some(pin) = place.certificate {
        lines.push(format!("  certificate: {}", quoted(&pin.to_string())));
    }
    if let Some(other) = &place.takes_turns_with {
        lines.push(format!("  takes_turns_with: {other}"));
    }

    let grown = thermidor_yaml::with_entries(text, &[Entry { section: "backup_places", lines }]);
    let hint = "put each entry of `backup_places:` on a line of its own, and run this again";
    Ok(grown.ok_or_else(|| unsafe_form(file, hint.into()))?.0)
}

/// Changes the keys in which `new` differs from `old`, and leaves the rest of the entry as it is written.
pub fn with_changed_place(
    file: &Path,
    text: &str,
    name: &HomeName,
    old: &BackupPlaceSpec,
    new: &BackupPlaceSpec,
) -> Result<String, CommandError> {
    let mut text = text.to_owned();
    for ((key, before), (_, value)) in changeable_keys(old).into_iter().zip(changeable_keys(new)) {
        if before == value {
            continue;
        }
        text =
            thermidor_yaml::with_place_key(&text, name.as_str(), key, value.as_deref()).ok_or_else(|| {
                let step = value.map_or("remove".to_owned(), |value| format!("write `{value}` for"));
                unsafe_form(file, format!("{step} `backup_places.{name}.{key}`, and run this again"))
            })?;
    }
    Ok(text)
}

fn changeable_keys(place: &BackupPlaceSpec) -> [(&'static str, Option<String>); 3] {
    let host_keys = Vec::from_iter(place.host_keys.iter().map(|key| quoted(key)));
    [
        ("host_keys", (!host_keys.is_empty()).then(|| format!("[ {} ]", host_keys.join(", ")))),
        ("certificate", place.certificate.map(|pin| quoted(&pin.to_string()))),
        ("takes_turns_with", place.takes_turns_with.as_ref().map(ToString::to_string)),
    ]
}
