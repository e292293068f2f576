//! Lets the home recognise the earlier versions of its source files, also in a folder that it has never seen.

use super::common_versions::hash;
use super::source_tree::cleaned;
use std::collections::BTreeSet;
use std::path::Path;
use thermidor_api::sources::{SOURCES_MAX_BYTES, SourceFiles};

/// How many versions are remembered, of all files together.
const REPLACED_MAX: usize = 500;

/// Stands for the path of home.yaml, which may have any name.
pub(super) const HOME_FILE: &str = "";

/// Hashes one version of a file. `path` is relative to the folder of home.yaml, or absolute.
pub(super) fn version_hash(path: &Path, text: &str) -> String {
    hash(format!("{}\0{text}", cleaned(path).display()))
}

fn versions(sources: &SourceFiles, text: &str) -> BTreeSet<String> {
    let files = sources.files.iter().map(|(path, text)| version_hash(Path::new(path), text));
    files.chain([version_hash(Path::new(HOME_FILE), text)]).collect()
}

/// Records in `new` which versions of `old` it replaces. Each comes with its text of home.yaml.
pub fn record_replaced(new: &mut SourceFiles, new_text: &str, old: &SourceFiles, old_text: &str) {
    let present = versions(new, new_text);
    let earlier = versions(old, old_text).into_iter().chain(old.replaced.iter().cloned());
    new.replaced = earlier.filter(|version| !present.contains(version)).take(REPLACED_MAX).collect();

    // The files themselves matter more than their history.
    if !serde_json::to_vec(&*new).is_ok_and(|json| json.len() <= SOURCES_MAX_BYTES) {
        new.replaced.clear();
    }
}
