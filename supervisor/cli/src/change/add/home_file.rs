//! A home.yaml that a command adds to. The file and its secrets change only if the home accepts the new text.

use super::draft::Draft;
use super::new_service::{FirstLogin, NewService};
use super::password::Password;
use crate::change::apply;
use crate::change::apply::{Consent, Proposal};
use crate::change::home_yaml::HomeCopy;
use crate::change::home_yaml::borrowed_files::BorrowedFiles;
use crate::change::home_yaml::local_files::LocalFiles;
use crate::every_day::checks::print_step;
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::State;
use thermidor_yaml::{Addition, Entry, NewKey};

pub struct HomeFile<'a> {
    pub path: &'a Path,
    /// The file's text. Without a file it is what the home has declared, or a first text with only the home's name.
    pub text: String,
    pub is_new: bool,
    /// What the file had when it was read.
    saved: String,
    /// The revision of the home's declaration when the file was read.
    revision: u64,
    borrowed: BorrowedFiles,
}

impl<'a> HomeFile<'a> {
    pub fn of(path: &'a Path, state: &State) -> Result<Self, CommandError> {
        let is_new = !path.try_exists().unwrap_or(true);
        let text = if is_new {
            state.declared.as_ref().map_or_else(|| first_text(state), |d| d.text.clone())
        } else {
            apply::read(path)?
        };
        Ok(Self {
            path,
            saved: text.clone(),
            text,
            is_new,
            revision: state.declared.as_ref().map_or(0, |declared| declared.revision),
            borrowed: BorrowedFiles::default(),
        })
    }

    /// Reads the file, and merges in all that the home has got from elsewhere, so that adding to it undoes nothing.
    pub fn complete(
        paths: &Paths,
        path: &'a Path,
        state: &State,
        consent: &Consent,
    ) -> Result<Self, CommandError> {
        let copy = HomeCopy::of(paths, state)?;
        let file = Self::of(path, state)?;
        let files = LocalFiles::of(&copy, path)?;

        if !consent.dry_run {
            if files.clashes_with(&file.text) || !files.clashing().is_empty() {
                files.update(consent.yes)?;
                return Self::of(path, state);
            }
            files.catch_up()?;
        }

        let text = match &state.declared {
            Some(declared) if files.clashes_with(&file.text) => {
                eprintln!(
                    "{} can't be merged with the home's, so the plan begins with the home's.",
                    path.display()
                );
                declared.text.clone()
            }
            _ => files.merged(&file.text).unwrap_or(file.text),
        };
        Ok(Self { text, borrowed: files.borrow(|_| true)?, ..file })
    }

    /// The plan for a new text of this file. Fails if the home has changed since the file was read.
    pub fn proposal(&self, paths: &Paths, text: &str, consent: &Consent) -> Result<Proposal, CommandError> {
        let mut proposal = Proposal::of(paths, self.path, text.to_owned(), consent.keep_overrides)?;
        proposal.ensure_revision(self.revision)?;
        proposal.record_borrowed(&self.borrowed);
        // Only a dry run has left the files as they were.
        if consent.dry_run {
            proposal.warn_if_old(paths, &self.text)?;
        }
        Ok(proposal)
    }

    /// Fails if the file has changed since it was read.
    pub fn ensure_unchanged(&self) -> Result<(), CommandError> {
        let file = self.path;
        let name = self.path.display();
        let is_as_before = if self.is_new { !file.exists() } else { apply::read(file)? == self.saved };
        if !is_as_before {
            let text = format!("{name} was changed meanwhile; nothing was changed by this command");
            return Err(CommandError::new(text).with_hint("run it again"));
        }
        Ok(())
    }

    pub fn draft(&self, text: &str) -> Result<Draft, CommandError> {
        self.ensure_unchanged()?;
        Draft::of(self.path, text)
    }

    /// Sets the secrets, applies the proposal, and writes its text to the file.
    pub fn declare(
        &self,
        paths: &Paths,
        mut proposal: Proposal,
        secrets: &[(&FirstLogin, &Password)],
    ) -> Result<(), CommandError> {
        let before: State = client::call(paths, request::State)?;
        let draft = self.draft(&proposal.text)?;
        let updates = proposal.changed_images(&Default::default())?;
        let copies = std::mem::take(&mut proposal.copies);

        let new =
            secrets.iter().filter_map(|(login, password)| Some((login.secret.as_str(), password.text()?)));
        let if_unknown = drawn(secrets).map(|(FirstLogin { user, .. }, drawn)| {
            format!("the home may have accepted it: `thermidor status` shows that. {user} then has the password {drawn}")
        });
        execute_with_secrets(paths, proposal, &Vec::from_iter(new), None, if_unknown)?;
        if let Some((login, password)) = drawn(secrets) {
            println!("{} has the password {password}", login.user);
            eprintln!("  It is shown only now. `thermidor secret set {}` changes it.", login.secret);
        }

        draft.save()?;
        print_step(&format!("declared, and written to {}", self.path.display()));
        updates.follow(paths, Default::default(), || copies.run(paths))?;
        crate::mail::accounts::await_declared_changes(paths, &before)
    }
}

