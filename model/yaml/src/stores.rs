//! `stores:`. Only `thermidor add` needs it, so it is read from the text and is no part of the declaration.

use super::diagnostics::Findings;
use super::fields::{Fields, items, non_empty_text};
use super::yaml_tree;

pub(super) fn take(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<Vec<String>> {
    let stores = items(fields.take("stores")?, "stores", findings);
    Some(
        stores
            .iter()
            .filter_map(|item| non_empty_text(item, "stores", findings).map(str::to_owned))
            .collect(),
    )
}

/// Returns the stores of a valid home.yaml as they are written, or `None` if it lacks the key.
pub fn stores_in(text: &str) -> Option<Vec<String>> {
    let findings = &mut Findings::default();
    let root = yaml_tree::parse(text.trim_start_matches('\u{feff}'), findings)?;
    take(&mut Fields::of(&root, root.place, "", findings)?, findings)
}
