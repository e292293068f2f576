//! The vault's listeners: for friends, for the clients of closed homes, and for the daemon's status requests. Homes
//! that pair or request work are forwarded to the daemon.

use super::authorization::{Access, authorize, friend_of_earlier_generation};
use super::purge::RemovedData;
use super::status::{AnnouncedStatus, FriendStatus, Status};
use super::{ActiveConfig, HANDSHAKE_TIMEOUT, PAIRING_SOCKET, WORK_SOCKET};
use crate::vault::{DeletionList, SignedStatement, Vault};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thermidor_gateway::Gateway;
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file::remove_if_there;
use thermidor_model::name::HomeName;
use thermidor_tls::UnfinishedHandshakes;
use thermidor_transport::{
    AcceptedConnection, GATEWAY, TransportKey, WORK, Welcome, peek_server_name, refuse, requested_home,
    serve_connections, welcome,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

/// The most connections of all callers at the same time, including the idle lines of closed homes. More wait in the
/// kernel's queue. Unfinished handshakes take a quarter of them at most.
const CONNECTIONS_MAX: usize = 1024;
/// The most connections of one friend at the same time, including those that wait to be served. More are closed.
const FRIEND_CONNECTIONS_MAX: u32 = 128;
/// The most pairings at the same time. More are refused.
const GUESTS_MAX: usize = 4;

/// How long a pairing may take: two people wait for it.
const PAIRING_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a caller may take to receive the greeting, and the daemon to receive the status.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// What is known of a friend's connections since the start.
#[derive(Debug, Clone, Default)]
struct ConnectionStats {
    /// When the friend was last connected, in milliseconds since the Unix epoch.
    last_seen: Option<u64>,
    open: u32,
    /// The highest generation that the friend has shown.
    generation: u64,
}

pub(super) struct Listeners {
    vault: Vault,
    gateway: Arc<Gateway>,
    active: watch::Receiver<Option<Arc<ActiveConfig>>>,
    run: PathBuf,
    connections: Mutex<BTreeMap<HomeName, ConnectionStats>>,
    removed_data: RemovedData,
    guests: Semaphore,
    handshakes: UnfinishedHandshakes,
}

/// Counts a friend's connection until it is dropped.
struct ConnectionGuard<'a>(&'a Listeners, HomeName);

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut connections = self.0.connections.lock();
        let stats = connections.entry(self.1.clone()).or_default();
        stats.open = stats.open.saturating_sub(1);
        stats.last_seen = Some(unix_ms());
    }
}

/// Listens on a Unix socket; removes one that a previous process left.
pub(super) fn bind(path: &Path) -> io::Result<UnixListener> {
    remove_if_there(path)?;
    UnixListener::bind(path)
}

impl Listeners {
    pub(super) fn new(
        vault: Vault,
        gateway: Arc<Gateway>,
        active: watch::Receiver<Option<Arc<ActiveConfig>>>,
        removed_data: RemovedData,
        run: PathBuf,
    ) -> Self {
        let guests = Semaphore::new(GUESTS_MAX);
        let handshakes = UnfinishedHandshakes::default();
        Self { vault, gateway, active, run, connections: Mutex::default(), removed_data, guests, handshakes }
    }

    fn active_config(&self) -> Option<Arc<ActiveConfig>> {
        self.active.borrow().clone()
    }

