//! Remembers, for each file on this machine, the last version that it had in common with the home. That distinguishes
//! a file that is merely out of date from one that a person has edited. Only hashes are kept, because the files have
//! passwords.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_model::State;

/// The name of the record's file in the data folder.
const RECORD_FILE: &str = "common-versions.json";

/// The hashes of the versions that this machine and the home last had in common, by absolute path.
#[derive(Default, Serialize, Deserialize)]
pub struct CommonVersions {
    /// Identifies the home. Another home, or one that was recovered, does not descend from these versions.
    home: String,
    pub files: BTreeMap<PathBuf, String>,
    /// The text of each home.yaml, as [`line_hashes`] gives it.
    pub texts: BTreeMap<PathBuf, String>,
    /// What `files` or `texts` had before. The home goes back to that when an update fails, and this machine then has
    /// the only copy of the edits.
    pub former: BTreeMap<PathBuf, String>,
    /// The revision at which no file around each home.yaml was out of date.
    pub revisions: BTreeMap<PathBuf, u64>,
}

pub fn hash(bytes: impl AsRef<[u8]>) -> String {
    blake3::hash(bytes.as_ref()).to_hex()[..32].to_owned()
}

/// Replaces each line by its hash, so that texts can be merged line by line without storing them.
pub fn line_hashes(text: &str) -> String {
    text.lines().map(|line| hash(line) + "\n").collect()
}

fn read<T: serde::de::DeserializeOwned>(paths: &Paths, name: &str) -> Option<T> {
    serde_json::from_slice(&std::fs::read(paths.data.join(name)).ok()?).ok()
}

/// Converts the record of earlier versions, which kept one hash of each text. If the home's text has changed since, no
/// line is known to be common.
fn migrated_texts(paths: &Paths, state: &State) -> BTreeMap<PathBuf, String> {
    let present = state.declared.as_ref().map_or("", |it| &it.text);
    let mut texts: BTreeMap<PathBuf, String> = read(paths, "applied-files.json").unwrap_or_default();
    for known in texts.values_mut() {
        *known = if known.starts_with(&hash(present)) { line_hashes(present) } else { String::new() };
    }
    texts
}

impl CommonVersions {
    /// Loads the record. Without a usable one every file that differs counts as a clash, which loses nothing.
    pub fn load(paths: &Paths, state: &State) -> Self {
        let home = hash(format!("{}{}", state.generation, state.authority_pem));
        match read::<Self>(paths, RECORD_FILE) {
            Some(kept) if kept.home == home => kept,
            Some(_) => Self { home, ..Self::default() },
            None => Self { home, texts: migrated_texts(paths, state), ..Self::default() },
        }
    }

    pub fn save(&mut self, paths: &Paths) -> std::io::Result<()> {
        let is_worth_keeping =
            |path: &PathBuf| path.to_str().is_some() && path.parent().is_some_and(Path::exists);
        self.files.retain(|path, _| is_worth_keeping(path));
        self.texts.retain(|path, _| is_worth_keeping(path));
        self.former.retain(|path, _| is_worth_keeping(path));
        self.revisions.retain(|path, _| is_worth_keeping(path));
        durable_file::write_atomic(&paths.data.join(RECORD_FILE), &serde_json::to_vec(self)?)
    }

    /// Returns the text of a home.yaml with the home's changes, or `None` if both may have changed the same lines.
    pub fn merged(&self, file: &Path, own: &str, home_text: &str) -> Option<String> {
        let ours = line_hashes(own);
        let theirs = line_hashes(home_text);
        if ours == theirs {
            return Some(own.to_owned());
        }
        if self.former.get(file) == Some(&theirs) {
            return None;
        }

        let merged = diffy::merge(self.texts.get(file)?, &ours, &theirs).ok()?;
        if merged == ours || merged == theirs {
            return Some(if merged == ours { own } else { home_text }.to_owned());
        }

        let lines: BTreeMap<String, &str> =
            own.lines().chain(home_text.lines()).map(|it| (hash(it), it)).collect();
        let line_end = if own.contains("\r\n") { "\r\n" } else { "\n" };
        merged.lines().map(|it| Some(format!("{}{line_end}", lines.get(it)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_an_earlier_version_still_counts() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let mut state = thermidor_model::testing::home_of(1);
        state.declared.as_mut().unwrap().text = "a\n".into();
        let record = serde_json::json!({ "/new.yaml": blake3::hash(b"a\n").to_string(), "/old.yaml": "0" });
        std::fs::write(paths.data.join("applied-files.json"), record.to_string()).unwrap();

        let known = CommonVersions::load(&paths, &state);
        assert_eq!(known.merged(Path::new("/new.yaml"), "b\n", "a\n").unwrap(), "b\n");
        assert_eq!(known.merged(Path::new("/old.yaml"), "b\n", "a\n"), None);
    }

    #[test]
    fn changes_to_different_lines_are_merged_and_no_others() {
        let file = Path::new("/home.yaml");
        let mut known = CommonVersions::default();
        assert_eq!(known.merged(file, "a\n", "b\n"), None);
        known.texts.insert(file.into(), line_hashes("a\nb\nc\n"));
        assert_eq!(known.merged(file, "a\nb\nc", "a\nc\n").unwrap(), "a\nc\n");
        assert_eq!(known.merged(file, "A\r\nb\r\nc", "a\nb\nc\nd\n").unwrap(), "A\r\nb\r\nc\r\nd\r\n");
        assert_eq!(known.merged(file, "A\nb\nc\n", "Z\nb\nc\n"), None);
        known.former.insert(file.into(), line_hashes("a\n"));
        assert_eq!(known.merged(file, "a\nb\nc\n", "a\n"), None, "the home has rolled back");
    }
}
