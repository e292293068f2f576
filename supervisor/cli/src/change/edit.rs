//! `thermidor edit`: changes the home's own home.yaml in an editor, on any radiator.

use crate::arguments::refused;
use crate::backups::backup::unusable_names;
use crate::change::add::draft::Draft;
use crate::change::add::home_file::HomeFile;
use crate::change::apply::{self, Consent, STALE_MESSAGE};
use crate::change::home_yaml::local_files::LocalFiles;
use crate::change::home_yaml::{self, HomeCopy};
use crate::console::outcome::Wait;
use crate::console::question::{can_ask, confirmed};
use clap::Args;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use thermidor_api::format::listed;
use thermidor_api::page::action::schedule_revision;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::refusal::PageRefusal;
use thermidor_model::spec::{ComfortSpec, HomeSpec};
use thermidor_model::state::Declared;
use thermidor_model::{Problem, ProblemCode, RadiatorName, Refusal, ServiceName, State};
use thermidor_yaml::{Change, EditRefusal, Kind, edited_on_page, with_comfort, without_app};

#[derive(Debug, Args)]
pub struct EditArgs {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Keep a target temperature that somebody has set, even in a room whose `comfort:` changes.
    #[arg(long)]
    keep_overrides: bool,
    #[command(flatten)]
    wait: Wait,
}

pub fn main(paths: &Paths, args: &EditArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let declared = home_yaml::declared(&state)?;
    home_yaml::ensure_no_witness(paths)?;

    // Use the home.yaml on this machine if it has no edits of its own, and otherwise a scratch copy.
    let home_copy = HomeCopy::of(paths, &state)?;
    let scratch = home_yaml::scratch_folder(paths)?;
    let own = home_copy.file_here()?.or(home_copy.own_file()?);
    let file = match &own {
        Some(file) => file.clone(),
        None => {
            home_copy.outside_of(scratch.path())?.replace_clashing(args.yes)?;
            home_copy.write_scratch(scratch.path())?
        }
    };
    let own_file = own.as_deref().map(|path| HomeFile::of(path, &state)).transpose()?;

    let propose = |text: String| {
        if own.is_none() {
            return apply::Proposal::of(paths, &file, text, args.keep_overrides);
        }
        let files = LocalFiles::of(&home_copy, &file)?;
        files.replace_clashing(args.yes)?;
        files.catch_up()?;
        let borrowed = files.borrow(|_| true)?;
        let mut proposal = apply::Proposal::of(paths, &file, text, args.keep_overrides)?;
        proposal.record_borrowed(&borrowed);
        Ok(proposal)
    };

    let mut draft =
        tempfile::Builder::new().prefix("home-").suffix(".yaml").tempfile_in(&paths.run).map_err(refused)?;
    draft.write_all(declared.text.as_bytes()).map_err(refused)?;
    let consent = Consent { dry_run: false, yes: args.yes, keep_overrides: args.keep_overrides };
    let error = loop {
        let text = match run_editor(draft.path()) {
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

        let copy = match own_file.as_ref().map(|file| file.draft(&text)).transpose() {
            Ok(copy) => copy,
            Err(error) => break error,
        };

        let message = match propose(text) {
            Ok(proposal) if proposal.revision() != declared.revision => {
                break CommandError::new(STALE_MESSAGE);
            }
            Ok(mut proposal) => {
                proposal.keep_folder();
                let mut is_applied = false;
                let save = || {
                    is_applied = true;
                    copy.map_or(Ok(()), Draft::save)
                };
                let check = || own_file.iter().try_for_each(HomeFile::ensure_unchanged);
                match apply::carry_out(paths, proposal, &consent, &Default::default(), args.wait, check, save)
                {
                    Err(error) if !is_applied => error.to_string(),
                    Ok(()) if !is_applied => break CommandError::new("the home does not have your text"),
                    done => return done,
                }
            }
            Err(error) => {
                if own.is_none() {
                    eprintln!(
                        "Relative paths lead into the home's copy here. To add a project, run `thermidor home-yaml --update` in the folder that has it, and edit from there."
                    );
                }
                error.to_string()
            }
        };

        if !can_ask() {
            break CommandError::new(message);
        }
        eprintln!("{message}");
        if !confirmed("Edit it again?")? {
            break CommandError::new("your changes are not applied");
        }
    };

    // Keep the draft, so that the person's edits are not lost.
    let (_, path) = draft.keep().map_err(refused)?;
    Err(error.with_hint(format!("your text is in {} until this machine restarts", path.display())))
}

pub fn terminal_only_error(text: &str) -> CommandError {
    CommandError::new(text).with_hint("run `thermidor edit` on a radiator")
}

/// Shows the plan for a text from the web page's editor, or applies it.
pub fn from_page(paths: &Paths, revision: u64, typed: &str, is_final: bool) -> Result<(), CommandError> {
    change_for_page(paths, is_final, takes_something_away, |declared| {
        if declared.revision != revision {
            return Err(
                CommandError::new(STALE_MESSAGE).with_hint("copy your changes, and open the editor again")
            );
        }
        edited_on_page(&declared.text, typed).map_err(|refusal| match refusal {
            EditRefusal::Unreadable { .. } => CommandError::new(refusal.to_string()),
            _ => terminal_only_error(&refusal.to_string()),
        })
    })
}

pub fn set_schedule(
    paths: &Paths,
    radiator: &RadiatorName,
    comfort: &ComfortSpec,
    revision: &str,
) -> Result<(), CommandError> {
    change_for_page(paths, true, is_beyond_heating, |declared| {
        let present = declared.spec.radiators.get(radiator).and_then(|room| room.comfort.as_ref());
        if present.is_some_and(|present| present != comfort && schedule_revision(present) != revision) {
            return Err(Refusal::from(PageRefusal::ScheduleHasChanged(radiator.clone())).into());
        }
        with_comfort(&declared.text, radiator.as_str(), comfort).ok_or_else(|| {
            terminal_only_error(&format!("{radiator} has no `comfort:` of its own in home.yaml"))
        })
    })
}

/// Whether a change does more than a schedule may. The kept files may differ from what runs, as after an upgrade, and
/// the family must not apply that difference with a schedule.
fn is_beyond_heating(change: &Change) -> bool {
    takes_something_away(change)
        || matches!(change.what.split('.').next(), Some("apps" | "services" | "volumes"))
}

/// A shared folder is refused, because the mounts of other apps would change with it.
pub fn remove_app(paths: &Paths, name: &ServiceName, is_final: bool) -> Result<(), CommandError> {
    let loses_data = |change: &Change| change.loses;
    change_for_page(paths, is_final, loses_data, |declared| {
        let app = declared.spec.services.get(name).and_then(|service| service.app.as_ref());
        if app.is_none_or(|app| app.is_folder) {
            return Err(Problem::new(ProblemCode::UnknownName, format!("the home has no app {name}")).into());
        }
        without_app(&declared.text, name.as_str()).ok_or_else(|| {
            terminal_only_error(&format!("other lines of home.yaml depend on those of {name}"))
        })
    })
}

/// Shows the plan for the text that `new_text` makes, or applies it. The text is read beside the files that the home
/// keeps, so nothing that has changed on this machine since gets in with it.
pub fn change_for_page(
    paths: &Paths,
    is_final: bool,
    is_refused: impl Fn(&Change) -> bool,
    new_text: impl FnOnce(&Declared) -> Result<String, CommandError>,
) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let declared = home_yaml::declared(&state)?;
    let text = new_text(declared)?;

    let home_copy = HomeCopy::of(paths, &state)?;
    let (_scratch, file) = home_copy.enter("run `thermidor edit` on a radiator")?;
    apply::validate_briefly(&file, &text)?;
    ensure_places_take_backups(&state, &declared.spec, &apply::validate(&file, &text)?.0)?;

    let own = if is_final { home_copy.own_file()? } else { None };
    let copy = own.as_deref().map(|file| Draft::of(file, &text)).transpose()?;
    let mut proposal = apply::Proposal::of(paths, &file, text.clone(), true)?;
    proposal.ensure_revision(declared.revision)?;
    if let Some(change) = proposal.difference.changes.iter().find(|change| is_refused(change)) {
        return Err(terminal_only_error(&format!("the page may not make this change: {change}")));
    }

    proposal.keep_folder();
    let consent = Consent { dry_run: !is_final, yes: true, keep_overrides: true };
    let save = || {
        if let Some(copy) = copy {
            copy.save()?;
        }
        if let Some(file) = &own {
            LocalFiles::of(&home_copy, file)?.catch_up()?;
            home_yaml::record_applied(paths, file, &text);
        }
        Ok(())
    };
    apply::carry_out(paths, proposal, &consent, &Default::default(), Wait::default(), || Ok(()), save)
}

