//! Connects to whatever has backups: a disk or server, a friend's vault, or all friends of a spread backup at once.

use super::vault_connection::{confirmation_hint, connect_to_vault, connect_with_kit, how_failure_ends};
use crate::recovery_kit::{kit, kit_for, previous_kit};
use anyhow::Context as _;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use thermidor_backup::place::{OwnPlace, PlaceServer, vault_copy_link};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::spread::{HolderAccess, SpreadServer, SpreadSetup};
use thermidor_backup::vault::Folder;
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_model::backup::Subject;
use thermidor_model::name::HomeName;
use thermidor_model::spread::SpreadRecord;
use thermidor_model::state::State;
use thermidor_raft::Node;
use thermidor_transport::DialError;

/// Every place that may have backups of a subject.
pub fn places_of(state: &State, subject: &Subject) -> Vec<HomeName> {
    let lenders = state.friends_and_places().filter(|name| state.takes_backups(name)).cloned();
    lenders.chain(state.spread_of(subject).map(|_| HomeName::spread())).collect()
}

/// Connects to a place from which a subject's backups can be read. `data` is this radiator's data folder.
pub async fn connect_to_place(
    node: &Node,
    data: &Path,
    subject: &Subject,
    place: &HomeName,
) -> anyhow::Result<VaultConnection> {
    let state = node.state().borrow();
    let lacks_data =
        |service| state.blocked_by_restore(service).is_some() || state.unrestored_since(service).is_some();

    // A copy of a vault that an earlier recovery has used can't tell whether the friend has something newer.
    if matches!(subject, Subject::Service(service) if lacks_data(service) && state.backup_check(service).is_none())
        && let Some(kit) = kit_for(node, &state, place)?
    {
        let link = vault_copy_link(data, place);
        if let Some(copy) =
            tokio::task::spawn_blocking(move || OwnPlace::in_vault_folder(&link, &kit)).await??
        {
            return Ok(VaultConnection::to_place(PlaceServer::open(copy, None, None).await?));
        }
    }

    if !state.is_spread(place) {
        return connect_to_vault(node, place).await;
    }
    let connection = connect_to_spread(node, data, &state, subject, None).await?;
    if let Some(spread) = connection.spread() {
        spread.ensure_readable()?;
    }
    Ok(connection)
}

/// Whether a spread backup still uses the previous kit. A new kit takes over when all friends of the backup have
/// confirmed it and it opens the repository.
pub fn keeps_old_kit(state: &State, subject: &Subject, record: &SpreadRecord) -> bool {
    record.present_holders().any(|(friend, _)| state.accepts_only_old_kit(friend))
        || record.head.is_some() && state.closed_to_new_kit().any(|closed| closed == subject)
}

/// The folder in each friend's vault that has the shares of a subject's spread backup.
pub fn spread_folder(state: &State, subject: &Subject) -> anyhow::Result<Folder> {
    let name = state.backup_folder_at(subject, &HomeName::spread());
    Folder::new(&name).with_context(|| format!("a vault can't have a folder `{name}`"))
}

/// How the server of a spread backup reaches one friend's vault.
pub fn holder_access(connection: &VaultConnection, data: &Path, folder: &Folder) -> HolderAccess {
    HolderAccess {
        at: connection.local_address(),
        home: connection.home.clone(),
        kit: connection.kit.clone(),
        read_only: connection.read_only,
        challenges: challenge_file(data, folder.as_str(), &connection.vault),
    }
}

/// Connects to the friends of a spread backup, however few of them answer. `new_kit` is tried where a friend may have
/// confirmed it before the home has recorded that.
pub async fn connect_to_spread(
    node: &Node,
    data: &Path,
    state: &State,
    subject: &Subject,
    new_kit: Option<&Kit>,
) -> anyhow::Result<VaultConnection> {
    let record = state.spread_of(subject).with_context(|| format!("{subject} has no spread backup"))?;
    let kit = if keeps_old_kit(state, subject, &record) { previous_kit(node, state)? } else { kit(node)? };
    let kit = kit.context("the home has no recovery kit")?;
    let folder = spread_folder(state, subject)?;
    let home = state.home.clone().context("this home is not created yet")?;

    let holders = record.holders.iter().filter(|(name, holder)| {
        !holder.is_former || record.needs_filling() && state.friends.contains_key(*name)
    });
    let attempts = holders.map(|(friend, _)| async move {
        let connected = match (connect_to_vault(node, friend).await, new_kit) {
            (Err(_), Some(new)) if state.accepts_only_old_kit(friend) => {
                connect_with_kit(state, friend, new).await
            }
            (connected, _) => connected,
        };
        (friend.clone(), connected)
    });

    let mut reached = BTreeMap::new();
    let mut friends = Vec::new();
    for (friend, connected) in join_all(attempts).await {
        let availability =
            connected.as_ref().map(|connection| holder_access(connection, data, &folder)).map_err(|error| {
                let there = state.name_at(&friend).unwrap_or(&home);
                let hint = error.downcast_ref::<DialError>().map(|error| confirmation_hint(error, there));
                (how_failure_ends(error), format!("is not available ({error:#}{})", hint.unwrap_or_default()))
            });
        reached.insert(friend, availability);
        friends.extend(connected);
    }

    let setup = SpreadSetup {
        home: home.clone(),
        generation: state.generation,
        kit: kit.clone(),
        folder,
        record,
        reached,
    };
    let server = SpreadServer::open(setup).await.context("opening a local port for the spread backup")?;
    Ok(VaultConnection::to_spread(server, friends, home, kit))
}

/// The file with the retention challenges for a folder in a friend's vault. It exists on this radiator alone: a
/// challenge that came back with a copy, an export or from another radiator could be asked a second time.
pub fn challenge_file(data: &Path, folder: &str, friend: &HomeName) -> PathBuf {
    data.join(thermidor_host::paths::BACKUP_FOLDER)
        .join("challenges")
        .join(friend.as_str())
        .join(format!("{folder}.json"))
}
