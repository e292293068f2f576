//! Lists what a restore has left out because the backup is damaged.

use super::find_snapshot::ALL_VOLUMES;
use std::path::PathBuf;
use thermidor_backup::restore::Damage;

/// Returns one line for each damaged folder and file, as `VOLUME/PATH`.
pub(super) fn damaged_names(damage: &Damage) -> Vec<String> {
    let name = |path: &PathBuf| path.strip_prefix(ALL_VOLUMES).unwrap_or(path).display().to_string();
    let folders = damage.folders.iter().map(|folder| format!("files in {}/", name(folder)));
    folders.chain(damage.files.iter().map(name)).collect()
}