/// Returns the first login whose password was generated, with that password.
fn drawn<'s>(secrets: &[(&'s FirstLogin, &'s Password)]) -> Option<(&'s FirstLogin, &'s String)> {
    secrets.iter().find_map(|&(login, password)| match password {
        Password::Drawn(drawn) => Some((login, drawn)),
        Password::Set | Password::Typed(_) => None,
    })
}

/// Sets the secrets, then declares the service, which needs them to start. If the home refuses the declaration,
/// nothing is left of either, unless another command has declared `app` meanwhile. `if_unknown` is the hint for a
/// lost response.
pub fn execute_with_secrets(
    paths: &Paths,
    proposal: Proposal,
    secrets: &[(&str, &str)],
    app: Option<&ServiceName>,
    if_unknown: Option<String>,
) -> Result<(), CommandError> {
    let set = |name: &str, value: Option<&str>| {
        client::call(paths, request::SetSecret { name: name.to_owned(), value: value.map(str::to_owned) })
            .map(drop)
    };

    let text = proposal.text.clone();
    let sealed = secrets.iter().try_for_each(|&(name, value)| set(name, Some(value)));
    let Err(refused) = sealed.and_then(|()| proposal.execute(paths)) else { return Ok(()) };

    // A response that came too late is no refusal, so the state shows whether the declaration was accepted.
    let state: State = client::call(paths, request::State).map_err(|unknown| match if_unknown {
        Some(hint) => unknown.with_hint(hint),
        None => unknown,
    })?;
    if state.declared.as_ref().is_some_and(|declared| declared.text == text) {
        return Ok(());
    }
    if app.is_none_or(|app| state.declared_app(app).is_none()) {
        let mut sealed = secrets.iter().filter(|(name, _)| state.secrets.contains_key(*name));
        sealed.try_for_each(|&(name, _)| set(name, None))?;
    }
    Err(refused)
}

/// The first home.yaml of a home. It lists no radiators, so that they can join and leave without an edit.
fn first_text(state: &State) -> String {
    let home = state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    format!(
        "# What this home runs. Change it with `thermidor edit`.\n\nhome: {home}\n\n\
         # Every machine that joins is a radiator, also without an entry here.\nradiators:\n"
    )
}

/// Returns the text with the new service. Fails if the added lines would change anything else.
pub fn extended(
    file: &Path,
    text: &str,
    old: &HomeSpec,
    new_service: &NewService,
) -> Result<(String, Vec<Addition>), CommandError> {
    if let Some((new, additions)) = thermidor_yaml::with_entries(text, &new_service.entries) {
        let (spec, _) = apply::validate(file, &new)?;
        if thermidor_yaml::adds_only(old, &spec, &new_service.service) {
            return Ok((new, additions));
        }
    }

    let name = file.display();
    let secret =
        new_service.login.as_ref().map(|login| format!("run `thermidor secret set {}`, ", login.secret));
    Err(CommandError::new(format!(
        "{name} has a form to which lines can't be added safely, such as `services: {{ ... }}`; nothing was changed"
    ))
    .with_hint(format!(
        "{}add these lines to {name}, and run `thermidor apply {name}`:\n\n{}",
        secret.unwrap_or_default(),
        sections(&new_service.entries)
    )))
}

/// Entries as they would be in a file of their own.
fn sections(entries: &[Entry]) -> String {
    let section = |entry: &Entry| {
        let lines: String = entry.lines.iter().map(|line| format!("  {line}\n")).collect();
        format!("{}:\n{lines}", entry.section)
    };
    entries.iter().map(section).collect::<Vec<_>>().join("\n").trim_end().to_string()
}

/// The text with one more key at its top level.
pub fn with_top_key(file: &Path, text: &str, key: NewKey) -> Result<String, CommandError> {
    let hint = format!("add this line to it, and run this again:\n\n{}", key.line());
    thermidor_yaml::with_keys(text, &[], &[key]).ok_or_else(|| unsafe_form(file, hint))
}

/// Warns that a flag is ignored, because the file has its key already.
pub fn warn_of_kept_key(file: &Path, key: &str) {
    eprintln!("warning: {} has `{key}:` already, and that stays as it is: change it there", file.display());
}

/// Quotes a value for home.yaml. As a JSON string it stays text in YAML, and `$$` is not replaced by a variable.
pub fn quoted(value: &str) -> String {
    serde_json::Value::from(value.replace('$', "$$")).to_string()
}

pub fn unsafe_form(file: &Path, hint: String) -> CommandError {
    let name = file.display();
    CommandError::new(format!("{name} has a form to which lines can't be added safely; nothing was changed"))
        .with_hint(hint)
}