    /// Accepts and serves connections. Dropping it closes all of them.
    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        serve_connections(listener, CONNECTIONS_MAX, move |stream, from| {
            let listeners = self.clone();
            async move {
                if let Err(error) = listeners.receive(stream).await {
                    tracing::debug!(%from, "{}", super::chain(error.as_ref()));
                }
            }
        })
        .await;
    }

    /// Accepts the clients of the ports that are passed on to closed homes, and hands them to the gateway.
    pub(super) async fn serve_passed(self: Arc<Self>, listener: TcpListener) {
        serve_connections(listener, CONNECTIONS_MAX, move |stream, _| {
            let gateway = self.gateway.clone();
            async move {
                if let Err(error) = gateway.pass_client(stream).await {
                    tracing::debug!(%error, "closed a client's connection");
                }
            }
        })
        .await;
    }

    async fn receive(&self, stream: TcpStream) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        const CROWDED: &str = "too many newer handshakes are under way";
        let Some(active) = self.active_config() else { return Ok(()) };

        let server_name = self
            .handshakes
            .run(timeout(HANDSHAKE_TIMEOUT, peek_server_name(&stream)))
            .await
            .ok_or(CROWDED)???;
        // A caller that this home's own gateway has passed on still asks for it by name.
        let is_own = requested_home(&server_name).is_some_and(|name| active.config.is_called(name));
        let kept = if is_own { Some(stream) } else { self.gateway.pass_caller(&server_name, stream)? };
        let Some(stream) = kept else { return Ok(()) };

        match self.handshakes.run(active.acceptor.accept(stream)).await.ok_or(CROWDED)?? {
            AcceptedConnection::Friend { key, generation, mut stream } => {
                let access = self.authorize(key, generation);
                self.record_generation(key, generation);
                match access {
                    Ok(access) => self.serve_friend(access, key, generation, stream).await?,
                    Err(reason) => {
                        let claim = self.later_generation_claim(key, generation).await;
                        timeout(SEND_TIMEOUT, refuse(&mut stream, &reason, claim.as_ref())).await??;
                    }
                }
            }
            AcceptedConnection::Guest(stream) => self.forward_to_daemon(stream).await?,
        }
        Ok(())
    }

    fn authorize(&self, key: TransportKey, generation: u64) -> Result<Access, String> {
        match self.active.borrow().as_ref() {
            Some(active) => authorize(&active.config, key, generation).map_err(|e| e.to_string()),
            None => Err("the vault is still starting: try again".into()),
        }
    }

    /// The claim of a later generation, for a friend that shows an earlier one.
    async fn later_generation_claim(&self, key: TransportKey, generation: u64) -> Option<SignedStatement> {
        let friend = friend_of_earlier_generation(&self.active_config()?.config, key, generation)?;
        let vault = self.vault.clone();
        let read = tokio::task::spawn_blocking(move || vault.generation_claim(&friend)).await;
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, "can't read a claim about a generation");
            None
        })
    }

    fn record_generation(&self, key: TransportKey, generation: u64) {
        let Some(active) = self.active_config() else { return };
        if let Some((friend, _)) = active.config.friend_with(key) {
            let mut connections = self.connections.lock();
            let stats = connections.entry(friend.clone()).or_default();
            stats.generation = stats.generation.max(generation);
        }
    }

    /// Serves a friend's connection until it ends, or until a new configuration would decide differently about it.
    async fn serve_friend(
        &self,
        access: Access,
        key: TransportKey,
        generation: u64,
        mut io: Box<TlsStream<TcpStream>>,
    ) -> io::Result<()> {
        let protocol = io.get_ref().1.alpn_protocol();
        let wants_work = protocol == Some(WORK);
        let wants_line = protocol == Some(GATEWAY);

        // A home that was recovered may be a thief's, until a person has confirmed it.
        if (wants_work || wants_line) && access.read_only {
            let refused = refuse(&mut io, "its recovery is not confirmed here yet", None);
            return timeout(SEND_TIMEOUT, refused).await.map_err(io::Error::other)?;
        }

        let mut active = self.active.clone();
        let home = active.borrow().as_ref().map(|active| active.config.name_at(&access.friend).clone());
        let Some(vault) = home else { return Ok(()) };
        let friend = access.friend.clone();
        let greeting =
            Welcome { vault, home: friend.clone(), generation: access.believed, read_only: access.read_only };

        if wants_line {
            let Some(passed) = self.gateway.home_with(key, generation) else {
                let reason = format!("{friend} is not under passes: in the settings of its vault");
                return timeout(SEND_TIMEOUT, refuse(&mut io, &reason, None)).await?;
            };
            self.connections.lock().entry(friend).or_default().last_seen = Some(unix_ms());
            timeout(SEND_TIMEOUT, welcome(&mut io, greeting)).await??;
            return self.gateway.serve_line(&passed, io).await;
        }

        let _counted = self.count_connection(&friend)?;
        timeout(SEND_TIMEOUT, welcome(&mut io, greeting)).await.map_err(io::Error::other)??;
        let caller = access.caller();

        let access_changed = active.wait_for(|active| {
            let now = active.as_ref().map(|active| authorize(&active.config, key, generation));
            now != Some(Ok(access.clone()))
        });
        let served = async {
            if !wants_work {
                self.vault.serve(io, caller).await;
                return Ok(());
            }
            let mut daemon = UnixStream::connect(self.run.join(WORK_SOCKET)).await?;
            daemon.write_all(format!("{friend}\n").as_bytes()).await?;
            copy_bidirectional(&mut io, &mut daemon).await.map(drop)
        };
        tokio::select! {

            served = served => served?,
            _ = access_changed => tracing::info!(%friend, "closing this friend's connection: its terms have changed"),
        }
        Ok(())
    }

    /// Counts a further connection of a friend, or fails if it has too many.
    fn count_connection(&self, friend: &HomeName) -> io::Result<ConnectionGuard<'_>> {
        let mut connections = self.connections.lock();
        let stats = connections.entry(friend.clone()).or_default();
        if stats.open >= FRIEND_CONNECTIONS_MAX {
            return Err(io::Error::other(format!("{friend} has too many connections")));
        }

        stats.open += 1;
        stats.last_seen = Some(unix_ms());
        Ok(ConnectionGuard(self, friend.clone()))
    }

    /// Passes the connection of a pairing home on to the daemon, which knows the code.
    async fn forward_to_daemon(&self, mut guest: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let Ok(_permit) = self.guests.try_acquire() else {
            return Err(io::Error::other("too many pairings at the same time"));
        };
        let mut daemon = UnixStream::connect(self.run.join(PAIRING_SOCKET)).await?;
        let paired = timeout(PAIRING_TIMEOUT, copy_bidirectional(&mut guest, &mut daemon)).await;
        paired.map_err(io::Error::other)?.map(drop)
    }

    /// Sends the status to everybody who connects. Only the daemon can reach the socket.
    pub(super) async fn serve_status(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let sent = timeout(SEND_TIMEOUT, self.send_status(stream)).await;
                    if let Ok(Err(error)) = sent {
                        tracing::debug!(%error, "the connection for the status was closed early");
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "can't accept a connection for the status");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    async fn send_status(&self, mut stream: UnixStream) -> io::Result<()> {
        let mut text = serde_json::to_vec(&self.status())?;
        text.push(b'\n');
        stream.write_all(&text).await?;
        stream.shutdown().await
    }

    fn status(&self) -> Status {
        let active = self.active_config();
        let names = active.iter().flat_map(|active| active.config.friends.keys().cloned());
        let mut left = self.removed_data.sizes();
        let mut friends = BTreeMap::new();
        for name in names {
            let status = self.friend_status(&name);
            friends.insert(name, status);
        }

        // A home that has become a friend again since the count is listed among the friends.
        if let Some(left) = &mut left {
            left.retain(|name, _| !friends.contains_key(name));
        }
        Status { version: Status::VERSION, friends, left }
    }

    fn friend_status(&self, name: &HomeName) -> FriendStatus {
        let mut status = FriendStatus::default();
        if let Some(usage) = self.vault.usage(name) {
            status.used = usage.used;
            status.quota = usage.quota;
            status.waiting = usage.waiting;
            status.newest = usage.newest;
        }

        status.announced_kit = self.vault.announced_kit(name);
        status.hold_request = self.vault.hold_request(name);
        status.announced = self.vault.deletions(name).iter().map(announced_status).collect();

        if let Some(stats) = self.connections.lock().get(name) {
            status.last_seen = stats.last_seen;
            status.connections = stats.open;
            status.highest_generation = stats.generation;
        }
        status
    }
}

fn announced_status(list: &DeletionList) -> AnnouncedStatus {
    AnnouncedStatus {
        number: list.number,
        folder: list.folder.clone(),
        announced: list.announced,
        blobs: list.blobs.len(),
        bytes: list.bytes(),
    }
}
