//! The list for `friend ls`: every friend, whether it is reachable now, how much space is lent, and the last backup in
//! each direction.

use super::vault_connection::{confirmation_hint, pinned_key};
use super::vaults::vault_status;
use super::{transport_identity, vault_of};
use crate::recovery_kit::kit_for;
use futures::future::join_all;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::friends::{FriendLine, FriendList, HeldShares, InvitationLine};
use thermidor_host::paths::Paths;
use thermidor_model::friends::Friend;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::state::State;
use thermidor_raft::Node;
use thermidor_transport::{OwnCertificate, dial_vault};

/// Time limit for each address of a friend.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);

/// Whether a friend is reachable, and a sentence about it.
type Reach = (Option<bool>, String);

/// Lists all friends. With `should_contact`, each friend and the home's own vault are contacted.
pub async fn list(node: &Node, paths: &Paths, should_contact: bool) -> Result<FriendList, CommandError> {
    let state = node.state().borrow();
    let vault = if should_contact { vault_status(node, paths, &state).await } else { None };
    let (status, vault_error) = match vault {
        Some(Ok(status)) => (Some(status), None),
        Some(Err(error)) => (None, Some(error.to_string())),
        None => (None, None),
    };

    let own_identity = |home: &HomeName| {
        let kit = kit_for(node, &state, home)?;
        kit.map(|kit| transport_identity(&kit, &state)).transpose()
    };
    let identities: anyhow::Result<Vec<_>> = state.friends.keys().map(own_identity).collect();
    let identities = identities.map_err(|e| CommandError::new(format!("{e:#}")))?;
    let checks = state.friends.iter().zip(&identities).map(|((home, friend), own)| {
        let own = if should_contact { own.as_ref() } else { None };
        check_reach(friend, state.name_at(home), own)
    });
    let reached = join_all(checks).await;

    let terms = vault_of(&state).map(|(_, _, settings)| settings);
    let lines = state.friends.iter().zip(reached).map(|((home, friend), (reachable, reach))| {
        let reported = status.as_ref().and_then(|status| status.friends.get(home));
        let lent = match terms {
            Some(settings) if friend.is_confirmed() => Some(settings.terms(home).0),
            _ => None,
        };
        FriendLine {
            home: home.to_string(),
            addresses: friend.identity.addresses.clone(),
            words: friend.words.clone(),
            confirmed: friend.is_confirmed(),
            generation: friend.identity.generation,
            claims: friend.claimed_generation,
            kit_claims: friend.kit_claims.iter().map(|claim| claim.words.clone()).collect(),
            reachable,
            reach,
            lent_bytes: lent,
            used_bytes: reported.map(|reported| reported.used),
            waiting_bytes: reported.map(|reported| reported.waiting),
            last_seen_ms: reported.and_then(|reported| reported.last_seen),
            newest_here_ms: reported.and_then(|reported| reported.newest),
            newest_there_ms: newest_there(&state, home),
            proven_there_ms: proven_there(&state, home),
            shares: state.spread_without(home).into_iter().map(HeldShares::from).collect(),
        }
    });

    let invitation = invitation_line(&state);
    let removed = super::remove::left_backups(&state, status.as_ref());
    Ok(FriendList { items: lines.collect(), invitation, vault_error, removed })
}

/// The pairing code that the home has given out, if there is one.
fn invitation_line(state: &State) -> Option<InvitationLine> {
    let open = state.pairing.as_ref()?;
    let failure = super::pairing::recorded_refusal(state, open.id);
    Some(InvitationLine {
        id: open.id,
        until_ms: open.expires_ms,
        burnt: open.burnt,
        refusal: failure.as_ref().map(|it| it.text.clone()),
        hint: failure.and_then(|it| it.advice),
    })
}

/// When the newest backup in a friend's vault was made.
fn newest_there(state: &State, home: &HomeName) -> Option<UnixMs> {
    state.backups.values().filter_map(|records| records.get(home)?.made).max()
}

/// The oldest among the last proofs of the backups at a friend: everything there was proved to be readable since then.
fn proven_there(state: &State, home: &HomeName) -> Option<UnixMs> {
    let records: Vec<_> = state.backups.values().filter_map(|records| records.get(home)).collect();
    let proven: Option<Vec<UnixMs>> = records.iter().map(|record| record.proven).collect();
    proven?.into_iter().min()
}

/// Dials a friend, unless `own` is `None`. `there` is what the friend calls this home.
async fn check_reach(friend: &Friend, there: Option<&HomeName>, own: Option<&OwnCertificate>) -> Reach {
    if !friend.is_confirmed() {
        return (None, "not confirmed".into());
    }
    if friend.identity.addresses.is_empty() {
        return (None, "lends nothing".into());
    }
    let Some(own) = own else { return (None, "not checked".into()) };

    let addresses = &friend.identity.addresses;
    let dial = |addresses| dial_vault(addresses, own, pinned_key(friend), DIAL_TIMEOUT);
    match dial(addresses).await {
        Ok(to) if to.welcome.read_only => (
            Some(true),
            "reachable, but read-only until somebody there confirms the recovery of this home".into(),
        ),
        // A later address may only have been faster.
        Ok(to) if to.address != addresses[0] && dial(&addresses[..1]).await.is_err() => {
            (Some(true), format!("reachable at {}, but not at {}", to.address, addresses[0]))
        }
        Ok(_) => (Some(true), "reachable".into()),
        Err(error) => {
            let hint = there.map(|there| confirmation_hint(&error, there)).unwrap_or_default();
            (Some(false), format!("{error}{hint}"))
        }
    }
}
