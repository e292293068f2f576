//! Pairs two homes: this home gives out a code and receives a guest, or is the guest itself with a code from the other
//! home. The result counts as a friend once both people have compared the words.

use super::{FRAME_TIMEOUT, introduction, own_addresses, vault_of};
use crate::recovery_kit::{ensure_kit, kit};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::events::Wording;
use thermidor_api::friends::{FriendInvitation, PairedHome};
use thermidor_backup::pairing::{
    self, Code, Introduction, IntroductionError, Invitation, Objection, Paired, PairingError,
};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::event::{Fact, FriendEvent};
use thermidor_model::friends::{ADDRESSES_MAX, FriendIdentity, PairingInvitation, PublicKey};
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_model::{Command, Outcome};
use thermidor_radiator::command_support::{
    COMMAND_TIMEOUT, propose_command, propose_command_at, record_event,
};
use thermidor_radiator::home_keys;
use thermidor_raft::Node;
use thermidor_transport::{are_private, dial_pairing};
use tokio::net::UnixStream;
use tracing::{info, warn};

/// Name of the secret that the code is stored as.
const CODE_SECRET: &str = "thermidor/pairing";

/// Time limit for each address of the home that gave out a code.
const DIAL_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest time for which a code is valid. It is meant for two people who are talking to each other.
const TTL_MAX_S: u64 = 7 * 86_400;

fn command_error(error: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!("{error:#}"))
}

/// Refuses a name of `--as` that no friend can have.
fn check_given_name(state: &State, name: Option<&HomeName>) -> Result<(), CommandError> {
    match name.and_then(|name| state.given_name_refusal(name)) {
        Some(refusal) => Err(refusal.problem().into()),
        None => Ok(()),
    }
}

/// Creates a code, if there is a vault that a friend can reach. `name` is what this home will call that friend.
pub async fn invite_friend(
    node: &Node,
    ttl_s: u64,
    name: Option<HomeName>,
) -> Result<FriendInvitation, CommandError> {
    let state = node.state().borrow();
    check_given_name(&state, name.as_ref())?;
    let Some((vault, _, _)) = vault_of(&state) else {
        return Err(CommandError::advised(
            "this home has no vault for a friend to connect to",
            ": ",
            "`thermidor add backup --to friend` sets one up",
        ));
    };
    let addresses = own_addresses(&state);
    if addresses.is_empty() {
        return Err(CommandError::advised(
            "no address is declared at which friends reach this home",
            ": ",
            format!("add `addresses` to the settings of {vault} in home.yaml"),
        ));
    }
    if ttl_s > TTL_MAX_S {
        return Err(CommandError::advised(
            "a code is valid for at most seven days",
            ": ",
            "give a shorter --ttl",
        ));
    }

    ensure_kit(node).await?;
    // The radiator that receives the guest has another clock.
    let now_ms = node.home_time_ms().await;
    let drawn = Invitation::generate(now_ms, ttl_s * 1000);
    let sealed =
        home_keys::seal(node, CODE_SECRET, drawn.code.to_string().as_bytes()).map_err(command_error)?;
    let id = rand::random();
    let invitation = PairingInvitation { id, sealed, expires_ms: drawn.until, burnt: false, name };
    propose_command_at(node, now_ms, Command::InviteFriend { invitation }).await?;

    let until_ms = unix_ms() + ttl_s * 1000;
    Ok(FriendInvitation { id, code: drawn.code.to_string(), until_ms, addresses })
}

