//! Notices a home.yaml that lacks what was applied from elsewhere since. Applying it would undo that.

use crate::change::home_yaml::local_files::{LocalFiles, is_current, predates_last_apply};
use crate::change::home_yaml::{HomeCopy, ensure_no_witness};
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;

/// The warning, if home.yaml or a file of its projects is older than the home's.
pub fn of_all(paths: &Paths, state: &State, file: &Path, text: &str) -> Result<Option<String>, CommandError> {
    if is_current(paths, state, file) {
        return Ok(None);
    }
    let copy = HomeCopy::of(paths, state)?;
    let (files, name) = (LocalFiles::of(&copy, file)?, file.display());
    let what = of_text(&files, state, file, text)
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
    if consent.yes || consent.dry_run || !crate::console::output::confirmed("Do that first?")? {
        return Ok(text);
    }
    ensure_no_witness(paths)?;
    let copy = HomeCopy::of(paths, &state)?;
    match LocalFiles::of(&copy, file)?.update(true)? {
        true => super::read(file),
        false => Err(CommandError::new(
            "the files are up to date, but without some of your edits; nothing was applied",
        )
        .with_hint("make those edits again, then run `thermidor apply`")),
    }
}

/// Says so if home.yaml lacks a change of the home. A file that was never seen before is judged by its date.
fn of_text(files: &LocalFiles<'_>, state: &State, file: &Path, text: &str) -> Option<String> {
    let present = &state.declared.as_ref()?.text;
    let lacking = present.lines().filter(|line| !text.lines().any(|own| own.trim() == line.trim())).count();
    let is_older = if files.is_tracked() {
        files.clashes_with(text) || files.merged(text)? != text
    } else {
        lacking > 0 && predates_last_apply(state, file)?
    };
    let lines = if lacking > 0 { format!(", and lacks {lacking} of its lines") } else { String::new() };
    is_older.then(|| format!("{} is older than the home's own home.yaml{lines}", file.display()))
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
        // At this level the home keeps no other files, so no daemon is asked.
        state.feature_level = 0;
        let warning = |state: &State, text: &str| of_all(&paths, state, &file, text).unwrap();
        assert_eq!(warning(&state, "a: 2\n"), None, "it was written after the last apply");
        LocalFiles::of(&HomeCopy::of(&paths, &state).unwrap(), &file).unwrap().note("a: 1\n").unwrap();
        state.declared.as_mut().unwrap().revision += 1;
        assert_eq!(warning(&state, "a: 2\n"), None, "it is an edit of the present text");
        state.declared.as_mut().unwrap().text = "a: 1\nb: 1\n".into();
        assert!(warning(&state, "a: 1\nc: 1\n").unwrap().contains("lacks 1 of its lines"));
        assert_eq!(warning(&state, "c: 1\na: 1\nb: 1\n"), None, "it has caught up");
    }
}
