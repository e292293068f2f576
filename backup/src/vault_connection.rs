//! The connection to a vault for restic: a local port that leads to the vault for as long as the connection is held.

use crate::place::{OwnPlace, PlaceError, PlaceServer};
use crate::recovery_kit::Kit;
use crate::spread::SpreadServer;
use crate::vault::VaultClient;
use crate::vault_process::RECOVERING_GENERATION;
use anyhow::Context as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::name::HomeName;
use thermidor_transport::{Forwarder, OwnCertificate, Pin, Throttle, Welcome, dial_vault};

/// How long to wait for each address of a friend, and for a response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection to a friend's vault, or to a local server that presents a place (a disk, a server or a bucket) or a
/// spread backup as a vault. Clones share the connection.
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
    route: Destination,
}

#[derive(Clone)]
enum Destination {
    Friend(Arc<Forwarder>),
    Place(Arc<PlaceServer>),
    /// The server uses the connections to the friends.
    Spread {
        server: Arc<SpreadServer>,
        _friends: Vec<VaultConnection>,
    },
}

impl VaultConnection {
    /// The connection to a spread backup, which opens with `kit`.
    pub fn to_spread(server: SpreadServer, friends: Vec<Self>, home: HomeName, kit: Kit) -> Self {
        let route = Destination::Spread { server: Arc::new(server), _friends: friends };
        Self { vault: HomeName::spread(), home, kit, read_only: false, route }
    }

    pub fn to_place(server: PlaceServer) -> Self {
        let OwnPlace { name, home, kit, .. } = server.place();
        let vault = name.clone();
        let home = home.clone();
        let kit = kit.clone();
        Self { vault, home, kit, read_only: false, route: Destination::Place(Arc::new(server)) }
    }

    /// The place, if this leads to one.
    pub fn place(&self) -> Option<&OwnPlace> {
        match &self.route {
            Destination::Place(server) => Some(server.place()),
            Destination::Friend(_) | Destination::Spread { .. } => None,
        }
    }

    /// The server, if this leads to a spread backup.
    pub fn spread(&self) -> Option<&SpreadServer> {
        match &self.route {
            Destination::Friend(_) | Destination::Place(_) => None,
            Destination::Spread { server, .. } => Some(server),
        }
    }

    /// How many more bytes this home can store there, or `None` if the place does not report that.
    pub async fn free_bytes(&self) -> anyhow::Result<Option<u64>> {
        if let Some(place) = self.place() {
            return Ok(place.store.free_bytes().await?);
        }

        let stream = tokio::net::TcpStream::connect(self.local_address()).await?;
        let mut client =
            VaultClient::handshake(stream, self.home.clone(), self.vault.clone(), CONNECT_TIMEOUT).await?;
        let capacity = client.capacity().await?;
        Ok(Some(capacity.free.min(capacity.quota.saturating_sub(capacity.used))))
    }

    /// The local address for restic.
    pub fn local_address(&self) -> SocketAddr {
        match &self.route {
            Destination::Friend(forwarder) => forwarder.at(),
            Destination::Place(server) => server.address(),
            Destination::Spread { server, .. } => server.at(),
        }
    }

    /// Why the last connection failed; restic reports only that the vault is unreachable.
    pub fn last_error(&self) -> Option<String> {
        match &self.route {
            Destination::Friend(forwarder) => {
                forwarder.last_error().map(|error| format!("{} {error}", self.vault))
            }
            Destination::Place(server) => server.last_error().map(|error| error.to_string()),
            Destination::Spread { server, .. } => server.last_shortage(),
        }
    }

    /// The last error as a value, if this connection leads to a place.
    pub fn place_error(&self) -> Option<PlaceError> {
        match &self.route {
            Destination::Place(server) => server.last_error(),
            Destination::Friend(_) | Destination::Spread { .. } => None,
        }
    }

    /// Waits until the vault refuses this home after having accepted it; returns the reason.
    pub async fn wait_for_refusal(&self) -> String {
        match &self.route {
            Destination::Friend(forwarder) => {
                format!("{} {}", self.vault, forwarder.wait_for_refusal().await)
            }
            Destination::Place(server) => server.wait_for_lasting_error().await.to_string(),
            // A friend that refuses is left out like one that is away.
            Destination::Spread { .. } => std::future::pending().await,
        }
    }
}

/// Connects once, to learn who answers and to get the reason of a refusal, then opens the local port.
pub async fn open(
    addresses: &[String],
    kit: &Kit,
    generation: u64,
    pin: Pin,
    throttle: Throttle,
) -> anyhow::Result<VaultConnection> {
    let own = OwnCertificate::new(&kit.transport()?, generation)?;
    let dialed = dial_vault(addresses, &own, pin, CONNECT_TIMEOUT).await?;

    // From here on only the vault that answered is accepted.
    let pin = Pin::Key(dialed.key);
    let welcome = dialed.welcome;
    let forwarder = Forwarder::open_throttled(addresses.to_vec(), own, pin, CONNECT_TIMEOUT, throttle)
        .await
        .context("opening a local port for the vault")?;

    let Welcome { vault, home, read_only, .. } = welcome;
    Ok(VaultConnection {
        vault,
        home,
        kit: kit.clone(),
        read_only,
        route: Destination::Friend(Arc::new(forwarder)),
    })
}

/// The connection of a home that has nothing but its recovery kit. No key is pinned, because the kit authenticates
/// what is restored.
pub struct KitConnector<'a>(pub &'a Kit);

impl KitConnector<'_> {
    /// Connects to the vault that answers at one of these addresses.
    pub async fn open(&self, addresses: &[String]) -> anyhow::Result<VaultConnection> {
        open(addresses, self.0, RECOVERING_GENERATION, Pin::Anybody, Throttle::unlimited()).await
    }
}
