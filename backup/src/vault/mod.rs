//! The vault: a server of restic's REST protocol over folders that are lent to friends. `Vault::serve` gets each
//! connection, with what the transport knows about the caller.

mod authentication;
mod blob;
mod blob_store;
mod capacity;
mod challenge;
pub mod challenge_store;
mod client;
pub(crate) mod download;
mod error;
mod friend_space;
mod head;
mod kit_announcement;
mod listing;
mod pending_deletions;
mod quota;
pub(crate) mod rate_limits;
mod removed_friends;
pub(crate) mod request_path;
mod server;
mod signed_statement;
pub mod spread_format;
mod statement_error;
mod statements;
mod terms;
mod upload;
pub(crate) mod verification;
mod write_timeout;

pub use authentication::Caller;
pub use blob::{BlobKind, BlobName};
pub use capacity::{Capacity, ReachedLimit};
pub(crate) use challenge::ChallengeBuilder;
pub use challenge::{Challenge, ChallengeRequest, ChallengeResponse, Outcome, RANGE_MAX};
pub use client::{VaultClient, VaultClientError};
pub use friend_space::AnnouncedKit;
pub use head::{Finding, Head, SpreadHead};
pub use kit_announcement::{Announcement, NewKeys};
pub use listing::Listing;
pub use pending_deletions::{DeletionList, LIST_MAX};
pub use quota::{LOCKS_MAX, QuotaExceeded};
pub use rate_limits::{TransferLimits, Window};
pub use removed_friends::RemovalError;
pub use request_path::Folder;
pub use signed_statement::{
    DeletionScope, HomeAndVault, HomeKey, SignatureError, SignedStatement, Signer, Statement, StatementBody,
    VERSION,
};
pub use statement_error::StatementError;
pub use terms::Terms;

use friend_space::FriendSpace;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::tz::TimeZone;
use parking_lot::RwLock;
use rustix::fs::FlockOperation;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_gateway::Direction;
use thermidor_host::clock::unix_ms;
use thermidor_model::mail::holding::HoldRequest;
use thermidor_model::name::HomeName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use write_timeout::WriteTimeout;

/// How many connections of callers without a space are served at the same time. More wait.
const CONNECTIONS_MAX: usize = 256;
/// Bytes of a request that a connection may buffer.
const BUFFER_MAX: usize = 64 << 10;
/// How long a connection may be idle. restic closes idle ones after 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A function that returns a time in milliseconds.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

#[derive(Clone)]
pub struct VaultSettings {
    /// The home whose vault this is; the statements of friends name it, unless their [`Terms`] have another name.
    pub name: HomeName,
    /// How long a client may send nothing of a body, or accept nothing of a response.
    pub io_timeout: Duration,
    pub clock: Clock,
    /// A clock that nobody can set, in milliseconds from any starting point.
    pub uptime: Clock,
    /// Time zone of the agreed hours.
    pub zone: fn() -> TimeZone,
}

impl VaultSettings {
    /// Returns settings with the system's clock, the home's time zone, and an I/O timeout of a minute.
    pub fn new(name: HomeName) -> Self {
        let started = Instant::now();
        Self {
            name,
            io_timeout: Duration::from_secs(60),
            clock: Arc::new(unix_ms),
            uptime: Arc::new(move || started.elapsed().as_millis() as u64),
            zone: thermidor_host::time_zone::get,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("another process serves the vault {0}")]
    Taken(PathBuf),
    #[error("can't use the vault's folder {0}")]
    Io(PathBuf, #[source] io::Error),
}

/// What a friend keeps in the vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    pub used: u64,
    pub quota: u64,
    pub waiting: u64,
    /// When the newest snapshot arrived, in milliseconds since the Unix epoch.
    pub newest: Option<u64>,
}

struct Inner {
    root: PathBuf,
    settings: VaultSettings,
    spaces: RwLock<BTreeMap<HomeName, Arc<FriendSpace>>>,
    connections: Semaphore,
    /// The lock on the vault's folder, which is released when the vault is dropped.
    _lock: File,
}

/// The server of the space that is lent to friends. Clones are the same vault.
#[derive(Clone)]
pub struct Vault(Arc<Inner>);

impl Vault {
    /// Opens the vault's folder and locks it against other processes. Blocks on the disk.
    pub fn open(root: &Path, settings: VaultSettings) -> Result<Self, OpenError> {
        let failed = |e| OpenError::Io(root.to_owned(), e);
        fs::create_dir_all(root.join("friends")).map_err(failed)?;

        let lock = File::create(root.join("lock")).map_err(failed)?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(OpenError::Taken(root.to_owned())),
            Err(e) => return Err(failed(e.into())),
        }

        Ok(Self(Arc::new(Inner {
            root: root.to_owned(),
            settings,
            spaces: RwLock::default(),
            connections: Semaphore::new(CONNECTIONS_MAX),
            _lock: lock,
        })))
    }

    /// Lends space to a friend, or changes its terms. Counts what is there and deletes what a crash left half-written;
    /// blocks on the disk.
    pub fn lend(&self, friend: &HomeName, terms: Terms) -> Result<(), OpenError> {
        let mut spaces = self.0.spaces.write();
        if let Some(space) = spaces.get(friend) {
            space.set_terms(terms);
            return Ok(());
        }

        let root = self.0.root.join("friends").join(friend.as_str());
        let space = FriendSpace::open(root.clone(), friend.clone(), terms, self.uptime())
            .map_err(|e| OpenError::Io(root, e))?;
        spaces.insert(friend.clone(), Arc::new(space));
        Ok(())
    }