/// Refuses a new, misspelt place, which would end a service's backups. A terminal only warns of it.
fn ensure_places_take_backups(state: &State, old: &HomeSpec, new: &HomeSpec) -> Result<(), CommandError> {
    let known = unusable_names(old, state);
    let mut unusable = unusable_names(new, state);
    unusable.retain(|it| known.iter().all(|old| old.service != it.service || old.target != it.target));
    let Some(first) = unusable.first() else { return Ok(()) };

    let places = state.friends_and_places().filter(|name| state.takes_backups(name));
    let places: Vec<_> = places.map(ToString::to_string).collect();
    let hint = if places.is_empty() {
        "`thermidor add backup` on a radiator sets the first place up".to_owned()
    } else {
        format!("check the spelling: the home has {}", listed(&places))
    };
    let text = format!("{} can't be backed up to {}; nothing was changed", first.service, first.target);
    Err(CommandError::new(text).with_hint(hint))
}

/// Whether a change loses data, or removes a radiator, a volume or a service's backups.
pub fn takes_something_away(change: &Change) -> bool {
    let steps: Vec<&str> = change.what.split('.').collect();
    change.loses
        || (change.kind == Kind::Removed
            && matches!(steps[..], ["radiators" | "volumes", _] | [_, _, "backup"]))
}

/// Opens a file in the person's editor, and returns its new text. As with git, the variable may have arguments.
fn run_editor(file: &Path) -> Result<String, CommandError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_changes_no_service() {
        let is_refused = |what: &str| {
            let (from, to, consequence) = Default::default();
            is_beyond_heating(&Change {
                kind: Kind::Changed,
                what: what.into(),
                from,
                to,
                consequence,
                loses: false,
            })
        };
        assert_eq!(
            ["radiators.salon.comfort", "services.notes.image", "apps.wiki"].map(is_refused),
            [false, true, true]
        );
    }
}
