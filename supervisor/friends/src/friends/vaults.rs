//! The daemon's side of the home's vault, the service that stores friends' backups. It receives the *guests* that the
//! vault forwards, which are homes that want to pair, and records what the vault reports about friends.

use super::pairing::receive_guest;
use super::vault_of;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::vault::HomeAndVault;
use thermidor_backup::vault::HomeKey;
use thermidor_backup::vault::NewKeys;
use thermidor_backup::vault_process::{PAIRING_SOCKET, Status, StatusError};
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::{next_tick, within};
use thermidor_model::friends::{Friend, KIT_CLAIMS_MAX, KitClaim, PublicKey};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::spec::RecipeSpec;
use thermidor_model::state::State;
use thermidor_model::{Command, Outcome, ServiceName};
use thermidor_radiator::container_specs::run_folder;
use thermidor_radiator::member_call::{MemberCall, MemberError, call};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// How often the declared vaults are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a vault is asked for its status.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a vault may take to respond.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long another radiator may take to answer for its vault.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// How many guests one vault may have at once.
const GUESTS_MAX: usize = 4;

/// Time limit for recording what a vault reports.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A friend that sends no backup for longer than this causes a warning here, because nobody there may have noticed.
const QUIET_MS: u64 = 7 * DAY_MS;

/// The warning about a friend that has stopped sending backups. `newest` is when its newest backup arrived.
fn quiet_warning(friend: &HomeName, newest: Option<UnixMs>, now: UnixMs) -> Option<String> {
    let age = now.saturating_sub(newest?);
    if age <= QUIET_MS {
        return None;
    }
    Some(format!("{friend} has sent no backup for {} days: ask somebody there", age / DAY_MS))
}

fn vaults(state: &State) -> impl Iterator<Item = &ServiceName> {
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    services.filter(|(_, spec)| matches!(spec.recipe, Some(RecipeSpec::Vault(_)))).map(|(name, _)| name)
}

/// The task that accepts the guests of one vault. It is aborted when this is dropped.
struct ListenerTask(JoinHandle<()>);

impl Drop for ListenerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Listens for guests at each declared vault, and records what the vault that is active here reports about friends.
pub struct VaultMonitor {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    states: StateWatch,
    has_vaults: bool,
    listeners: BTreeMap<ServiceName, ListenerTask>,
    /// When the vaults are next asked for their status.
    status_due: Instant,
}

impl VaultMonitor {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self {
            states: node.state(),
            node,
            paths,
            shared,
            has_vaults: false,
            listeners: BTreeMap::new(),
            status_due: next_tick(STATUS_INTERVAL),
        }
    }

    /// Keeps one running listener for each declared vault.
    fn update_listeners(&mut self, state: &State) {
        self.listeners.retain(|name, _| vaults(state).any(|declared| declared == name));

        for name in vaults(state) {
            if self.listeners.get(name).is_none_or(|task| task.0.is_finished()) {
                match listen(&self.paths, name) {
                    Ok(listener) => {
                        let task = thermidor_worker::spawn(accept_guests(self.node.clone(), listener));
                        self.listeners.insert(name.clone(), ListenerTask(task));
                    }
                    Err(e) => warn!(service = %name, "can't listen for homes that want to pair: {e}"),
                }
            }
        }
    }
}

impl Worker for VaultMonitor {
    fn name(&self) -> &'static str {
        "friend-vaults"
    }

    fn interval(&self) -> Option<Duration> {
        self.has_vaults.then_some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        self.has_vaults = vaults(&state).next().is_some();
        self.update_listeners(&state);

        if Instant::now() >= self.status_due {
            self.status_due = next_tick(STATUS_INTERVAL);
            record_friend_status(&self.node, &self.paths, &self.shared, &state).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.has_vaults {
            return std::future::pending().await;
        }
        Ok(self.states.changed().await?)
    }
}

fn listen(paths: &Paths, name: &ServiceName) -> std::io::Result<UnixListener> {
    let folder = run_folder(paths, name);
    durable_file::make_dir(&folder)?;
    let path = folder.join(PAIRING_SOCKET);
    durable_file::remove_if_there(&path)?;
    UnixListener::bind(&path)
}