    /// How long the bytes that a gateway passes on for a friend must wait. They count towards its `up` and `down`.
    pub(crate) fn gateway_delay(&self, friend: &HomeName, direction: Direction, bytes: usize) -> Duration {
        let Some(space) = self.space(friend.as_str()) else { return Duration::ZERO };
        match direction {
            Direction::Up => space.upload_delay(bytes, self.minute()),
            Direction::Down => space.download_delay(bytes),
        }
    }

    /// Refuses a friend's requests from now on. Its data stay on disk.
    pub fn close(&self, friend: &HomeName) {
        self.0.spaces.write().remove(friend);
    }

    /// Returns what a friend keeps here, or `None` if no space is lent to it.
    pub fn usage(&self, friend: &HomeName) -> Option<Usage> {
        let space = self.space(friend.as_str())?;
        let quota = space.terms().quota;
        let state = space.state();
        let newest = (state.newest > 0).then_some(state.newest);
        Some(Usage { used: state.books.used, quota, waiting: state.books.waiting, newest })
    }

    /// The deletion lists of a friend that are not carried out yet.
    pub fn deletions(&self, friend: &HomeName) -> Vec<DeletionList> {
        let Some(space) = self.space(friend.as_str()) else { return Vec::new() };
        space.state().waiting.lists.values().cloned().collect()
    }

    /// The keys of a new kit that a friend has announced, signed with the confirmed one. `None` if it has announced
    /// nothing since the vault's start, or if that kit is the confirmed one by now.
    pub fn announced_kit(&self, friend: &HomeName) -> Option<NewKeys> {
        let space = self.space(friend.as_str())?;
        let confirmed_key = space.terms().key;
        let announced = space.state().announced_kit;
        announced.filter(|announced| Some(announced.by) == confirmed_key).map(|announced| announced.new)
    }

    /// A friend's last request to hold its mail, since the vault's start.
    pub fn hold_request(&self, friend: &HomeName) -> Option<HoldRequest> {
        self.space(friend.as_str()).and_then(|space| space.state().hold_request.clone())
    }

    /// The claim by which the friend's confirmed generation calls itself the only one. Blocks on the disk.
    pub fn generation_claim(&self, friend: &HomeName) -> Option<SignedStatement> {
        let record = self.space(friend.as_str())?.generation();
        match record {
            Ok(record) => match serde_json::from_slice(&record) {
                Ok(claim) => Some(claim),
                Err(error) => {
                    tracing::warn!(%friend, %error, "can't read the claim about the friend's generation");
                    None
                }
            },
            Err(error::Refusal::NotFound) => None,
            Err(error) => {
                tracing::warn!(%friend, %error, "can't read the claim about the friend's generation");
                None
            }
        }
    }

    /// Removes stale locks and carries out the deletions that are due. Returns for each friend the lists that are
    /// done, or the error. Call this every few minutes; it blocks on the disk.
    pub fn run_due_deletions(&self) -> Vec<(HomeName, io::Result<Vec<DeletionList>>)> {
        let spaces: Vec<_> = {
            let spaces = self.0.spaces.read();
            spaces.values().cloned().collect()
        };

        let uptime = self.uptime();
        for space in &spaces {
            if let Err(error) = space.remove_stale_locks(uptime) {
                tracing::warn!(friend = %space.friend, %error, "can't remove stale locks");
            }
        }
        spaces.iter().map(|space| (space.friend.clone(), space.run_due_deletions(uptime))).collect()
    }

    /// Serves one connection until it ends.
    pub async fn serve<IO>(&self, io: IO, caller: Caller)
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // Each friend has its own permits, so that its connections can't crowd out those of others.
        let known = self.space(caller.friend().as_str());
        let permits = known.as_ref().map_or(&self.0.connections, |space| &space.connections);
        let Ok(_permit) = permits.acquire().await else { return };

        let service = service_fn(|request| {
            let response = server::handle(self.clone(), caller.clone(), request);
            async { Ok::<_, Infallible>(response.await) }
        });

        let io = TokioIo::new(WriteTimeout::new(io, self.0.settings.io_timeout));
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(BUFFER_MAX)
            .half_close(true)
            .serve_connection(io, service)
            .await;
        if let Err(error) = served {
            tracing::debug!(%error, "a connection broke");
        }
    }

    fn settings(&self) -> &VaultSettings {
        &self.0.settings
    }

    fn space(&self, friend: &str) -> Option<Arc<FriendSpace>> {
        self.0.spaces.read().get(friend).cloned()
    }

    /// Whether that space is still lent: a friend may be removed while it is sending.
    fn lends(&self, space: &Arc<FriendSpace>) -> bool {
        self.space(space.friend.as_str()).is_some_and(|current| Arc::ptr_eq(&current, space))
    }

    fn now(&self) -> u64 {
        (self.0.settings.clock)()
    }

    fn uptime(&self) -> u64 {
        (self.0.settings.uptime)()
    }

    /// Minute of the day in the vault's time zone.
    fn minute(&self) -> u16 {
        rate_limits::minute_of_day(self.now(), &(self.0.settings.zone)())
    }
}
