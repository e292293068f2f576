//! `thermidor page-deed`: carries out what a button of the web page stands for.

use crate::arguments::{refused, usage_error};
use crate::backups::restore::from_page;
use crate::change::add::{backup, store_page};
use crate::change::{edit, notify};
use crate::mail::accounts;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use thermidor_api::page::action::PageAction;
use thermidor_api::{CommandError, RestoreRequest};
use thermidor_host::paths::Paths;
use thermidor_model::restore::RestoreOptions;

/// Standard input is a socket, which brings the action and takes the result. `run` runs a command line.
pub fn main(
    paths: &Paths,
    run: impl FnOnce(Vec<String>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let channel = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned().map_err(refused)?);
    // The command must not inherit the daemon's priority.
    rustix::process::setpriority_process(None, 0).map_err(refused)?;

    let result = match serde_json::from_reader(std::io::BufReader::new(&channel)).map_err(refused)? {
        PageAction::Edit { revision, text, apply } => edit::from_page(paths, revision, &text, apply),
        PageAction::SetSchedule { radiator, comfort, revision } => {
            edit::set_schedule(paths, &radiator, &comfort, &revision)
        }
        PageAction::RemoveApp { service, apply } => edit::remove_app(paths, &service, apply),
        PageAction::SearchStores { text } => store_page::search(paths, &text),
        PageAction::ShowOffer { id } => store_page::offer(paths, &id),
        PageAction::AddApp { order, apply } => store_page::add(paths, *order, apply),
        PageAction::AddMailAccount { service, account, password } => {
            accounts::add_from_page(paths, service, account, password)
        }
        PageAction::AddBackup { service, place } => backup::from_page(paths, &service, &place),
        PageAction::SetNtfy { url, token } => notify::set_ntfy(paths, url, token),
        PageAction::Restore { service, path, as_of, deleted_since } => {
            from_page::restore_part(paths, &service, &path, as_of.as_deref(), deleted_since.as_deref())
        }
        PageAction::RestoreSnapshot { service, snapshot } => {
            let options = RestoreOptions { snapshot: Some(snapshot), ..RestoreOptions::default() };
            from_page::carry_out(paths, &service, RestoreRequest::Begin { options })
        }
        PageAction::UndoRestore { service } => from_page::carry_out(paths, &service, RestoreRequest::Undo),
        PageAction::KeepRestore { service } => from_page::carry_out(paths, &service, RestoreRequest::Keep),
        PageAction::CancelRestore { service } => {
            from_page::carry_out(paths, &service, RestoreRequest::Cancel)
        }
        action => run(["thermidor".to_owned()].into_iter().chain(action.arguments()).collect()),
    };

    serde_json::to_writer(&channel, &result).map_err(refused)
}

pub fn wrong_usage(error: clap::Error) -> CommandError {
    let text = error.to_string();
    let first = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
    usage_error(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::Parser;
    use serde_json::json;

    #[test]
    fn every_action_is_a_command() {
        let kinds = "target follow-schedule set-mode set-heat off on test-sensors start stop restart move check-update \
                     add-mail-account add-backup set-ntfy keep-restore cancel-restore restore-snapshot \
                     update undo-update back-up restore undo-restore check-mail retry-queue show-imports \
                     test-notifications doctor revoke edit search-stores show-offer add-app";
        for kind in kinds.split(' ') {
            let all = json!({
                "do": kind, "radiator": "salon", "service": "post", "celsius": 20.5, "until": "2h", "mode": "away",
                "password": "sesame", "place": "disk", "url": "sesame", "token": "sesame",
                "on": true, "power_off": true, "path": "-a b", "as_of": "3d", "account": "marie", "who": "-7",
                "snapshot": "0123abcd", "revision": 1, "text": "", "apply": false, "id": "-a", "order": { "id": "notes", "name": "-b" },
            });
            let action: PageAction = serde_json::from_value(all).unwrap();
            assert!(!action.command().contains("sesame"), "the events show this command");
            let parsed = Cli::try_parse_from(["thermidor".to_owned()].into_iter().chain(action.arguments()));
            assert!(parsed.is_ok(), "{}: {}", action.command(), parsed.unwrap_err());
        }
    }
}
