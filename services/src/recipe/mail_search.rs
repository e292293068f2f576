//! The files that steer the search index in the mail container.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use thermidor_host::durable_file::{remove_if_there, write_if_changed};
use thermidor_model::spec::MailSpec;

/// The file that switches the index off.
pub const NO_SEARCH_INDEX: &str = "no-search-index";
/// It is beside the sets of files, so that the container need not take a new configuration for it.
const NO_HEAT_WANTED: &str = "no-heat-wanted";

pub fn search_files(settings: &MailSpec) -> BTreeMap<String, String> {
    settings
        .features
        .no_search_index
        .then(|| (NO_SEARCH_INDEX.to_owned(), String::new()))
        .into_iter()
        .collect()
}

/// Slows the indexer down while the radiator is known to want no heat. `folder` has the container's configuration.
pub fn pace_indexer(folder: &Path, demand_w: Option<f64>) -> io::Result<()> {
    let file = folder.join(NO_HEAT_WANTED);
    if demand_w.is_some_and(|watts| watts <= 0.0) {
        write_if_changed(&file, b"").map(drop)
    } else {
        remove_if_there(&file).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexer_is_slowed_down_only_while_no_heat_is_wanted() {
        let folder = tempfile::tempdir().unwrap();
        for (demand_w, is_slow) in [(Some(0.0), true), (None, false), (Some(-5.0), true), (Some(40.0), false)]
        {
            pace_indexer(folder.path(), demand_w).unwrap();
            assert_eq!(folder.path().join(NO_HEAT_WANTED).exists(), is_slow, "{demand_w:?}");
        }
    }
}
