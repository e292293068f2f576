//! Changes of `backup_places:`.

use super::{Difference, value_text};
use std::collections::BTreeSet;
use thermidor_model::spec::{BackupPlaceSpec, HomeSpec};

pub(super) fn compare(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    for name in BTreeSet::from_iter(old.into_iter().chain([new]).flat_map(|spec| spec.backup_places.keys())) {
        let words = |spec: Option<&HomeSpec>| {
            spec.and_then(|it| it.backup_places.get(name)).map(text).unwrap_or_default()
        };
        let consequence = match new.backup_places.contains_key(name) {
            true => "",
            false => {
                "the backups there stay, but the home no longer uses them, and no later recovery kit opens them"
            }
        };
        out.field(format!("backup_places.{name}"), words(old), words(Some(new)), consequence);
    }
}

fn text(place: &BackupPlaceSpec) -> String {
    let mut text = place.address.to_string();
    text.extend(place.password.iter().map(|name| format!(", password {}", value_text::secret(name))));
    if !place.host_keys.is_empty() {
        text += &format!(", host keys {}", value_text::root(&place.host_keys.concat()));
    }
    text
}
