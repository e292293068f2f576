//! Notices a home.yaml that lacks what was applied from elsewhere since. Applying it would undo that.

use crate::change::home_yaml::local_files::{LocalFiles, known_revision, lacking_lines, predates_last_apply};
use crate::change::home_yaml::{HomeCopy, ensure_no_witness};
use crate::console::question::confirmed;
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::is_sealed_text;
use thermidor_model::update::UpdateEnd;

#[derive(Debug, PartialEq)]
pub struct Warning {
    pub message: String,
    /// Whether the files are known to be outdated. Otherwise the difference may be the very edit that is to be applied.
    is_certain: bool,
}

/// Returns a warning if home.yaml or a file of its projects is older than the home's, or may be.
pub fn outdated_warning(
    paths: &Paths,
    state: &State,
    file: &Path,
    text: &str,
) -> Result<Option<Warning>, CommandError> {
    // A witness has such a text without its values, so it can neither compare nor apply a file.
    let is_sealed = state.declared.as_ref().is_some_and(|declared| is_sealed_text(&declared.text));
    if is_sealed || is_last_applied(state, known_revision(paths, state, file)) {
        return Ok(None);
    }

    let copy = HomeCopy::of(paths, state)?;
    Ok(files_warning(&LocalFiles::of(&copy, file)?, state, file, text))
}

/// Whether nobody has applied anything since that revision. A failed update makes a revision too, by going back; the
/// files that have begun it are then newer than the home's, and may be corrected or tried again.
fn is_last_applied(state: &State, revision: Option<u64>) -> bool {
    let Some(declared) = &state.declared else { return true };
    let applied_ms = state.applied_ms.unwrap_or(0);
    let taken_back = state.updates.values().filter(|update| {
        let has_failed = update.has_gone_back() || update.stage.end() == Some(UpdateEnd::Unchanged);
        update.applied.is_some() && has_failed && update.since_ms > applied_ms
    });
    let last_applied = declared.revision.saturating_sub(taken_back.count() as u64);
    revision.is_some_and(|revision| (last_applied..=declared.revision).contains(&revision))
}

fn files_warning(files: &LocalFiles<'_>, state: &State, file: &Path, text: &str) -> Option<Warning> {
    let name = file.display();
    let what = describe_outdated_text(files, state, file, text)
        .or_else(|| Some(format!("the home has a newer version of {}", files.outdated().first()?.display())));
    let remedy = format!("`thermidor home-yaml --update {name}` brings your files up to date");
    if let Some(what) = what {
        return Some(Warning {
            message: format!("{what}, so this may undo a change. {remedy}"),
            is_certain: true,
        });
    }

    let doubtful: Vec<_> = files.doubtful(text).iter().map(|path| path.display().to_string()).collect();
    let message = format!(
        "the home can't tell whether {} began as its latest version. If the plan shows only your own changes, all is well. Otherwise {remedy}",
        doubtful.join(" or ")
    );
    (!doubtful.is_empty()).then_some(Warning { message, is_certain: false })
}

/// Returns the text to apply, and a warning that is of use only beside a plan. Files that are known to be outdated are
/// merged if a person agrees, and refused otherwise. `--yes` is no consent to rewriting them.
pub fn offer_update(
    paths: &Paths,
    file: &Path,
    text: String,
    consent: &super::Consent,
) -> Result<(String, Option<String>), CommandError> {
    // Errors in the file are reported without a daemon too, and the missing daemon after them.
    let Ok(state) = client::call(paths, request::State) else { return Ok((text, None)) };
    match outdated_warning(paths, &state, file, &text)? {
        Some(Warning { message, is_certain: true }) => eprintln!("warning: {message}"),
        doubt => return Ok((text, doubt.map(|it| it.message))),
    }

    if consent.dry_run {
        return Ok((text, None));
    }
    if consent.yes || !confirmed("Do that first?")? {
        let hint = format!(
            "run `thermidor home-yaml --update {}`, and this again. To take a change back, edit the files or check them out again after that update",
            file.display()
        );
        return Err(CommandError::new("these files are outdated; nothing was changed").with_hint(hint));
    }

    ensure_no_witness(paths)?;
    let copy = HomeCopy::of(paths, &state)?;
    if LocalFiles::of(&copy, file)?.update(true)? {
        Ok((super::read(file)?, None))
    } else {
        Err(CommandError::new(
            "the files are up to date, but without some of your edits; nothing was applied",
        )
        .with_hint("make those edits again, then run `thermidor apply`"))
    }
}

/// Describes how home.yaml lacks a change of the home, if it does. A file that was never seen before is judged by its
/// content and date.
fn describe_outdated_text(files: &LocalFiles<'_>, state: &State, file: &Path, text: &str) -> Option<String> {
    let lacking = lacking_lines(text, &state.declared.as_ref()?.text);
    let is_older = if files.is_tracked() {
        files.clashes_with(text) || files.merged(text)? != text
    } else {
        files.is_replaced_text(text) || (lacking > 0 && predates_last_apply(state, file)?)
    };
    let lines = if lacking > 0 { format!(", and lacks {lacking} of its lines") } else { String::new() };
    is_older.then(|| format!("{} is older than the home's own home.yaml{lines}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Command;
    use thermidor_model::testing::{declare, done, home_of, mail, serving_home};
    use thermidor_model::update::UpdateOrder;

    #[test]
    fn files_whose_update_was_taken_back_are_not_outdated_until_somebody_applies_others() {
        let mut state = serving_home(3, 1);
        let apply = |state: &mut State, image: &str| {
            let mut spec = state.spec().unwrap().clone();
            spec.services.get_mut(&mail()).unwrap().image = Some(image.into());
            let command = declare(state, spec);
            done(state, command);
            state.declared.as_ref().map(|declared| declared.revision)
        };

        let ours = apply(&mut state, "example/plain:2");
        assert!(is_last_applied(&state, ours) && !is_last_applied(&state, None));

        done(&mut state, Command::Update { service: mail(), order: UpdateOrder::Cancel });
        state.updates.get_mut(&mail()).unwrap().since_ms += 1;
        assert_ne!(state.declared.as_ref().map(|declared| declared.revision), ours);
        assert!(is_last_applied(&state, ours));

        apply(&mut state, "example/plain:3");
        assert!(!is_last_applied(&state, ours));
    }

    #[test]
    fn only_a_file_that_has_missed_a_change_gets_the_warning() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::of(dir.path());
        let file = dir.path().join("home.yaml");
        let mut state = home_of(1);
        std::fs::write(&file, "").unwrap();
        state.declared.as_mut().unwrap().text = "a: 1\n".into();
        let warning = |state: &State, text: &str| {
            let copy = HomeCopy::without_files(&paths, state);
            files_warning(&LocalFiles::of(&copy, &file).unwrap(), state, &file, text)
        };

        assert!(
            !warning(&state, "a: 2\n").unwrap().is_certain,
            "it is an edit, or a new clone of an old file"
        );
        assert_eq!(warning(&state, "a: 1\nb: 1\n"), None, "it only adds to the home's");

        LocalFiles::of(&HomeCopy::without_files(&paths, &state), &file).unwrap().record("a: 1\n").unwrap();
        state.declared.as_mut().unwrap().revision += 1;
        assert_eq!(warning(&state, "a: 2\n"), None, "it is an edit of the present text");

        state.declared.as_mut().unwrap().text = "a: 1\nb: 1\n".into();
        assert!(warning(&state, "a: 1\nc: 1\n").unwrap().message.contains("lacks 1 of its lines"));
        assert_eq!(warning(&state, "c: 1\na: 1\nb: 1\n"), None, "it has caught up");
    }
}
