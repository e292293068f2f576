//! `thermidor edit`: changes the home's own home.yaml in an editor, on any radiator.

use crate::add::draft::Draft;
use crate::add::home_file::HomeFile;
use crate::apply::{self, Consent};
use crate::arguments::refused;
use crate::home_yaml::{self, local_files::LocalFiles};
use crate::outcome::Wait;
use crate::output::confirmed;
use clap::Args;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_yaml::{Change, EditRefusal, Kind, edited_on_page};

#[derive(Debug, Args)]
pub struct EditArgs {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Keep what was set on the command line, such as target temperatures, where home.yaml differs.
    #[arg(long)]
    keep_overrides: bool,
    #[command(flatten)]
    wait: Wait,
}

pub fn main(paths: &Paths, args: &EditArgs) -> Result<(), CommandError> {
    let state: State = client::ask(paths, request::State)?;
    let declared = home_yaml::declared(&state)?;
    home_yaml::ensure_no_witness(paths)?;
    // The run folder is in memory, and these files have passwords in clear.
    let scratch = tempfile::Builder::new().prefix("edit-").tempdir_in(&paths.run).map_err(refused)?;
    let own = home_yaml::file_here(paths, &state)?.or(home_yaml::own_file(paths, &state)?);
    let file = match &own {
        Some(file) => file.clone(),
        None => home_yaml::write_scratch(paths, &state, scratch.path())?,
    };
    let mut draft =
        tempfile::Builder::new().prefix("home-").suffix(".yaml").tempfile_in(&paths.run).map_err(refused)?;
    draft.write_all(declared.text.as_bytes()).map_err(refused)?;
    let consent = Consent { dry_run: false, yes: args.yes, keep_overrides: args.keep_overrides };
    let error = loop {
        let text = match edited(draft.path()) {
            Ok(text) if text == declared.text => {
                eprintln!("No changes.");
                if declared.spec.services.values().any(|it| it.app.is_some()) {
                    eprintln!(
                        "If you have changed an app's own files, run `thermidor apply` in the folder of your home.yaml."
                    );
                }
                return Ok(());
            }
            Ok(text) => text,
            Err(error) => break error,
        };
        let copy = match own.as_deref().map(|file| Draft::of(file, &text)).transpose() {
            Ok(copy) => copy,
            Err(error) => break error,
        };
        // Not in the scratch folder: a file that was set aside there would be lost with it.
        let complete = own.as_deref().map(|file| HomeFile::complete(paths, file, &state, false)).transpose();
        match complete.and_then(|_borrowed| apply::Proposal::of(paths, &file, text, args.keep_overrides)) {
            Ok(proposal) if proposal.revision() != declared.revision => {
                break CommandError::new(
                    "home.yaml was changed from elsewhere meanwhile; nothing was changed",
                );
            }
            Ok(mut proposal) => {
                proposal.keep_folder();
                let mut is_applied = false;
                let save = || {
                    is_applied = true;
                    copy.map_or(Ok(()), Draft::save)
                };
                match apply::carry_out(paths, proposal, &consent, &Default::default(), args.wait, save) {
                    Err(error) if !is_applied => eprintln!("error: {}", error.text),
                    Ok(()) if !is_applied => break CommandError::new("the home does not have your text"),
                    done => return done,
                }
            }
            Err(error) => {
                eprintln!("error: {}", error.text);
                if own.is_none() {
                    eprintln!(
                        "Relative paths lead into the home's copy here. To add a project, run `thermidor home-yaml --update` in the folder that has it, and edit from there."
                    );
                }
            }
        }
        if !confirmed("Edit it again?")? {
            break CommandError::new("your changes are not applied");
        }
    };
    let (_, path) = draft.keep().map_err(refused)?;
    Err(error.with_hint(format!("your text is in {} until this machine restarts", path.display())))
}

/// Shows the plan for a text from the web page, or applies it. It is read beside the files that the home keeps, so nothing
/// that has changed on this machine since gets in with it.
pub fn from_page(paths: &Paths, revision: u64, typed: &str, is_final: bool) -> Result<(), CommandError> {
    let state: State = client::ask(paths, request::State)?;
    let declared = home_yaml::declared(&state)?;
    let elsewhere = |text: &str| CommandError::new(text).with_hint("run `thermidor edit` on a radiator");
    let stale = || {
        CommandError::new("home.yaml was changed from elsewhere meanwhile; nothing was changed")
            .with_hint("copy your changes, and open the editor again")
    };
    if declared.revision != revision {
        return Err(stale());
    }
    let text = edited_on_page(&declared.text, typed).map_err(|why| match why {
        EditRefusal::Unreadable { .. } => CommandError::new(why.to_string()),
        _ => elsewhere(&why.to_string()),
    })?;
    let (_scratch, file) = home_yaml::enter_copy(paths, &state, "run `thermidor edit` on a radiator")?;
    apply::without_excerpts(&file, &text)?;
    let own = if is_final { home_yaml::own_file(paths, &state)? } else { None };
    let copy = own.as_deref().map(|file| Draft::of(file, &text)).transpose()?;
    let mut proposal = apply::Proposal::of(paths, &file, text.clone(), true)?;
    if proposal.revision() != revision {
        return Err(stale());
    }
    if let Some(change) = proposal.difference.changes.iter().find(|change| takes_something_away(change)) {
        return Err(elsewhere(&format!("the page may not make this change: {change}")));
    }
    proposal.keep_folder();
    let consent = Consent { dry_run: !is_final, yes: true, keep_overrides: true };
    apply::carry_out(paths, proposal, &consent, &Default::default(), Wait::default(), || {
        copy.map_or(Ok(()), Draft::save)?;
        if let Some(file) = &own {
            LocalFiles::of(paths, &state, file)?.catch_up()?;
            apply::note_applied(paths, file, &text);
        }
        Ok(())
    })
}

/// Whether it loses data, or removes a radiator, a volume or a service's backups.
fn takes_something_away(change: &Change) -> bool {
    let steps: Vec<&str> = change.what.split('.').collect();
    change.loses
        || (change.kind == Kind::Removed
            && matches!(steps[..], ["radiators" | "volumes", _] | [_, _, "backup"]))
}

/// As with git, the variable may have arguments.
fn edited(file: &Path) -> Result<String, CommandError> {
    let chosen =
        ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()));
    let editor = chosen
        .unwrap_or_else(|| if Path::new("/usr/bin/editor").exists() { "editor" } else { "vi" }.to_owned());
    let status = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file)
        .status()
        .map_err(refused)?;
    if !status.success() {
        return Err(CommandError::new(format!(
            "the editor `{editor}` has failed ({status}); EDITOR names another one"
        )));
    }
    apply::read(file)
}
