//! The source files of the last `apply`, and of those before it to which an update may go back.

use crate::api::sources::{SOURCES_MAX_BYTES, SourceFiles};
use serde::{Deserialize, Serialize};
use thermidor_model::spec::HomeSpec;

/// A script may apply several times while an update waits.
const EARLIER_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
pub struct KeptSources {
    last: AppliedFiles,
    /// The newest first, each with its text of home.yaml. The last one's text is in the state.
    earlier: Vec<(AppliedFiles, String)>,
}

#[derive(Serialize, Deserialize)]
struct AppliedFiles {
    /// The hash of the declaration that they have made.
    declaration: String,
    sources: SourceFiles,
}

fn hash_of(declaration: &HomeSpec) -> String {
    blake3::hash(&serde_json::to_vec(declaration).unwrap_or_default()).to_hex().to_string()
}

impl KeptSources {
    pub fn new(opened: &HomeSpec, sources: SourceFiles) -> Self {
        Self { last: AppliedFiles { declaration: hash_of(opened), sources }, earlier: Vec::new() }
    }

    /// Keeps what was there before too, as far as it fits. `text` is that of its last `apply`.
    pub fn add_earlier(&mut self, before: Self, text: String) {
        self.earlier = [(before.last, text)].into_iter().chain(before.earlier).take(EARLIER_MAX).collect();
        let fits = |it: &Self| serde_json::to_vec(it).is_ok_and(|json| json.len() <= SOURCES_MAX_BYTES);
        while !fits(self) && self.earlier.pop().is_some() {}
    }

    /// The files that make this declaration, or else the last ones; with their text of home.yaml if they are earlier ones.
    pub fn of(self, opened: &HomeSpec) -> (SourceFiles, Option<String>) {
        let wanted = (!self.earlier.is_empty()).then(|| hash_of(opened));
        let is_wanted = |files: &AppliedFiles| Some(&files.declaration) == wanted.as_ref();
        match self.earlier.into_iter().find(|(files, _)| is_wanted(files)) {
            Some((files, text)) if !is_wanted(&self.last) => (files.sources, Some(text)),
            _ => (self.last.sources, None),
        }
    }
}