async fn accept_guests(node: Node, listener: UnixListener) {
    let permits = Arc::new(Semaphore::new(GUESTS_MAX));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let node = node.clone();
                thermidor_worker::spawn(async move {
                    if let Err(e) = receive_guest(&node, stream).await {
                        info!("a pairing failed: {e:#}");
                    }
                    drop(permit);
                });
            }
            Err(e) => {
                warn!("can't accept a connection for pairing: {e}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowVault(ServiceName);

impl MemberCall for ShowVault {
    const NAME: &'static str = "vault";
    type Response = Status;
}

/// Why the status of the home's vault is not known.
#[derive(Debug, thiserror::Error)]
pub enum VaultUnknown {
    #[error("{0} is not running on any radiator: see `thermidor explain {0}`")]
    NotRunning(ServiceName),
    #[error("{0}")]
    Here(StatusError),
    #[error("{radiator} runs {vault} but does not answer: {reason}")]
    Elsewhere { radiator: String, vault: ServiceName, reason: MemberError },
}

/// Handles another member's request for the status of a vault.
pub async fn handle_show_vault(paths: &Paths, ShowVault(name): ShowVault) -> Result<Status, StatusError> {
    vault_status_of(paths, &name).await
}

/// The status of the vault that runs on this radiator.
pub async fn vault_status_of(paths: &Paths, name: &ServiceName) -> Result<Status, StatusError> {
    Status::fetch(&run_folder(paths, name), STATUS_TIMEOUT).await
}

/// The status of the home's vault, wherever it runs. Returns `None` if the home has none.
pub async fn vault_status(node: &Node, paths: &Paths, state: &State) -> Option<Result<Status, VaultUnknown>> {
    let (name, _, _) = vault_of(state)?;
    let Some(active) = state.active_radiator(name) else {
        return Some(Err(VaultUnknown::NotRunning(name.clone())));
    };
    if active == node.id() {
        return Some(vault_status_of(paths, name).await.map_err(VaultUnknown::Here));
    }

    let status = call(node, active, &ShowVault(name.clone()), CALL_TIMEOUT).await;
    Some(status.map_err(|reason| VaultUnknown::Elsewhere {
        radiator: state.name_of(active),
        vault: name.clone(),
        reason,
    }))
}

/// Records that a friend claims to have another recovery kit.
async fn record_kit_claim(node: &Node, state: &State, home: &HomeName, friend: &Friend, claimed: NewKeys) {
    let key = PublicKey(claimed.key.0);
    let transport = PublicKey(claimed.transport.0);
    let is_known = friend.kit_claims.iter().any(|known| known.key == key && known.transport == transport);
    let Some(own) = state.name_at(home).cloned() else { return };
    if is_known || friend.identity.key == key {
        return;
    }
    // The home stores no more claims than this, and the vault repeats this one every few seconds.
    if friend.kit_claims.len() >= KIT_CLAIMS_MAX {
        return debug!(friend = %home, "it claims yet another recovery kit");
    }

    let between = HomeAndVault { home: home.clone(), vault: own };
    let known = HomeKey(friend.identity.key.0);
    let words = tokio::task::spawn_blocking(move || claimed.words(&known, &between).map(str::to_owned)).await;
    let words = match words {
        Ok(words) => words,
        Err(e) => return warn!(friend = %home, "can't compute the words of its new recovery kit: {e}"),
    };

    let claim = KitClaim { key, transport, words, received_ms: unix_ms() };
    match node.propose(Command::RecordFriendKit { home: home.clone(), claim }, within(PROPOSE_TIMEOUT)).await
    {
        Ok(Outcome::Refused(reason)) => {
            warn!(friend = %home, "the home did not record its new recovery kit: {reason}")
        }
        Ok(_) => {}
        Err(e) => warn!(friend = %home, "can't record its new recovery kit yet: {e}"),
    }
}

/// Records which friends have connected with a higher generation to the vault that is active here, and which have
/// stopped sending backups.
async fn record_friend_status(node: &Node, paths: &Paths, shared: &SharedObserved, state: &State) {
    let mut quiet_friends = Vec::new();
    let mut is_known = true;
    for name in vaults(state) {
        if !state.is_active_on(name, node.id()) {
            continue;
        }

        let status = match vault_status_of(paths, name).await {
            Ok(status) => status,
            Err(e) => {
                debug!(service = %name, "{e}");
                is_known = false;
                continue;
            }
        };

        for (home, reported) in status.friends {
            let Some(friend) = state.friends.get(&home) else { continue };
            quiet_friends.extend(quiet_warning(&home, reported.newest, unix_ms()));
            if let Some(claimed) = reported.announced_kit {
                record_kit_claim(node, state, &home, friend, claimed).await;
            }

            let generation = reported.highest_generation;
            let known = friend.claimed_generation.unwrap_or(0).max(friend.identity.generation);
            if generation <= known {
                continue;
            }
            let command = Command::RecordFriendGeneration { home: home.clone(), generation };
            if let Err(e) = node.propose(command, within(PROPOSE_TIMEOUT)).await {
                warn!(friend = %home, generation, "can't record its new generation yet: {e}");
            }
        }
    }

    if is_known {
        shared.lock().set_problem_texts(thermidor_model::ProblemCode::FriendQuiet, quiet_friends);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_friend_that_sends_nothing_for_a_week_is_reported() {
        let friend = HomeName::new("alice").unwrap();
        let now = 1_000 * DAY_MS;
        assert_eq!(quiet_warning(&friend, None, now), None, "it never sent any");
        assert_eq!(quiet_warning(&friend, Some(now - QUIET_MS), now), None);
        let words = quiet_warning(&friend, Some(now - 9 * DAY_MS), now).unwrap();
        assert_eq!(words, "alice has sent no backup for 9 days: ask somebody there");
        assert_eq!(quiet_warning(&friend, Some(now + DAY_MS), now), None, "a clock that was set back");
    }
}
