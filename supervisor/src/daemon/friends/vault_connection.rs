//! The connection to a friend's vault for restic: a local port that forwards to the vault while this is held.

use crate::daemon::leader;
use crate::daemon::recovery_kit::kit_for;
use anyhow::Context as _;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::transport::{
    ConnectError, DialError, Forwarder, OwnCertificate, Pin, Throttle, TransportKey, Uplink, Welcome,
    dial_vault,
};
use thermidor_backup::vault_process::RECOVERING_GENERATION;
use thermidor_model::backup::UploadLimit;
use thermidor_model::friends::Friend;
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_raft::Node;

/// Time limit for each address of a friend.
const PATIENCE: Duration = Duration::from_secs(15);

/// This radiator's line, which the uploads to all friends share.
static UPLINK: LazyLock<Uplink> = LazyLock::new(Uplink::default);

/// A connection to a friend's vault. Clones share it.
#[derive(Clone)]
pub struct VaultConnection {
    /// The home whose vault it is.
    pub vault: HomeName,
    /// The name of this home there.
    pub home: HomeName,
    /// The kit that identifies this home there.
    pub kit: Kit,
    /// Whether the vault accepts no writes, because nobody there has confirmed this home's generation yet.
    pub read_only: bool,
    forwarder: Arc<Forwarder>,
}

impl VaultConnection {
    /// The local address for restic.
    pub fn local_address(&self) -> SocketAddr {
        self.forwarder.at()
    }

    /// Why the last connection failed; restic reports only that the vault is unreachable.
    pub fn last_error(&self) -> Option<String> {
        self.forwarder.last_error().map(|why| format!("{} {why}", self.vault))
    }

    /// Waits until the vault refuses this home after having accepted it; returns the reason.
    pub async fn wait_for_refusal(&self) -> String {
        format!("{} {}", self.vault, self.forwarder.wait_for_refusal().await)
    }
}

/// Connects once, to learn who answers and to get the reason of a refusal, then opens the local port.
async fn open(
    addresses: &[String],
    kit: &Kit,
    generation: u64,
    pin: Pin,
    throttle: Throttle,
) -> anyhow::Result<VaultConnection> {
    let own = OwnCertificate::new(&kit.transport()?, generation)?;
    let met = dial_vault(addresses, &own, pin, PATIENCE).await?;
    // From here on only the vault that answered is accepted.
    let (pin, welcome) = (Pin::Key(met.key), met.welcome);
    let forwarder = Forwarder::open_throttled(addresses.to_vec(), own, pin, PATIENCE, throttle)
        .await
        .context("opening a local port for the vault")?;
    let Welcome { vault, home, read_only, .. } = welcome;
    Ok(VaultConnection { vault, home, kit: kit.clone(), read_only, forwarder: Arc::new(forwarder) })
}

/// The connection of a home that has nothing but its recovery kit. No key is pinned, because the kit authenticates what
/// is restored.
pub struct KitConnector<'a>(pub &'a Kit);

impl KitConnector<'_> {
    /// Connects to the vault that answers at one of these addresses.
    pub async fn open(&self, addresses: &[String]) -> anyhow::Result<VaultConnection> {
        open(addresses, self.0, RECOVERING_GENERATION, Pin::Anybody, Throttle::unlimited()).await
    }
}

/// The key that must answer at a friend's addresses.
pub fn pinned_key(friend: &Friend) -> Pin {
    Pin::Key(TransportKey(friend.identity.transport.0))
}

/// What to append to the text of a failed connection to a friend that calls this home `there`; mostly nothing. A vault
/// learns of a home only when its person confirms the pairing, so it can't tell a new friend from a removed one.
pub fn confirmation_hint(error: &DialError, there: &HomeName) -> String {
    if !error.0.iter().any(|(_, failed)| matches!(failed, ConnectError::NotKnown)) {
        return String::new();
    }
    format!(
        "; it may be waiting for its person to confirm the pairing with `thermidor friend confirm {there}` there"
    )
}

/// Connects to a friend's vault, authenticated by its pinned key, with the recovery kit that the friend knows.
pub async fn connect_to_vault(node: &Node, friend: &HomeName) -> anyhow::Result<VaultConnection> {
    let state = node.state().borrow().clone();
    let kit = kit_for(node, &state, friend)?.context("the home has no recovery kit")?;
    connect(&state, friend, &kit, declared_throttle(node)).await
}

/// Follows `backup.up` and the clock, also during an upload.
fn declared_throttle(node: &Node) -> Throttle {
    let applied = node.state();
    UPLINK.throttle(move || {
        let state = applied.borrow().clone();
        let limits = &state.spec()?.backup_up;
        if limits.is_empty() {
            return None;
        }
        UploadLimit::lowest(limits, leader::now().minute_of_day)
    })
}

/// The same with a given kit, which the friend may not have confirmed yet. It is for keys, and has no speed limit.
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
    let known = state.friends.get(friend).filter(|known| known.is_confirmed());
    let known = known
        .with_context(|| format!("{friend} is not a friend: `thermidor friend ls` lists all friends"))?;
    let connection =
        open(&known.identity.addresses, kit, state.generation, pinned_key(known), throttle).await?;
    anyhow::ensure!(
        connection.vault == *friend,
        "the vault of {friend} now calls itself {}",
        connection.vault
    );
    Ok(connection)
}
