//! Requests of the CLI about restores, turned into commands for the home.

use std::path::{Component, Path};
use thermidor_api::{CommandError, RestoreRequest};
use thermidor_backup::restic::SnapshotId;
use thermidor_model::backup::Subject;
use thermidor_model::backup_sources::path_on_radiator;
use thermidor_model::restore::{RestoreOptions, RestoreOrder};
use thermidor_model::{ServiceName, State};

/// What a request stands for.
pub fn resolve_request(
    state: &State,
    service: &ServiceName,
    ask: RestoreRequest,
) -> Result<RestoreOrder, CommandError> {
    Ok(match ask {
        RestoreRequest::Begin { wish } => {
            RestoreOrder::Begin { wish: resolve_options(state, service, wish)? }
        }
        RestoreRequest::Undo => RestoreOrder::Undo,
        RestoreRequest::Keep => RestoreOrder::Keep,
        RestoreRequest::Cancel => RestoreOrder::Cancel,
    })
}

/// The options of a restore of the service itself: validated, and with the path that they imply.
pub(super) fn resolve_options(
    state: &State,
    service: &ServiceName,
    wish: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let wish = with_implied_path(state, service, wish)?;
    match state.fetching_restore(service) {
        Some(waiting) => in_place_of(state, service, &waiting.wish, wish),
        None => Ok(wish),
    }
}

/// A service has one restore at a time. A waiting one gives way only to the same request, or to one that names a backup
/// for the same files.
fn in_place_of(
    state: &State,
    service: &ServiceName,
    waiting: &RestoreOptions,
    mut wish: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let is_same_kind = wish.deleted_since_s.is_some() == waiting.deleted_since_s.is_some()
        && wish.replace == waiting.replace;
    let is_same_part = wish.path == waiting.path && (is_same_kind || !wish.is_open());
    let replaces_all = wish.path.is_none() && wish.snapshot.is_some();
    if !is_same_part && !replaces_all {
        let part = state.restored_part(service, waiting);
        return Err(CommandError::advised(
            format!("an earlier restore of {service}, of {part}, has to end or be cancelled first"),
            ": ",
            format!("run `thermidor restore {service} --cancel` to give it up"),
        ));
    }

    // The waiting one may look further back.
    if let (Some(since_s), Some(waiting_s)) = (&mut wish.deleted_since_s, waiting.deleted_since_s) {
        *since_s = waiting_s.min(*since_s);
    }
    Ok(wish)
}

fn with_implied_path(
    state: &State,
    service: &ServiceName,
    wish: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    let mut wish = validate_request(state, service, wish)?;
    if wish.deleted_since_s.is_none() {
        if state.adds_to_new_data(service, &wish) {
            wish.path = state.mailboxes(service);
        }
        return Ok(wish);
    }
    // A database's temporary files would come back too, so only for mail it is clear what is meant.
    wish.path = wish.path.or_else(|| state.mailboxes(service));
    if wish.path.is_none() {
        return Err(CommandError::new(format!("--deleted-since needs a folder of {service}")).with_hint(
            format!(
                "give its path in the container: `thermidor restore {service} /PATH --deleted-since TIME`"
            ),
        ));
    }
    Ok(wish)
}

/// Validates a request: the friend is known, the snapshot's name is well-formed, and the path is in a volume of the
/// service.
pub fn validate_request(
    state: &State,
    service: &ServiceName,
    mut wish: RestoreOptions,
) -> Result<RestoreOptions, CommandError> {
    if let Some(friend) = &wish.from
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
    if let Some(id) = wish.snapshot.as_deref().filter(|id| SnapshotId::new(id).is_none()) {
        return Err(CommandError::advised(
            format!("`{id}` is not a snapshot id"),
            ": ",
            format!("give 8 to 64 characters of 0-9 and a-f, as `thermidor backup ls {service}` shows them"),
        ));
    }
    let Some(path) = wish.path.take() else { return Ok(wish) };
    let path = path.trim_matches('/');
    let plain =
        !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
    if !plain {
        return Err(CommandError::advised(
            format!("`{path}` is not a folder of a volume"),
            ": ",
            "give VOLUME/FOLDER",
        ));
    }
    let volumes: Vec<&str> = state.volumes_of(service).map(|(name, _)| name.as_str()).collect();
    let first = path.split('/').next().unwrap_or_default();
    let named = (volumes.contains(&first) || path_on_radiator(first).is_some()) && path.contains('/');
    wish.path = match (named, volumes.as_slice()) {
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
    Ok(wish)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};

    fn wish(path: &str) -> RestoreOptions {
        RestoreOptions { path: Some(path.into()), ..RestoreOptions::default() }
    }

    #[test]
    fn a_path_is_one_of_a_volume_and_leads_nowhere_else() {
        let state = serving_home(3, 1);
        let path = |text: &str| {
            validate_request(&state, &mail(), wish(text)).map(|w| w.path.unwrap()).map_err(|e| e.to_string())
        };
        assert_eq!(path("box/marie"), Ok("box/marie".into()));
        assert_eq!(path("/box/marie/"), Ok("box/marie".into()));
        let mistyped: ServiceName = "mial".parse().unwrap();
        let refused =
            validate_request(&state, &mistyped, wish("marie")).map_err(|e| e.to_string()).unwrap_err();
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
            let wish = RestoreOptions {
                snapshot: snapshot.map(str::to_owned),
                as_of_s,
                ..RestoreOptions::default()
            };
            match resolve_request(state, &mail(), RestoreRequest::Begin { wish })
                .map_err(|e| e.to_string())
                .unwrap()
            {
                RestoreOrder::Begin { wish } => wish.path,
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
            let wish =
                RestoreOptions { deleted_since_s: Some(9), path: path.map(Into::into), ..Default::default() };
            resolve_options(state, &mail(), wish).map(|wish| wish.path.unwrap()).map_err(|e| e.to_string())
        };
        assert_eq!(path(&state, None), Err("--deleted-since needs a folder of mail".into()));
        assert_eq!(path(&state, Some("box/.")), Ok("box/.".into()));
        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
        assert_eq!(path(&state, None), Ok("box/boxes".into()));
    }

    #[test]
    fn strangers_and_what_is_no_snapshot_are_named() {
        let state = serving_home(3, 1);
        let stranger = RestoreOptions { from: Some("alice".parse().unwrap()), ..wish("box/x") };
        assert!(
            validate_request(&state, &mail(), stranger)
                .unwrap_err()
                .to_string()
                .contains("alice is not a friend")
        );
        let odd = RestoreOptions { snapshot: Some("latest".into()), ..wish("box/x") };
        assert!(
            validate_request(&state, &mail(), odd)
                .unwrap_err()
                .text
                .contains("`latest` is not a snapshot id")
        );
    }
}
