//! Removed friends: what they have left in the vault, and its deletion.

use super::vault_of;
use super::vaults::{VaultUnknown, vault_status};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::CommandError;
use thermidor_api::friends::RemovedFriendLine;
use thermidor_backup::vault_process::Status;
use thermidor_host::paths::Paths;
use thermidor_model::Command;
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_raft::Node;

/// The command that removes a friend. A home that is not a friend must have data in the vault: otherwise a mistyped
/// name would delete the data of a later friend.
pub async fn removal_command(
    node: &Node,
    paths: &Paths,
    state: &State,
    home: HomeName,
    delete_data: bool,
) -> Result<Command, CommandError> {
    if state.friends.contains_key(&home) || !delete_data {
        // If nothing is lent, there is nothing to delete, now or later.
        let delete_data = delete_data && vault_of(state).is_some();
        return Ok(Command::RemoveFriend { home, delete_data });
    }

    match vault_status(node, paths, state).await {
        Some(Ok(status)) => {
            ensure_has_left_data(&status, &home)?;
            Ok(Command::RemoveFriend { home, delete_data })
        }
        Some(Err(error)) => {
            let text = format!(
                "{home} is not a friend, and the vault does not report whether it has left data here"
            );
            Err(match error {
                VaultUnknown::NotRunning(vault) => CommandError::advised(
                    format!("{text}: {vault} is not running on any radiator"),
                    ": ",
                    format!("see `thermidor explain {vault}`"),
                ),
                error => CommandError::new(format!("{text}: {error}")),
            })
        }
        None => Err(CommandError::new(format!("{home} is not a friend, and this home has no vault"))),
    }
}

/// Checks that a home that is not a friend has left data in the vault.
fn ensure_has_left_data(status: &Status, home: &HomeName) -> Result<(), CommandError> {
    match &status.left {
        Some(left) if left.contains_key(home) => Ok(()),
        Some(_) => Err(CommandError::advised(
            format!("{home} is not a friend and has left no data here"),
            ": ",
            "`thermidor friend ls` lists those that have",
        )),
        None => Err(CommandError::advised(
            "the vault is still counting the data of removed friends",
            ": ",
            "try again in a moment",
        )),
    }
}

/// What removed friends have left, as the vault reports it. Data that is to be deleted is listed even while the vault
/// does not answer.
pub(super) fn left_backups(state: &State, status: Option<&Status>) -> Vec<RemovedFriendLine> {
    let reported: BTreeMap<&HomeName, u64> = status
        .and_then(|status| status.left.as_ref())
        .map(|left| left.iter().map(|(home, bytes)| (home, *bytes)).collect())
        .unwrap_or_default();
    let is_counted = status.is_some_and(|status| status.left.is_some());
    let mut homes: BTreeSet<&HomeName> = reported.keys().copied().collect();
    if !is_counted && vault_of(state).is_some() {
        homes.extend(state.parted.keys());
    }

    let line = |home: &HomeName| RemovedFriendLine {
        home: home.to_string(),
        used_bytes: reported.get(home).copied(),
        deleting: state.parted.contains_key(home),
    };
    homes.into_iter().filter(|home| !is_confirmed_friend(state, home)).map(line).collect()
}

fn is_confirmed_friend(state: &State, home: &HomeName) -> bool {
    state.friends.get(home).is_some_and(|friend| friend.is_confirmed())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    fn status(left: Option<&[(&str, u64)]>) -> Status {
        let left = left.map(|left| left.iter().map(|(name, bytes)| (home(name), *bytes)).collect());
        Status { version: Status::VERSION, friends: BTreeMap::new(), left }
    }

    #[test]
    fn backups_of_removed_friends_are_listed_with_their_deletion() {
        let mut state = State::default();
        state.parted.insert(home("bob"), 5);
        let line =
            |name: &str, used_bytes, deleting| RemovedFriendLine { home: name.into(), used_bytes, deleting };
        let reported = status(Some(&[("alice", 3), ("bob", 4)]));
        assert_eq!(
            left_backups(&state, Some(&reported)),
            [line("alice", Some(3), false), line("bob", Some(4), true)]
        );
        assert_eq!(left_backups(&state, Some(&status(Some(&[])))), [], "the vault has deleted it");
        // Without a vault nothing was ever stored.
        assert_eq!(left_backups(&state, None), []);
    }

    #[test]
    fn only_what_was_left_here_is_deleted_of_one_that_is_no_friend() {
        let reported = status(Some(&[("alice", 0)]));
        assert_eq!(ensure_has_left_data(&reported, &home("alice")), Ok(()));
        assert!(
            ensure_has_left_data(&reported, &home("alcie"))
                .unwrap_err()
                .to_string()
                .contains("has left no data here")
        );
        assert!(
            ensure_has_left_data(&status(None), &home("alice"))
                .unwrap_err()
                .to_string()
                .contains("try again")
        );
    }
}
