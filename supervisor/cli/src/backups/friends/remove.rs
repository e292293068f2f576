//! `friend rm`: shows which backups each home loses, asks, then removes the friend or the backups it left here.

use super::friends;
use crate::console::output::{local_time, time_or_dash};
use crate::console::question::ensure_confirmed;
use thermidor_api::format::bytes;
use thermidor_api::friends::{FriendLine, FriendList, HeldShares, RemovedFriendLine};
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::{Command, Outcome, Proposal, State};

pub(super) fn main(paths: &Paths, home: &HomeName, delete_data: bool, yes: bool) -> Result<(), CommandError> {
    let list = friends(paths, true)?;
    let target = RemovalTarget::of(&list, home, delete_data)?;
    let state = client::call(paths, request::State)?;
    if !yes && matches!(target, RemovalTarget::Friend(..)) {
        ensure_removable(&state, home)?;
    }

    if state.spec().and_then(|spec| spec.gateway.as_ref()).is_some_and(|gateway| gateway.via == *home) {
        eprintln!(
            "{home} is this home's gateway: without it, the internet no longer reaches the mail, web sites and vault here."
        );
    }
    if state.is_gateway_of(home) && state.friends.contains_key(home) {
        eprintln!(
            "This home is the gateway of {home}: without it, the internet no longer reaches the mail, web sites and vault there."
        );
    }
    if let Some(warning) = held_mail(&state, home) {
        eprintln!("{warning}");
    }

    if !yes {
        for line in target.lost(list.vault_error.as_deref()) {
            eprintln!("{line}");
        }
        let flag = if delete_data { " --delete-data" } else { "" };
        let hint = format!("`thermidor friend rm {home}{flag} --yes` does it without asking");
        ensure_confirmed(target.question(), Some(&hint))?;
    }

    client::call(paths, request::RemoveFriend { home: home.clone(), delete_data })?;
    eprintln!("{}", target.done());
    Ok(())
}

