//! Notices a home.yaml that lacks what was applied from elsewhere since. Applying it would undo that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_model::State;

/// In the data folder: the hash of the text that was last applied from each file of this machine.
const RECORD: &str = "applied-files.json";

type AppliedFiles = BTreeMap<PathBuf, String>;

fn hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_string()
}

/// A damaged record only costs a warning, and is replaced by the next `apply`.
fn applied_files(paths: &Paths) -> AppliedFiles {
    std::fs::read(paths.data.join(RECORD))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

pub fn note_applied(paths: &Paths, file: &Path, text: &str) {
    let mut all = applied_files(paths);
    all.retain(|file, _| file.exists());
    let write = || -> std::io::Result<()> {
        all.insert(std::path::absolute(file)?, hash(text));
        durable_file::write_atomic(&paths.data.join(RECORD), &serde_json::to_vec(&all)?)
    };
    if let Err(e) = { write }() {
        eprintln!("warning: can't note that {} is the present home.yaml: {e}", file.display());
    }
}

/// The warning, if the file is older than the home's text and lacks some of its lines.
pub fn warning(paths: &Paths, state: &State, file: &Path, text: &str) -> Option<String> {
    let present = &state.declared.as_ref()?.text;
    let is_older = match applied_files(paths).get(&std::path::absolute(file).ok()?) {
        Some(applied) => *applied != hash(present),
        None => {
            file.metadata().ok()?.modified().ok()?
                < UNIX_EPOCH + Duration::from_millis(state.last_told("apply")?.at_ms)
        }
    };
    let lacking = present.lines().filter(|line| !text.lines().any(|own| own.trim() == line.trim())).count();
    let name = file.display();
    (is_older && lacking > 0).then(|| {
        format!(
            "{name} is older than the home's own home.yaml, and lacks {lacking} of its lines. If the plan undoes a change, \
             use `thermidor edit`, or get the present text with `thermidor home-yaml > {name}`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::home_of;

    #[test]
    fn only_a_file_that_has_missed_a_change_gets_the_warning() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, file, mut state) = (Paths::of(dir.path()), dir.path().join("home.yaml"), home_of(1));
        std::fs::write(&file, "").unwrap();
        state.declared.as_mut().unwrap().text = "a: 1\n".into();
        assert_eq!(warning(&paths, &state, &file, "a: 2\n"), None, "it was written after the last apply");
        note_applied(&paths, &file, "a: 1\n");
        assert_eq!(warning(&paths, &state, &file, "a: 2\n"), None, "it is an edit of the present text");
        state.declared.as_mut().unwrap().text = "a: 1\nb: 1\n".into();
        assert!(warning(&paths, &state, &file, "a: 1\nc: 1\n").unwrap().contains("lacks 1 of its lines"));
        assert_eq!(warning(&paths, &state, &file, "a: 1\nb: 1\nc: 1\n"), None, "it has caught up");
    }
}
