//! Replaces the keys of a running home, after a theft. One radiator creates a new authority and home key on its disk.
//! The state then names these as the valid ones, and every other member fetches its part from a member that has it.
//! Once two radiators have the new home key, the secrets are sealed again under it. Each step depends only on the
//! applied state and on the member's own disk, so a member that crashed or was away can continue at any point.
//!
//! Members recognise one another by their own keys (see `identity::credentials`), so the change interrupts nothing. The
//! thief has none of those keys, so the home refuses the thief from the first step on.

use crate::identity::{
    self, Authority, HomeKey, Identity, IdentityError, IdentityParts, LocalMember, MemberKey, identity_dir,
    key_of_request, prepared_dir,
};
use crate::node::{Node, decode, encode};
use crate::propose::ProposeError;
use crate::rpc::connection::{Lane, RequestError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_host::durable_file;
use thermidor_model::state::{Role, State};
use thermidor_model::{Command, NodeId, Outcome};
use tokio::time::{Instant, timeout};

/// The delay between two attempts at a step.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long one member has to send this member's part of the keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the home has to agree on a step before it is tried again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long secrets stay sealed under the old key after two radiators have the new one. A service that starts on
/// another radiator in this time would otherwise have to wait for its secrets.
const RESEAL_DELAY: Duration = Duration::from_secs(5);

/// Why the keys were not replaced.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("a witness has no keys: run this on a radiator")]
    Witness,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("{0}")]
    Refused(String),
    #[error("can't prepare the new keys: {0}")]
    Ready(String),
}

/// Why a step has to be tried again.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Connection(#[from] RequestError),
    #[error("{0}")]
    Failed(String),
}

/// A member's request for its part of the keys.
#[derive(Serialize, Deserialize)]
struct KeyRequest {
    number: u64,
    /// A certificate signing request with the member's own public key.
    request_pem: String,
}

/// A member's part of the home's keys. A witness gets a certificate only.
#[derive(Serialize, Deserialize)]
struct Share {
    certificate_pem: String,
    authority_pem: String,
    authority_key_pem: Option<String>,
    home_keys: BTreeMap<u64, HomeKey>,
}

impl Node {
    /// Creates a new authority and home key, and proposes them. They are on this radiator's disk before any other
    /// member learns of them. Returns their number; `follow` does the rest on each member.
    pub async fn change_keys(&self, deadline: Instant) -> Result<u64, RotationError> {
        let identity = self.identity();
        if identity.own.role == Role::Witness {
            return Err(RotationError::Witness);
        }

        let _key_rotation_guard = self.0.key_rotation_lock.lock().await;
        let state = self.state().borrow();
        let number = state.keys.number + 1;

        // An earlier attempt may have been agreed on without an answer to us, so prepared keys are proposed again.
        let prepared_earlier = self.prepared_identity().await.filter(|prepared| {
            prepared.own.keys == number
                && prepared.generation == identity.generation
                && prepared.home_key.is_some()
        });
        let prepared = match prepared_earlier {
            Some(prepared) => prepared,
            None => self.generate_keys(&identity, number).await?,
        };

        let Some(home_key) = &prepared.home_key else { return Err(RotationError::Witness) };
        let command = Command::ChangeKeys {
            number_was: state.keys.number,
            authority_pem: prepared.authority_pem.clone(),
            home_key_hash: home_key.hash(),
        };
        match self.propose_once(command, deadline).await? {
            Outcome::Refused(reason) => Err(RotationError::Refused(reason.to_string())),
            _ => Ok(number),
        }
    }

    /// Creates a new authority and home key on this disk.
    async fn generate_keys(&self, identity: &Identity, number: u64) -> Result<Identity, RotationError> {
        let not_prepared = |e: StepError| RotationError::Ready(e.to_string());
        let key = self.member_key().await.map_err(not_prepared)?;

        let authority = Authority::generate(&identity.own.home)?;
        let mut home_keys = identity.home_keys.clone();
        home_keys.insert(number, HomeKey::generate()?);
        let parts = IdentityParts {
            own: LocalMember { keys: number, ..identity.own.clone() },
            certificate_pem: authority.issue(&key, &identity.own.home, self.id(), identity.generation)?,
            authority_pem: authority.pem().to_string(),
            authority_key_pem: Some(authority.key_pem().to_string()),
            home_keys,
        };

        self.store_prepared(parts, &key).await.map_err(not_prepared)?;
        self.prepared_identity()
            .await
            .ok_or_else(|| RotationError::Ready("the stored files can't be read".into()))
    }

    /// Returns the prepared identity, if there is one.
    async fn prepared_identity(&self) -> Option<Identity> {
        let data = self.0.data.clone();
        tokio::task::spawn_blocking(move || Identity::load_prepared(&data)).await.ok().flatten()
    }