/// Fails if the home would refuse the removal, so that nobody is asked to confirm it in vain.
fn ensure_removable(state: &State, home: &HomeName) -> Result<(), CommandError> {
    let command = Command::RemoveFriend { home: home.clone(), delete_data: false };
    match state.clone().apply(&Proposal { at_ms: unix_ms(), command }) {
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}

/// Returns a warning if the friend may hold mail for this home. The record of a holder outlasts `held_by`, and so
/// may the mail that waits there.
fn held_mail(state: &State, home: &HomeName) -> Option<String> {
    let is_named = state.mail_services().any(|(_, settings)| settings.features.held_by.contains(home));
    let has_held = state.mail.values().any(|records| records.holding.held_by.contains_key(home));
    (is_named || has_held).then(|| {
        format!(
            "{home} may hold the only copy of mail for this home, and that mail is lost. To keep it, first remove \
             {home} from `held_by` and from the MX records, and have {home} check its queue."
        )
    })
}

/// The row of `friend ls` for a friend that was removed and whose backups are still here.
pub(super) fn row(line: &RemovedFriendLine) -> [String; 7] {
    let state = if line.deleting {
        "removed; its backups are being deleted".to_owned()
    } else {
        format!("removed; its backups are still here: `thermidor friend rm {} --delete-data`", line.home)
    };
    let none = || "-".to_owned();
    [line.home.clone(), state, none(), line.used_bytes.map_or_else(none, bytes), none(), none(), none()]
}

/// What is removed.
enum RemovalTarget<'a> {
    /// The friend and, if true, also its backups here.
    Friend(&'a FriendLine, bool),
    /// The backups of a friend that was removed before.
    Left(&'a RemovedFriendLine),
}

impl<'a> RemovalTarget<'a> {
    fn of(list: &'a FriendList, home: &HomeName, delete_data: bool) -> Result<Self, CommandError> {
        if let Some(line) = list.items.iter().find(|line| line.home == home.as_str()) {
            return Ok(Self::Friend(line, delete_data));
        }

        let unknown = || {
            let problem = list.vault_error.as_deref().map(|reason| format!("; {reason}")).unwrap_or_default();
            CommandError::new(format!("{home} is not a friend{problem}"))
                .with_hint("`thermidor friend ls` lists all friends")
        };
        let left = list.removed.iter().find(|line| line.home == home.as_str()).ok_or_else(unknown)?;
        if !delete_data {
            return Err(CommandError::new(format!(
                "{home} is already removed; its backups are still here ({})",
                left.used_bytes.map_or_else(|| "of unknown size".into(), bytes)
            ))
            .with_hint(format!("`thermidor friend rm {home} --delete-data` deletes them")));
        }
        Ok(Self::Left(left))
    }

    /// Returns one sentence for each thing that is lost.
    fn lost(&self, vault_trouble: Option<&str>) -> Vec<String> {
        match self {
            Self::Friend(line, delete_data) => {
                let shares = line.shares.iter().map(|shares| remaining_shares_text(&line.home, shares));
                let mut sentences = vec![our_backups_text(line)];
                sentences.extend(shares);
                sentences.push(their_backups_text(line, *delete_data, vault_trouble));
                sentences
            }
            Self::Left(line) => {
                let size = line.used_bytes.map(|used| format!(" ({})", bytes(used))).unwrap_or_default();
                vec![format!("The backups of {} here{size} are deleted for good.", line.home)]
            }
        }
    }

    fn question(&self) -> &'static str {
        match self {
            Self::Friend(_, false) => "Remove this friend?",
            Self::Friend(_, true) => "Remove this friend and delete its backups here?",
            Self::Left(_) => "Delete them?",
        }
    }

    fn done(&self) -> String {
        let (home, deleted) = match self {
            Self::Friend(line, deleted) => (&line.home, *deleted),
            Self::Left(line) => (&line.home, true),
        };
        let mut text = match self {
            Self::Friend(..) => {
                format!("{home} is no longer a friend. Remove it from every `backup: to:` in home.yaml.")
            }
            Self::Left(_) => String::new(),
        };

        if deleted {
            text.push_str(&format!(
                " The vault is deleting the backups of {home}; `thermidor friend ls` shows what is left."
            ));
        } else {
            text.push_str(&format!(
                " Its backups here, if any, are kept; `thermidor friend rm {home} --delete-data` deletes them."
            ));
        }
        text.trim_start().to_owned()
    }
}

fn our_backups_text(line: &FriendLine) -> String {
    match line.newest_there_ms {
        Some(at) => format!(
            "This home loses access to its backups at {}; the last one is from {}.",
            line.home,
            local_time(at)
        ),
        None => format!("This home has no backup at {}.", line.home),
    }
}

fn remaining_shares_text(friend: &str, HeldShares { subject, others, needed }: &HeldShares) -> String {
    format!(
        "Without {friend}, {others} friends have their shares of {subject}; a restore needs {needed}, and a new backup {}. \
         Put another friend in its place in `spread:`.",
        needed + 1
    )
}

fn their_backups_text(line: &FriendLine, delete_data: bool, vault_trouble: Option<&str>) -> String {
    let home = &line.home;
    let consequence = if delete_data {
        "They are deleted for good; pairing again does not bring them back."
    } else {
        "It loses access to them. They stay on this home's disks until you add --delete-data, and it can use them \
         again after pairing again."
    };
    match line.used_bytes {
        Some(0) => format!("{home} has no backups here."),
        Some(used) => {
            format!(
                "{home} has {} of backups here, the last one from {}. {consequence}",
                bytes(used),
                time_or_dash(line.newest_here_ms)
            )
        }
        None => {
            let reason = vault_trouble.map(|reason| format!(" ({reason})")).unwrap_or_default();
            format!("It is unknown whether {home} has backups here{reason}. {consequence}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn friend(used_bytes: Option<u64>) -> FriendLine {
        FriendLine {
            home: "alice".into(),
            confirmed: true,
            generation: 1,
            used_bytes,
            ..FriendLine::default()
        }
    }

    fn list() -> FriendList {
        let left =
            |home: &str, used_bytes, deleting| RemovedFriendLine { home: home.into(), used_bytes, deleting };
        FriendList {
            items: vec![friend(Some(3 << 30))],
            invitation: None,
            vault_error: None,
            removed: vec![left("bob", Some(2 << 30), false), left("carol", None, true)],
        }
    }

    fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    #[test]
    fn the_loss_of_held_mail_is_told_also_after_held_by_was_removed() {
        let mut state = State::default();
        let records = state.mail.entry("mail".parse().unwrap()).or_default();
        records.holding.held_by.insert(home("alice"), Default::default());
        assert!(held_mail(&state, &home("alice")).unwrap().contains("that mail is lost"));
        assert_eq!(held_mail(&state, &home("bob")), None);
    }

    #[test]
    fn what_happens_to_a_friends_backups_is_shown_before_and_after() {
        let list = list();
        let kept = RemovalTarget::of(&list, &home("alice"), false).unwrap();
        let lost = kept.lost(None).join("\n");
        assert!(
            lost.contains("alice has 3.0 GiB of backups here") && lost.contains("stay on this home's disks"),
            "{lost}"
        );
        assert!(
            kept.done().contains("`thermidor friend rm alice --delete-data` deletes them"),
            "{}",
            kept.done()
        );
        let deleted = RemovalTarget::of(&list, &home("alice"), true).unwrap();
        let lost = deleted.lost(None).join("\n");
        assert!(lost.contains("alice has 3.0 GiB of backups") && lost.contains("deleted for good"), "{lost}");
        assert_eq!(deleted.question(), "Remove this friend and delete its backups here?");
        assert!(deleted.done().contains("is deleting the backups of alice"), "{}", deleted.done());
        let unknown = their_backups_text(&friend(None), true, Some("vault runs nowhere"));
        assert!(unknown.contains("here (vault runs nowhere). They are deleted"), "{unknown}");
        assert_eq!(their_backups_text(&friend(Some(0)), true, None), "alice has no backups here.");
    }

    #[test]
    fn of_a_friend_that_was_removed_before_only_the_backups_can_be_deleted() {
        let list = list();
        let error = RemovalTarget::of(&list, &home("bob"), false).err().unwrap();
        assert!(error.to_string().contains("(2.0 GiB)"), "{error}");
        assert!(error.hint.as_ref().unwrap().contains("friend rm bob --delete-data"), "{error:?}");
        let left = RemovalTarget::of(&list, &home("bob"), true).unwrap();
        assert_eq!(left.lost(None), ["The backups of bob here (2.0 GiB) are deleted for good."]);
        assert!(left.done().starts_with("The vault is deleting the backups of bob"), "{}", left.done());
        let error = RemovalTarget::of(&list, &home("dora"), true).err().unwrap().text;
        assert!(error.contains("dora is not a friend"), "{error}");
        let rows: Vec<_> = list.removed.iter().map(row).collect();
        assert!(rows[0][1].contains("friend rm bob --delete-data") && rows[0][3] == "2.0 GiB", "{rows:?}");
        assert_eq!(
            (rows[1][1].as_str(), rows[1][3].as_str()),
            ("removed; its backups are being deleted", "-")
        );
    }
}