/// Receives a guest that the vault forwards to this radiator.
pub(super) async fn receive_guest(node: &Node, stream: UnixStream) -> anyhow::Result<()> {
    let state = node.state().borrow();
    let (id, invitation) = open_invitation(node, &state)?;

    let Some(kit) = kit(node)? else {
        anyhow::bail!("a home tried to pair, but there is no recovery kit yet")
    };
    let own = introduction(&kit, &state, state.pairing.as_ref().and_then(|open| open.name.clone()))?;

    // Anybody can connect, so the members are asked for the time only if it decides whether a code is valid.
    let is_open = state.pairing.as_ref().is_some_and(|open| !open.burnt);
    let arrived_ms = if is_open { node.home_time_ms().await } else { unix_ms() };
    let arrived = Instant::now();
    let now_ms = move || arrived_ms + arrived.elapsed().as_millis() as u64;

    let has_guessed = &AtomicBool::new(false);
    let burn = async move || match node
        .propose_once_at(now_ms(), Command::BurnPairing { id }, within(COMMAND_TIMEOUT))
        .await
    {
        Ok(Outcome::Refused(_)) => Ok(false),
        Ok(_) => {
            has_guessed.store(true, Ordering::Relaxed);
            Ok(true)
        }
        Err(e) => Err(io::Error::other(e.to_string())),
    };

    let objection = objection(&state, &own);
    let paired =
        match pairing::host(stream, invitation, own.clone(), objection, burn, now_ms, FRAME_TIMEOUT).await {
            Ok(paired) => paired,
            Err(error) => {
                // Anybody can connect and claim a failure, but only one guest for each code has used its guess.
                // The person who gave out the code may wait on another radiator, or not at all, so the reason becomes
                // an event.
                if has_guessed.load(Ordering::Relaxed)
                    && let Some(reason) = error.failure()
                {
                    record_event(node, FriendEvent::PairingFailed { code_id: id, reason }).await;
                }
                return Err(error.into());
            }
        };

    let friend = own.name_for(&paired.friend);
    info!(%friend, "paired with another home");
    if let Err(error) = propose_command(node, meet_command(&own, &paired)).await {
        anyhow::bail!("paired with {friend}, but can't record it: {error}");
    }
    Ok(())
}

/// The invitation that was given out, and its id. Without one, a guest gets the same response as for an expired code.
fn open_invitation(node: &Node, state: &State) -> anyhow::Result<(u64, Invitation)> {
    let expired = Invitation { version: Invitation::VERSION, code: Code::generate(), until: 0 };
    let Some(open) = &state.pairing else { return Ok((0, expired)) };
    let code = Code::read(&home_keys::open(node, CODE_SECRET, &open.sealed)?)?;
    Ok((open.id, Invitation { version: Invitation::VERSION, code, until: open.expires_ms }))
}

/// Why the pairing with that code failed, if that was because of a name or a wrong code.
pub(super) fn recorded_refusal(state: &State, code_id: u64) -> Option<Wording> {
    let event = state.last_event(
        |fact| matches!(fact, Fact::Friend(FriendEvent::PairingFailed { code_id: of, .. }) if *of == code_id),
    );
    Some(Wording::of(&event?.fact))
}

/// Connects as a guest to the home that gave out the code.
pub async fn accept_friend(
    node: &Node,
    code: &str,
    addresses: &[String],
    name: Option<HomeName>,
) -> Result<PairedHome, CommandError> {
    // A typing mistake is noticed before the only guess is spent.
    let code = Code::read(code).map_err(command_error)?;
    let kit = ensure_kit(node).await?;
    let state = node.state().borrow();
    check_given_name(&state, name.as_ref())?;
    let own = introduction(&kit, &state, name).map_err(command_error)?;

    let stream =
        dial_pairing(addresses, DIAL_TIMEOUT).await.map_err(|error| dial_failure(error, addresses))?;
    let paired = pairing::guest(stream, &code, own.clone(), objection(&state, &own), FRAME_TIMEOUT).await;
    let mut paired = paired.map_err(|error| guest_failure(&error, addresses))?;

    add_dialled_addresses(&mut paired.friend.addresses, addresses);
    let friend = own.name_for(&paired.friend).to_string();
    if let Err(error) = propose_command(node, meet_command(&own, &paired)).await {
        warn!(%friend, "paired with another home, but can't record it: {error}");
        return Err(error);
    }

    let words = paired.words.map(str::to_owned);
    Ok(PairedHome { home: friend, words, addresses: paired.friend.addresses })
}

