//! Names for people what a restore has left out because the backup is damaged.

use super::find_snapshot::ALL_VOLUMES;
use std::path::PathBuf;
use thermidor_backup::restore::Damage;

/// Most names in a message or an event.
const NAMES_MAX: usize = 20;

/// One line for each folder and file, as `VOLUME/PATH`.
pub(super) fn damaged_names(damage: &Damage) -> Vec<String> {
    let name = |path: &PathBuf| path.strip_prefix(ALL_VOLUMES).unwrap_or(path).display().to_string();
    let folders = damage.folders.iter().map(|folder| format!("files in {}/", name(folder)));
    folders.chain(damage.files.iter().map(name)).collect()
}

/// The first of them, in one line.
pub(super) fn first_names(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}
