//! What the commands for backups say about a place (a disk, a server or a bucket): that it keeps versions, that it is
//! away on purpose, or what to do about its failure.

use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::backup::Subject;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;

/// The warning that follows the name of a bucket that keeps versions.
pub const KEEPS_VERSIONS: &str = "\
keeps old versions, so deleted backups stay stored and billed there. Give the bucket two lifecycle rules: one that \
deletes noncurrent versions after some days (at Backblaze: \"Keep only the last version\"), and one that aborts incomplete \
multipart uploads.";

/// Whether a place is a bucket that keeps versions. Returns `None` if the place can't be queried. The task that
/// follows reports any failure.
pub fn keeps_versions(paths: &Paths, state: &State, name: &HomeName) -> Option<bool> {
    let Some(place) = state.backup_place(name).filter(|it| matches!(it.address.kind(), PlaceKind::S3 { .. }))
    else {
        return Some(false);
    };
    // The test would claim a bucket that has no backups.
    if !state.has_backups_at(name) {
        return None;
    }

    let test = request::PreparePlace { name: name.clone(), place: Box::new(place.clone()), password: None };
    client::wait_for(paths, test).ok().map(|tested| tested.keeps_versions)
}

/// Returns the places at which a deletion may not be for good, each with a sentence that says so.
pub fn versioned_places<'a>(
    paths: &Paths,
    places: &[&'a str],
) -> Result<Vec<(&'a str, String)>, CommandError> {
    let state: State = client::call(paths, request::State)?;
    let note = |place: &&'a str| match keeps_versions(paths, &state, &HomeName::new(*place).ok()?) {
        Some(false) => None,
        Some(true) => Some((*place, format!("{place} {KEEPS_VERSIONS}"))),
        None => {
            Some((*place, format!("It is not known whether {place} keeps old versions of deleted files.")))
        }
    };
    Ok(places.iter().filter_map(note).collect())
}

/// Returns the result of `backup run` or `backup check`. The `unusable` tasks could not be started, and the
/// `failed` ones were started. Unless a person has named it, a disk that is away on purpose fails nothing as long as
/// another disk stands in for it.
pub fn conclude(
    paths: &Paths,
    mut unusable: Vec<String>,
    failed: &[(Subject, HomeName)],
    is_place_named: bool,
) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let mut away = Vec::new();
    let mut hint = None;
    for (subject, name) in failed {
        let is_away = |disk| state.is_away_in_turn(subject, disk);
        if !is_place_named && is_away(name) && !state.disks_in_turn(name).into_iter().all(is_away) {
            away.push(name);
            continue;
        }

        unusable.push(format!("{subject} at {name}"));
        let fault = state.backup_record(subject, name).failure.and_then(|failure| failure.place_fault);
        hint = hint.or(fault.zip(state.backup_place(name)).map(|(fault, place)| fault.remedy(name, place)));
    }

    away.sort();
    away.dedup();
    for disk in away {
        eprintln!("{disk} is away, which is no failure: it takes turns with another disk.");
    }
    if unusable.is_empty() {
        return Ok(());
    }
    Err(CommandError { hint, ..CommandError::new(format!("failed: {}", unusable.join(", "))) })
}
