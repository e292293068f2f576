//! Notices a home.yaml that lacks what was applied from elsewhere since. Applying it would undo that.

use crate::home_yaml::local_files::{LocalFiles, is_current};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use thermidor_api::{CommandError, client, request};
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
    note_text(paths, file, text);
    let noted = client::ask(paths, request::State).and_then(|state| match is_current(paths, &state, file) {
        true => Ok(()),
        false => LocalFiles::of(paths, &state, file)?.note(text),
    });
    if let Err(e) = noted {
        eprintln!("warning: can't note which files are the home's: {}", e.text);
    }
}

fn note_text(paths: &Paths, file: &Path, text: &str) {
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

/// The warning, if home.yaml or a file of its projects is older than the home's.
pub fn of_all(paths: &Paths, state: &State, file: &Path, text: &str) -> Result<Option<String>, CommandError> {
    if is_current(paths, state, file) {
        return Ok(None);
    }
    let (files, name) = (LocalFiles::of(paths, state, file)?, file.display());
    let merged = files.merged(text);
    let of_text = warning(paths, state, file, text).or_else(|| {
        (merged.is_some() || files.clashes_with(text))
            .then(|| format!("{name} is older than the home's own home.yaml"))
    });
    let what = of_text
        .filter(|_| merged.as_deref() != Some(text))
        .or_else(|| Some(format!("the home has a newer version of {}", files.outdated().first()?.display())));
    Ok(what.map(|what| format!("{what}, so this may undo a change. `thermidor home-yaml --update {name}` brings your files up to date")))
}

/// Returns the text to apply. A script applies its files as they are, with a warning.
pub fn offer_update(
    paths: &Paths,
    file: &Path,
    text: String,
    consent: &super::Consent,
) -> Result<String, CommandError> {
    // Errors in the file are reported without a daemon too, and the missing daemon after them.
    let Ok(state) = client::ask(paths, request::State) else { return Ok(text) };
    let Some(words) = of_all(paths, &state, file, &text)? else { return Ok(text) };
    eprintln!("warning: {words}");
    if consent.yes || consent.dry_run || !crate::output::confirmed("Do that first?")? {
        return Ok(text);
    }
    match crate::home_yaml::update(paths, &state, file)? {
        true => super::read(file),
        false => Err(CommandError::new(
            "the files are up to date, but without some of your edits; nothing was applied",
        )
        .with_hint("make those edits again, then run `thermidor apply`")),
    }
}

/// Says so if the file is older than the home's text and lacks some of its lines.
fn warning(paths: &Paths, state: &State, file: &Path, text: &str) -> Option<String> {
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
    (is_older && lacking > 0)
        .then(|| format!("{name} is older than the home's own home.yaml, and lacks {lacking} of its lines"))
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
        note_text(&paths, &file, "a: 1\n");
        assert_eq!(warning(&paths, &state, &file, "a: 2\n"), None, "it is an edit of the present text");
        state.declared.as_mut().unwrap().text = "a: 1\nb: 1\n".into();
        assert!(warning(&paths, &state, &file, "a: 1\nc: 1\n").unwrap().contains("lacks 1 of its lines"));
        assert_eq!(warning(&paths, &state, &file, "a: 1\nb: 1\nc: 1\n"), None, "it has caught up");
    }
}
