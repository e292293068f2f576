//! Requests of the CLI about restores, turned into commands for the home.

use std::path::{Component, Path};
use thermidor_api::{CommandError, RestoreRequest};
use thermidor_backup::restic::SnapshotId;
use thermidor_model::backup::Subject;
use thermidor_model::backup_sources::path_on_radiator;
use thermidor_model::restore::{RestoreOptions, RestoreOrder};
use thermidor_model::{ServiceName, State};

/// Turns a request into the order that the home's state understands.
pub fn resolve_request(
    state: &State,
    service: &ServiceName,
    request: RestoreRequest,
) -> Result<RestoreOrder, CommandError> {
    Ok(match request {
        RestoreRequest::Begin { options } => {
            RestoreOrder::Begin { options: resolve_options(state, service, options)? }
        }
        RestoreRequest::Undo => RestoreOrder::Undo,
        RestoreRequest::Keep => RestoreOrder::Keep,
        RestoreRequest::Cancel => RestoreOrder::Cancel,
    })
}

/// Validates the options of a restore of the service itself, and adds the path that they imply.
pub(super) fn resolve_options(
    state: &State,
    service: &ServiceName,
    options: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let options = with_implied_path(state, service, options)?;
    match state.fetching_restore(service) {
        Some(waiting) => replace_waiting(state, service, &waiting.options, options),
        None => Ok(options),
    }
}

/// A service has one restore at a time. A waiting one gives way only to the same request, or to one that names a
/// backup for the same files.
fn replace_waiting(
    state: &State,
    service: &ServiceName,
    waiting: &RestoreOptions,
    mut options: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let is_same_kind = options.deleted_since_s.is_some() == waiting.deleted_since_s.is_some()
        && options.replace == waiting.replace;
    let is_same_part = options.path == waiting.path && (is_same_kind || !options.accepts_any_backup());
    let replaces_all = options.path.is_none() && options.snapshot.is_some();
    if !is_same_part && !replaces_all {
        let part = state.restored_part(service, waiting);
        return Err(CommandError::advised(
            format!("an earlier restore of {service}, of {part}, has to end or be cancelled first"),
            ": ",
            format!("run `thermidor restore {service} --cancel` to give it up"),
        ));
    }

    // The waiting restore may reach further back.
    if let (Some(since_s), Some(waiting_s)) = (&mut options.deleted_since_s, waiting.deleted_since_s) {
        *since_s = waiting_s.min(*since_s);
    }
    Ok(options)
}

fn with_implied_path(
    state: &State,
    service: &ServiceName,
    options: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let mut options = validate_request(state, service, options)?;
    if options.deleted_since_s.is_none() {
        if state.adds_to_new_data(service, &options) {
            options.path = state.mailboxes(service);
        }
        return Ok(options);
    }

    // A database's temporary files would come back too, so only for mail it is clear what is meant.
    options.path = options.path.or_else(|| state.mailboxes(service));
    if options.path.is_none() {
        return Err(CommandError::new(format!("--deleted-since needs a folder of {service}")).with_hint(
            format!(
                "give its path in the container: `thermidor restore {service} /PATH --deleted-since TIME`"
            ),
        ));
    }
    Ok(options)
}

