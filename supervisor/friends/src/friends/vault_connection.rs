//! Connects to a friend's vault with its pinned key, the recovery kit that it knows, and the home's upload limit.

use crate::places;
use crate::recovery_kit::{kit, kit_for, previous_kit};
use anyhow::Context as _;
use std::sync::LazyLock;
use thermidor_backup::place::{PlaceServer, Store};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault_connection::{VaultConnection, open};
use thermidor_model::backup::{FailureEnds, UploadLimit};
use thermidor_model::friends::Friend;
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_radiator::leader;
use thermidor_raft::Node;
use thermidor_transport::{
    ConnectError, DialError, Pin, Throttle, TransportKey, Uplink, VaultStream, dial_work,
};

const WORK_DIAL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// This radiator's line, which the uploads to all friends share.
static UPLINK: LazyLock<Uplink> = LazyLock::new(Uplink::default);

/// The key that must answer at a friend's addresses.
pub fn pinned_key(friend: &Friend) -> Pin {
    Pin::Key(TransportKey(friend.identity.transport.0))
}

/// What to append to the text of a failed connection to a friend that calls this home `there`. It is mostly empty. A
/// vault learns of a home only when its person confirms the pairing, so it can't tell a new friend from a removed one.
pub fn confirmation_hint(error: &DialError, there: &HomeName) -> String {
    if !error.0.iter().any(|(_, failed)| matches!(failed, ConnectError::NotKnown)) {
        return String::new();
    }
    format!(
        "; it may be waiting for its admin to confirm the pairing with `thermidor friend confirm {there}` there"
    )
}

/// Whether a connection that failed may succeed later without a person. A friend that is away returns, and one that has
/// not confirmed this home yet will. A friend that refuses or shows another key has to be asked.
pub fn how_failure_ends(error: &anyhow::Error) -> FailureEnds {
    let is_refusal =
        |failed: &ConnectError| matches!(failed, ConnectError::Stranger | ConnectError::Refused(_));
    match error.downcast_ref::<DialError>() {
        Some(DialError(all)) if all.iter().any(|(_, failed)| is_refusal(failed)) => FailureEnds::ByAPerson,
        _ => FailureEnds::ByItself,
    }
}

/// Connects to a place, or to a friend's vault by its pinned key, with the recovery kit that is known there.
pub async fn connect_to_vault(node: &Node, friend: &HomeName) -> anyhow::Result<VaultConnection> {
    let state = node.state().borrow();
    if state.is_place(friend) {
        let kits = Vec::from_iter(kit(node)?.into_iter().chain(previous_kit(node, &state)?));
        let place = places::open(node, &state, friend, &kits).await?;
        let throttle = (!matches!(place.store, Store::Folder(_))).then(|| declared_throttle(node));
        let server = PlaceServer::open(place, Some(places::writer(&state)), throttle).await?;
        let mut connection = VaultConnection::to_place(server);
        // The place's heads are being signed again with the new kit.
        connection.read_only = state.accepts_only_old_kit(friend) && kits.first() == Some(&connection.kit);
        return Ok(connection);
    }

    let kit = kit_for(node, &state, friend)?.context("the home has no recovery kit")?;
    connect(&state, friend, &kit, declared_throttle(node)).await
}

/// A throttle that follows `backup.up` and the clock, also during an upload.
fn declared_throttle(node: &Node) -> Throttle {
    let states = node.state();
    UPLINK.throttle(move || {
        let state = states.borrow();
        let limits = &state.spec()?.backup_up;
        if limits.is_empty() {
            return None;
        }
        UploadLimit::lowest(limits, leader::now().minute_of_day)
    })
}

/// Connects to a friend's vault with a given kit, which the friend may not have confirmed yet. The connection is meant
/// for keys, and has no speed limit.
pub async fn connect_with_kit(
    state: &State,
    friend: &HomeName,
    kit: &Kit,
) -> anyhow::Result<VaultConnection> {
    connect(state, friend, kit, Throttle::unlimited()).await
}

async fn connect(
    state: &State,
    friend: &HomeName,
    kit: &Kit,
    throttle: Throttle,
) -> anyhow::Result<VaultConnection> {
    let known = confirmed_friend(state, friend)?;
    let connection =
        open(&known.identity.addresses, kit, state.generation, pinned_key(known), throttle).await?;
    anyhow::ensure!(
        connection.vault == *friend,
        "the vault of {friend} now calls itself {}",
        connection.vault
    );
    Ok(connection)
}

/// Connects to a friend's vault, to work on the friend's jobs.
pub async fn connect_for_work(node: &Node, friend: &HomeName) -> anyhow::Result<VaultStream> {
    let state = node.state().borrow();
    let kit = kit_for(node, &state, friend)?.context("the home has no recovery kit")?;
    let known = confirmed_friend(&state, friend)?;
    let own = super::transport_identity(&kit, &state)?;
    Ok(dial_work(&known.identity.addresses, &own, pinned_key(known), WORK_DIAL_TIMEOUT).await?)
}

/// Returns the friend of that name, or an error if there is no such confirmed friend.
pub fn confirmed_friend<'a>(state: &'a State, friend: &HomeName) -> anyhow::Result<&'a Friend> {
    let known = state.friends.get(friend).filter(|known| known.is_confirmed());
    known.ok_or_else(|| {
        thermidor_api::CommandError::advised(
            format!("{friend} is not a friend"),
            ": ",
            "`thermidor friend ls` lists all friends",
        )
        .into()
    })
}
