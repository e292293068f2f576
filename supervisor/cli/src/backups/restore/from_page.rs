//! A restore that was requested on the web page. Its reader has no options to give, so only the result is printed;
//! the page itself shows what a restore waits for.

use super::{POLL_INTERVAL, moment_s, past_start_s, replaced_text, wait_until_visible};
use crate::apps::container_path::for_restore;
use thermidor_api::events::Wording;
use thermidor_api::page::action::in_field;
use thermidor_api::{CommandError, RestoreRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::restore::{RestoreOptions, RestoreStage};
use thermidor_model::{ProblemCode, ServiceName, State};

/// Merges a mailbox, a folder or a file with the present ones. `deleted_since` counts only without `as_of`.
pub fn restore_part(
    paths: &Paths,
    service: &ServiceName,
    part: &str,
    as_of: Option<&str>,
    deleted_since: Option<&str>,
) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let part = for_restore(paths, &state, service, part)?;
    let mut options = RestoreOptions {
        path: Some(state.path_of_part(service, &part).map_err(|e| CommandError::new(e.problem().text))?),
        ..RestoreOptions::default()
    };
    match as_of {
        Some(time) => options.as_of_s = Some(moment_s(time).map_err(|error| in_field("as_of", error))?),
        None => {
            let since_s = deleted_since.map(past_start_s).transpose();
            options.deleted_since_s = since_s.map_err(|error| in_field("deleted_since", error))?;
        }
    }

    let find = request::FindBackup { service: service.clone(), options: options.clone() };
    client::wait_for(paths, find).map_err(without_commands)?;
    carry_out(paths, service, RestoreRequest::Begin { options })
}

/// Sends a request, and waits until the restore has ended or makes no progress.
pub fn carry_out(paths: &Paths, service: &ServiceName, request: RestoreRequest) -> Result<(), CommandError> {
    let before: State = client::call(paths, request::State)?;
    let restore = request::Restore { service: service.clone(), request: request.clone() };
    client::call(paths, restore).map_err(without_commands)?;
    if let Some(replaced) = replaced_text(&before, service, &request) {
        println!("{replaced}");
    }
    wait_until_visible(paths, service, &request, &before)?;

    loop {
        if let Some(result) = result(&client::call(paths, request::State)?, service, &request) {
            println!("{}", result?);
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the final message or error of a restore, or `None` while the restore makes progress.
fn result(
    state: &State,
    service: &ServiceName,
    request: &RestoreRequest,
) -> Option<Result<String, CommandError>> {
    if matches!(request, RestoreRequest::Cancel) {
        return Some(Ok(format!("Nothing more is restored, and {service} goes on with what it has.")));
    }

    let Some(restore) = state.restores.get(service) else {
        if matches!(request, RestoreRequest::Keep) {
            return Some(Ok("The files that were set aside are deleted.".to_owned()));
        }
        let text = state.last_restore_event(service).map(|fact| Wording::of(fact).text).unwrap_or_default();
        return Some(if state.impossible_restore(service).is_some() {
            Err(CommandError::new(text))
        } else {
            Ok(text)
        });
    };

    if restore.stage == RestoreStage::Swapped {
        return Some(Ok(format!("{}.", restore.file_sets().describe(service))));
    }
    let waits = "The restore has to wait. Its card says for what, and lets you cancel it.";
    (!restore.error.is_empty()).then(|| Ok(waits.to_owned()))
}

/// Removes the hints that name commands, which the page's reader can't run. A lack of quorum keeps its hint.
fn without_commands(error: CommandError) -> CommandError {
    let problem = error.problem();
    match problem.code {
        ProblemCode::NoQuorum => error,
        ProblemCode::RestoreStuck => {
            CommandError::new("that backup may not be the one that you want, so nothing was restored")
                .with_hint("ask for what was deleted, or for an earlier time")
        }
        _ => CommandError::new(problem.text),
    }
}