/// Validates a request: the friend is known, the snapshot's name is well-formed, and the path is in a volume of the
/// service.
pub fn validate_request(
    state: &State,
    service: &ServiceName,
    mut options: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    if let Some(friend) = &options.from
        && !state.is_place(friend)
        && !state.friends.get(friend).is_some_and(|f| f.is_confirmed())
        && !(state.is_spread(friend) && state.spread_of(&Subject::Service(service.clone())).is_some())
    {
        return Err(CommandError::advised(
            format!("{friend} is not a friend or a place"),
            ": ",
            "`thermidor backup ls` shows where the backups are",
        ));
    }

    if let Some(id) = options.snapshot.as_deref().filter(|id| SnapshotId::new(id).is_none()) {
        return Err(CommandError::advised(
            format!("`{id}` is not a snapshot id"),
            ": ",
            format!("give 8 to 64 characters of 0-9 and a-f, as `thermidor backup ls {service}` shows them"),
        ));
    }

    let Some(path) = options.path.take() else { return Ok(options) };
    let path = path.trim_matches('/');
    let is_plain =
        !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
    if !is_plain {
        return Err(CommandError::advised(
            format!("`{path}` is not a folder of a volume"),
            ": ",
            "give VOLUME/FOLDER",
        ));
    }

    let volumes: Vec<&str> = state.volumes_of(service).map(|(name, _)| name.as_str()).collect();
    let first = path.split('/').next().unwrap_or_default();
    let names_volume = (volumes.contains(&first) || path_on_radiator(first).is_some()) && path.contains('/');
    options.path = match (names_volume, volumes.as_slice()) {
        (true, _) => Some(path.to_owned()),
        (false, [only]) => Some(format!("{only}/{path}")),
        (false, []) if !state.services.contains_key(service) => {
            return Err(CommandError::from(state.unknown_service(service)));
        }
        (false, []) => {
            return Err(CommandError::advised(
                format!("there is no service {service} with volumes"),
                ": ",
                "`thermidor service ls` lists the services",
            ));
        }
        (false, several) => {
            return Err(CommandError::advised(
                format!("{service} has several volumes"),
                ": ",
                format!("give VOLUME/FOLDER, with one of {}", several.join(", ")),
            ));
        }
    };
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};

    fn options_for(path: &str) -> RestoreOptions {
        RestoreOptions { path: Some(path.into()), ..RestoreOptions::default() }
    }

    #[test]
    fn a_path_is_one_of_a_volume_and_leads_nowhere_else() {
        let state = serving_home(3, 1);
        let path = |text: &str| {
            validate_request(&state, &mail(), options_for(text))
                .map(|w| w.path.unwrap())
                .map_err(|e| e.to_string())
        };
        assert_eq!(path("box/marie"), Ok("box/marie".into()));
        assert_eq!(path("/box/marie/"), Ok("box/marie".into()));

        let mistyped: ServiceName = "mial".parse().unwrap();
        let refused =
            validate_request(&state, &mistyped, options_for("marie")).map_err(|e| e.to_string()).unwrap_err();
        assert!(refused.starts_with("there is no service mial"), "{refused}");
        assert_eq!(path("marie/Maildir"), Ok("box/marie/Maildir".into()), "there is one volume only");
        for wrong in ["", "/", "box/../../etc", "..", "./marie"] {
            assert!(path(wrong).unwrap_err().contains("VOLUME/FOLDER"), "{wrong}");
        }
    }

    #[test]
    fn what_mail_had_is_merged_with_what_came_since_unless_another_state_is_named() {
        let mut state = serving_home(3, 1);
        let path = |state: &State, snapshot: Option<&str>, as_of_s| {
            let options = RestoreOptions {
                snapshot: snapshot.map(str::to_owned),
                as_of_s,
                ..RestoreOptions::default()
            };
            match resolve_request(state, &mail(), RestoreRequest::Begin { options })
                .map_err(|e| e.to_string())
                .unwrap()
            {
                RestoreOrder::Begin { options } => options.path,
                other => panic!("{other:?}"),
            }
        };

        let all = Some("box/boxes".to_owned());
        state.unrestored.insert(mail(), 900_000);
        assert_eq!(path(&state, None, None), None, "nobody knows how its files go together");
        let services = &mut state.declared.as_mut().unwrap().spec.services;
        services.insert(mail(), mail_on(box_volume()));
        assert_eq!((path(&state, None, None), path(&state, None, Some(899))), (all.clone(), all));
        assert_eq!((path(&state, Some("0123abcd"), None), path(&state, None, Some(900))), (None, None));
        state.unrestored.clear();
        assert_eq!(path(&state, None, None), None, "it has all");
    }

    #[test]
    fn deleted_files_are_restored_into_a_named_folder_or_all_mailboxes_once_every_radiator_knows_how() {
        let mut state = serving_home(3, 1);
        let path = |state: &State, path: Option<&str>| {
            let options =
                RestoreOptions { deleted_since_s: Some(9), path: path.map(Into::into), ..Default::default() };
            resolve_options(state, &mail(), options)
                .map(|options| options.path.unwrap())
                .map_err(|e| e.to_string())
        };

        assert_eq!(path(&state, None), Err("--deleted-since needs a folder of mail".into()));
        assert_eq!(path(&state, Some("box/.")), Ok("box/.".into()));
        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
        assert_eq!(path(&state, None), Ok("box/boxes".into()));
    }

    #[test]
    fn strangers_and_what_is_no_snapshot_are_named() {
        let state = serving_home(3, 1);
        let stranger = RestoreOptions { from: Some("alice".parse().unwrap()), ..options_for("box/x") };
        assert!(
            validate_request(&state, &mail(), stranger)
                .unwrap_err()
                .to_string()
                .contains("alice is not a friend")
        );

        let odd = RestoreOptions { snapshot: Some("latest".into()), ..options_for("box/x") };
        assert!(
            validate_request(&state, &mail(), odd)
                .unwrap_err()
                .text
                .contains("`latest` is not a snapshot id")
        );
    }
}