fn dial_failure(error: impl std::fmt::Display, addresses: &[String]) -> CommandError {
    let failure = command_error(error);
    if !are_private(addresses) {
        return failure;
    }
    failure.with_hint(
        "that address works only inside the other home's network: give its public address or name instead",
    )
}

fn guest_failure(error: &PairingError, addresses: &[String]) -> CommandError {
    let failure = CommandError::from(error.problem());
    let is_direct = addresses.iter().all(|address| !address.contains('/'));
    match error {
        PairingError::NotTaken(IntroductionError::SameName(name)) => failure.with_hint(format!(
            "a home that has no friends yet can be renamed instead: write `home: NEW` and `formerly: {name}` in its \
             home.yaml, and apply it"
        )),
        // A gateway responds for itself.
        PairingError::Burnt | PairingError::Expired if is_direct => {
            failure.with_hint("if that home is behind a gateway, first try the same code with ADDRESS/HOME")
        }
        _ => failure,
    }
}

/// Adds the addresses at which a home that lends space was reached to those that it reported.
fn add_dialled_addresses(reported: &mut Vec<String>, dialled: &[String]) {
    if reported.is_empty() {
        return;
    }
    for address in dialled {
        if reported.len() < ADDRESSES_MAX && !reported.contains(address) {
            reported.push(address.clone());
        }
    }
}

/// Refuses during the pairing what the home would refuse to record after it.
fn objection(state: &Arc<State>, own: &Introduction) -> Objection {
    let state = state.clone();
    let own = own.clone();
    Box::new(move |friend: &Introduction| state.friend_refusal(own.name_for(friend), &identity(&own, friend)))
}

fn identity(own: &Introduction, friend: &Introduction) -> FriendIdentity {
    FriendIdentity {
        key: PublicKey(friend.key.0),
        transport: PublicKey(friend.transport.0),
        generation: friend.generation,
        addresses: friend.addresses.clone(),
        calls_us: friend.calls_you.clone().filter(|name| *name != own.home),
    }
}

fn meet_command(own: &Introduction, paired: &Paired) -> Command {
    let home = own.name_for(&paired.friend).clone();
    let identity = identity(own, &paired.friend);
    Command::MeetFriend { home, identity, words: paired.words.map(str::to_owned) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_wrong_code_is_told_to_the_person_who_gave_the_code_out() {
        let home = SmallHome::new().await;
        let kit = ensure_kit(&home.node).await.unwrap();
        let sealed =
            home_keys::seal(&home.node, CODE_SECRET, Code::generate().to_string().as_bytes()).unwrap();
        let expires_ms = unix_ms() + 3_600_000;
        let invitation = PairingInvitation { id: 7, sealed, expires_ms, burnt: false, name: None };
        home.apply(Command::InviteFriend { invitation }).await;
        let mut applied = home.node.state();
        applied.wait_for(|state| state.pairing.is_some()).await.unwrap();

        let (ours, theirs) = UnixStream::pair().unwrap();
        let wrong = Code::generate();
        let own = introduction(&kit, &home.state(), None).unwrap();
        let guest =
            pairing::guest(theirs, &wrong, own.clone(), objection(&home.state(), &own), FRAME_TIMEOUT);
        let (host, guest) = tokio::join!(receive_guest(&home.node, ours), guest);
        assert!(host.is_err() && matches!(guest, Err(PairingError::WrongCode)));

        let told = applied.wait_for(|state| recorded_refusal(state, 7).is_some());
        tokio::time::timeout(FRAME_TIMEOUT, told).await.unwrap().unwrap();
        let text = recorded_refusal(&home.state(), 7).unwrap().text;
        assert!(text.starts_with("somebody tried a wrong code"), "{text}");
    }
}