    /// Stores this member's public key in the state.
    pub(crate) async fn pin_key(&self, deadline: Instant) -> Result<Outcome, ProposeError> {
        let key = self.identity().member_key.clone();
        self.propose(Command::PinKey { node: self.id(), key }, deadline).await
    }

    /// Reads this member's own key.
    async fn member_key(&self) -> Result<MemberKey, StepError> {
        let file = identity_dir(&self.0.data).join("member.key");
        let read = tokio::task::spawn_blocking(move || std::fs::read_to_string(file));
        let pem = read.await.map_err(std::io::Error::other).flatten();
        let pem = pem.map_err(|e| StepError::Failed(format!("member.key: {e}")))?;
        Ok(MemberKey::from_pem(&pem)?)
    }

    /// Stores an identity beside the current one.
    async fn store_prepared(&self, parts: IdentityParts, key: &MemberKey) -> Result<(), StepError> {
        let dir = prepared_dir(&self.0.data);
        let key_pem = key.pem();
        let storing = tokio::task::spawn_blocking(move || {
            durable_file::remove_dir_if_there(&dir)
                .map_err(|e| IdentityError::Io("identity.next".into(), e))?;
            parts.store(&key_pem, &dir)
        });
        Ok(storing.await.map_err(|e| StepError::Failed(e.to_string()))??)
    }
}

/// Stores this member's public key in the state if it is missing there, as after an interrupted join.
pub(crate) async fn store_own_key(node: Node) {
    let mut state = node.state();
    loop {
        let is_missing = {
            let state = state.borrow_and_update();
            state.members.contains_key(&node.id()) && !state.keys.members.contains_key(&node.id())
        };
        if is_missing {
            let outcome = node.pin_key(Instant::now() + PROPOSE_TIMEOUT).await;
            tracing::info!(?outcome, "sent this member's key to the home");
            tokio::time::sleep(RETRY_DELAY).await;
        } else if state.changed().await.is_err() {
            return;
        }
    }
}

/// Does this member's part in each key rotation, until the member stops.
pub(crate) async fn follow(node: Node) {
    let mut state = node.state();
    // This holds the number of the newest keys, and since when two radiators have them.
    let mut safe_since = None;
    loop {
        let current = state.borrow_and_update();
        node.pool().keep_only(|id| id >= current.next_node || current.members.contains_key(&id));
        let is_settled = match step(&node, &current, &mut safe_since).await {
            Ok(is_settled) => is_settled,
            Err(e) => {
                tracing::debug!(error = %e, number = current.keys.number, "a step of the key rotation failed; trying again");
                false
            }
        };
        let delay = if is_settled { Duration::MAX } else { RETRY_DELAY };
        if let Ok(Err(_)) = timeout(delay, state.changed()).await {
            return;
        }
    }
}

/// Does the next step; returns true if nothing is left to do.
async fn step(
    node: &Node,
    state: &State,
    safe_since: &mut Option<(u64, Instant)>,
) -> Result<bool, StepError> {
    let me = node.id();
    let number = state.keys.number;
    if number == 0 || !state.members.contains_key(&me) {
        return Ok(true);
    }

    if node.identity().own.keys != number {
        obtain_keys(node, state).await?;
    }

    // The home must learn that this member has the keys.
    if !state.keys.holders.contains(&me) {
        let holds = Command::HoldsKeys { node: me, number };
        node.propose(holds, Instant::now() + PROPOSE_TIMEOUT).await?;
        return Ok(false);
    }

    if !state.keys.is_rotating_keys() || node.identity().own.role == Role::Witness {
        return Ok(true);
    }
    if !state.keys_are_safe() {
        return Ok(false);
    }

    // The secrets are sealed again once all radiators have the keys, or after a delay.
    let since = match *safe_since {
        Some((safe_number, since)) if safe_number == number => since,
        _ => Instant::now(),
    };
    *safe_since = Some((number, since));
    if state.radiators_without_keys().is_empty() || since.elapsed() > RESEAL_DELAY {
        // Members wait for different times, so that normally only one does it.
        let before_me = state.keys.holders.iter().take_while(|id| **id != me).count();
        tokio::time::sleep(RETRY_DELAY * u32::try_from(before_me).unwrap_or(1)).await;
        let fresh = node.state().borrow();
        if fresh.keys.number == number && fresh.keys.is_rotating_keys() {
            reseal(node, &fresh).await?;
        }
    }
    Ok(false)
}

