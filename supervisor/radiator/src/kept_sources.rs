//! The source files of the last `apply`, and of those before it to which an update may go back.

use crate::apps::export::RemovedProjects;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use thermidor_api::sources::{SOURCES_MAX_BYTES, SourceFiles};
use thermidor_model::spec::HomeSpec;

/// How many earlier sets of files are kept. A script may apply several times while an update waits.
const EARLIER_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
pub struct KeptSources {
    last: AppliedFiles,
    /// The earlier files, the most needed first, each with its text of home.yaml. The text of `last` is in the state.
    earlier: Vec<(AppliedFiles, String)>,
    #[serde(default)]
    pub removed: RemovedProjects,
}

#[derive(Serialize, Deserialize)]
struct AppliedFiles {
    /// The hash of the declaration that these files have made.
    declaration: String,
    sources: SourceFiles,
}

fn hash_of(declaration: &HomeSpec) -> String {
    blake3::hash(&serde_json::to_vec(declaration).unwrap_or_default()).to_hex().to_string()
}

impl KeptSources {
    pub fn new(opened: &HomeSpec, sources: SourceFiles) -> Self {
        Self {
            last: AppliedFiles { declaration: hash_of(opened), sources },
            earlier: Vec::new(),
            removed: RemovedProjects::new(),
        }
    }

    /// Keeps what was there before too, as far as it fits, and above all the files of the declaration that is in force.
    /// `text` is that of the last `apply`.
    pub fn add_earlier(&mut self, before: Self, text: String, in_force: &HomeSpec) {
        let in_force = hash_of(in_force);
        self.earlier = [(before.last, text)].into_iter().chain(before.earlier).collect();
        self.earlier.sort_by_key(|(files, _)| files.declaration != in_force);

        let mut seen = BTreeSet::new();
        self.earlier.retain(|(files, _)| seen.len() < EARLIER_MAX && seen.insert(files.declaration.clone()));

        // Removed projects have a limit of their own.
        let fits = |it: &Self| {
            serde_json::to_vec(&(&it.last, &it.earlier)).is_ok_and(|json| json.len() <= SOURCES_MAX_BYTES)
        };
        while !fits(self) && self.earlier.pop().is_some() {}
    }

    /// Returns the files that make this declaration, or else the last ones. Earlier files come with their text of
    /// home.yaml.
    pub fn of(self, opened: &HomeSpec) -> (SourceFiles, Option<String>) {
        let wanted = (!self.earlier.is_empty()).then(|| hash_of(opened));
        let is_wanted = |files: &AppliedFiles| Some(&files.declaration) == wanted.as_ref();
        match self.earlier.into_iter().find(|(files, _)| is_wanted(files)) {
            Some((files, text)) if !is_wanted(&self.last) => (files.sources, Some(text)),
            _ => (self.last.sources, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{home_spec, mail};

    fn version(tag: u32) -> (HomeSpec, SourceFiles) {
        let mut spec = home_spec(1);
        spec.services.get_mut(&mail()).unwrap().image = Some(format!("mail:{tag}"));
        (spec, SourceFiles { name: tag.to_string(), ..SourceFiles::default() })
    }

    #[test]
    fn the_files_of_the_version_that_runs_outlast_any_number_of_failed_ones() {
        let (running, sources) = version(0);
        let mut kept = KeptSources::new(&running, sources.clone());
        for tag in 1..10 {
            let (failing, its_sources) = version(tag);
            let before = std::mem::replace(&mut kept, KeptSources::new(&failing, its_sources));
            kept.add_earlier(before, format!("text {}", tag - 1), &running);
        }

        assert_eq!(kept.earlier.len(), EARLIER_MAX);
        assert_eq!(kept.of(&running), (sources, Some("text 0".into())));
    }

    #[test]
    fn removed_projects_leave_an_update_its_way_back() {
        let half = "a".repeat(SOURCES_MAX_BYTES / 2);
        let (running, sources) = version(0);
        let (next, _) = version(1);

        let mut kept = KeptSources::new(&next, SourceFiles::default());
        kept.removed.entry(mail()).or_default().app.project.clone_from(&half);
        kept.add_earlier(KeptSources::new(&running, sources), half, &running);
        assert_eq!(kept.earlier.len(), 1);
    }
}