/// Gets this member's part of the keys that the state names, from its own disk or from another member, and uses it.
async fn obtain_keys(node: &Node, state: &State) -> Result<(), StepError> {
    let _key_rotation_guard = node.0.key_rotation_lock.lock().await;
    let number = state.keys.number;
    let fits = |own: &LocalMember, authority_pem: &str, home_key: Option<&HomeKey>| {
        let is_agreed_key = home_key.is_none_or(|key| key.hash() == state.keys.home_key_hash);
        let has_key = home_key.is_some() || own.role == Role::Witness;
        own.keys == number && authority_pem == state.authority_pem && is_agreed_key && has_key
    };

    let prepared = node.prepared_identity().await;
    let is_prepared = prepared
        .is_some_and(|prepared| fits(&prepared.own, &prepared.authority_pem, prepared.home_key.as_ref()));
    if !is_prepared {
        let key = node.member_key().await?;
        let share = fetch_share(node, state, &key).await?;
        let own = LocalMember { keys: number, ..node.identity().own.clone() };
        if !fits(&own, &share.authority_pem, share.home_keys.get(&number)) {
            return Err(StepError::Failed(
                "another member sent different keys than the home has agreed on".into(),
            ));
        }
        if let Some(key_pem) = &share.authority_key_pem {
            Authority::load(&share.authority_pem, key_pem)?;
        }

        let mut home_keys = node.identity().home_keys.clone();
        home_keys.extend(share.home_keys);
        let parts = IdentityParts {
            own,
            certificate_pem: share.certificate_pem,
            authority_pem: share.authority_pem,
            authority_key_pem: share.authority_key_pem,
            home_keys,
        };
        node.store_prepared(parts, &key).await?;
    }

    let data = node.0.data.clone();
    let adopting = tokio::task::spawn_blocking(move || identity::adopt(&data)).await;
    node.rekey(adopting.map_err(|e| StepError::Failed(e.to_string()))??);
    tracing::info!(number, "this member uses the home's new keys");
    Ok(())
}

/// Fetches this member's part from another radiator; the ones that are known to have the keys are asked first.
async fn fetch_share(node: &Node, state: &State, key: &MemberKey) -> Result<Share, StepError> {
    let body = encode(&KeyRequest { number: state.keys.number, request_pem: key.request()? })?;
    let radiators = state.members.iter().filter(|(id, m)| m.role == Role::Radiator && **id != node.id());
    let mut candidates: Vec<NodeId> = radiators.map(|(id, _)| *id).collect();
    candidates.sort_by_key(|id| !state.keys.holders.contains(id));

    let mut last_error = StepError::Failed("no other radiator has the new keys".into());
    for id in candidates {
        let deadline = Instant::now() + FETCH_TIMEOUT;
        match node.pool().call(id, Lane::App, "home/keys", body.clone(), deadline).await {
            Ok(bytes) => return Ok(decode(&bytes)?),
            Err(e) => last_error = e.into(),
        }
    }
    Err(last_error)
}

/// Sends a member its part of the keys. The member has proven its identity by its own key.
pub(crate) fn send_keys(node: &Node, from: NodeId, body: &[u8]) -> Result<Bytes, RequestError> {
    let failed = |reason: &dyn std::fmt::Display| RequestError::Failed(reason.to_string());
    let KeyRequest { number, request_pem } = decode(body)?;
    let identity = node.identity();
    let state = node.state().borrow();

    let Some(member) = state.members.get(&from) else { return Err(failed(&"not a member of this home")) };
    if identity.own.keys != number || state.keys.number != number {
        return Err(RequestError::Failed(format!("this member does not have keys number {number}")));
    }
    let key = key_of_request(&request_pem).map_err(|e| failed(&e))?;
    if state.keys.members.get(&from) != Some(&key) {
        return Err(RequestError::Failed(format!("the request has another key than {}", member.name)));
    }

    let authority = identity.authority().map_err(|e| failed(&e))?;
    let certificate_pem = authority
        .issue_for(&request_pem, &identity.own.home, from, identity.generation)
        .map_err(|e| failed(&e))?;

    let is_radiator = member.role == Role::Radiator;
    tracing::info!(member = from, number, "sent a member its part of the home's new keys");
    encode(&Share {
        certificate_pem,
        authority_pem: authority.pem().to_string(),
        authority_key_pem: is_radiator.then(|| authority.key_pem().to_string()),
        home_keys: if is_radiator { identity.home_keys.clone() } else { BTreeMap::new() },
    })
}

/// Seals every secret again, under the new home key. A secret that no key opens stays as it is.
async fn reseal(node: &Node, state: &State) -> Result<(), StepError> {
    let identity = node.identity();
    let number = state.keys.number;
    let mut secrets = state.secrets.clone();

    for (name, sealed) in &mut secrets {
        match identity.open(name, sealed) {
            Ok(value) => *sealed = identity.seal(number, name, &value)?,
            Err(e @ IdentityError::Sealed(_)) => {
                tracing::warn!(error = %e, "left a secret under its old key, since it can't be opened")
            }
            Err(e) => return Err(e.into()),
        }
    }

    let command = Command::Reseal { number, secrets_was: state.secrets.clone(), secrets };
    match node.propose(command, Instant::now() + PROPOSE_TIMEOUT).await? {
        Outcome::Refused(reason) => Err(StepError::Failed(reason.to_string())),
        _ => Ok(()),
    }
}
