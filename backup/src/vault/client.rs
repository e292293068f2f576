//! The client of a friend's vault, for everything that restic does not do. It trusts nothing that the vault returns:
//! lists are compared with what is known, heads must have the home's own signature, and every response has a size
//! limit.

use super::blob::{BlobKind, BlobName};
use super::capacity::Capacity;
use super::challenge::{Challenge, ChallengeResponse, Outcome};
use super::download::V2;
use super::head::Head;
use super::kit_announcement::Announcement;
use super::listing::Listing;
use super::pending_deletions::DeletionList;
use super::request_path::Folder;
use super::signed_statement::{HomeKey, SignatureError, SignedStatement, StatementBody};
use super::statement_error::StatementError;
use super::verification::{VerifyReply, VerifyRequest};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::mail::holding::{HoldOffer, HoldRequest};
use thermidor_model::name::{HomeName, UnixMs};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The longest response in bytes: a list of half a million names.
const RESPONSE_MAX: usize = 64 << 20;
/// The longest blob in bytes: twice the largest pack of restic.
const BLOB_MAX: usize = 256 << 20;

/// How long to wait for the vault's clock.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// How many characters of an error text are kept.
const REASON_MAX: usize = 500;

#[derive(Debug, thiserror::Error)]
pub enum VaultClientError {
    /// There is no connection, or it broke.
    #[error("the connection to the vault failed")]
    Broken(#[source] hyper::Error),
    #[error("the vault has not answered in {} s", .0.as_secs())]
    Silent(Duration),
    #[error("the vault answered {status}: {reason}")]
    Refused {
        status: StatusCode,
        /// The text that the vault sent.
        reason: String,
    },
    #[error("can't read the vault's answer: {0}")]
    Nonsense(String),
    /// This home's key did not sign the head.
    #[error("the vault shows a head that is not signed by this home")]
    Forged(#[source] SignatureError),
    /// This home signed the head for another repository or vault.
    #[error("the vault shows the head of another repository")]
    Misplaced,
}

impl VaultClientError {
    /// Whether a vault that knows this home has answered. Then it is responsible for what it returned.
    pub fn is_from_vault(&self) -> bool {
        match self {
            Self::Broken(_) | Self::Silent(_) => false,
            Self::Refused { status, .. } => *status != StatusCode::UNAUTHORIZED,
            Self::Nonsense(_) | Self::Forged(_) | Self::Misplaced => true,
        }
    }

    /// Whether the vault refused a deletion list because the repository has changed.
    pub fn is_outdated_list(&self) -> bool {
        matches!(self, Self::Refused { status: StatusCode::PRECONDITION_FAILED, .. })
    }

    /// Whether the vault has no such repository or file.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: StatusCode::NOT_FOUND, .. })
    }

    /// Number of the last accepted statement, if the vault refused one with a lower number.
    pub fn last_accepted_number(&self) -> Option<u64> {
        match self {
            Self::Refused { status: StatusCode::CONFLICT, reason } => StatementError::last_number_in(reason),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub struct VaultClient {
    /// The task that drives the connection. It is aborted when the client is dropped.
    _connection: JoinSet<()>,
    sender: SendRequest<Full<Bytes>>,
    home: HomeName,
    vault: HomeName,
    request_timeout: Duration,
    clock: Option<UnixMs>,
}

#[derive(Deserialize)]
struct ListEntry {
    name: BlobName,
    #[serde(default)]
    size: u64,
}

impl VaultClient {
    /// Starts HTTP on a connection to `vault` as `home`. Each response may take as long as `request_timeout`.
    pub async fn handshake<IO>(
        io: IO,
        home: HomeName,
        vault: HomeName,
        request_timeout: Duration,
    ) -> Result<Self, VaultClientError>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = handshake(TokioIo::new(io)).await.map_err(VaultClientError::Broken)?;
        let _connection = JoinSet::from_iter([async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "the connection to a vault broke");
            }
        }]);

        Ok(Self { _connection, sender, home, vault, request_timeout, clock: None })
    }

    /// The clock of a vault that is reachable at a local address.
    pub async fn clock_at(at: SocketAddr, home: &HomeName, vault: &HomeName) -> Option<UnixMs> {
        let stream = timeout(CLOCK_TIMEOUT, TcpStream::connect(at)).await.ok()?.ok()?;
        let mut client = Self::handshake(stream, home.clone(), vault.clone(), CLOCK_TIMEOUT).await.ok()?;
        // Any response has the time in its header.
        let _ = client.generation_claim().await;
        client.clock
    }

    /// The vault's clock in its last response, in whole seconds.
    pub fn clock(&self) -> Option<UnixMs> {
        self.clock
    }

    /// Lists a repository. `now` is recorded as the time of the listing, in ms since the Unix epoch.
    pub async fn list(&mut self, folder: &Folder, now: u64) -> Result<Head, VaultClientError> {
        let mut all = Vec::new();
        for kind in BlobKind::ALL.into_iter().filter(|kind| *kind != BlobKind::Locks) {
            let names = self.names(&format!("{}{}/", repository_path(folder), kind.as_str())).await?;
            all.extend(names.into_iter().map(|name| (kind, name)));
        }
        Ok(Head::of(now, all))
    }

    /// Lists a repository with sizes and locks. The locks come first: a backup that ends meanwhile shows by its lock
    /// or by its snapshot.
    pub async fn listing(&mut self, folder: &Folder) -> Result<Listing, VaultClientError> {
        let kinds = [BlobKind::Locks, BlobKind::Snapshots, BlobKind::Index, BlobKind::Data, BlobKind::Keys];
        self.listing_of(folder, &kinds).await
    }

    /// Lists some kinds of files of a repository, with their sizes.
    pub async fn listing_of(
        &mut self,
        folder: &Folder,
        kinds: &[BlobKind],
    ) -> Result<Listing, VaultClientError> {
        let mut listing = Listing::default();
        for &kind in kinds {
            let listed = self.entries(&format!("{}{}/", repository_path(folder), kind.as_str())).await?;
            listing.sizes.extend(listed.into_iter().map(|entry| ((kind, entry.name), entry.size)));
        }
        Ok(listing)
    }

    /// Whether the repository has restic's config, which is in no head because it has no hash for a name.
    pub async fn has_config(&mut self, folder: &Folder) -> Result<bool, VaultClientError> {
        match self.request(Method::GET, &format!("{}config", repository_path(folder)), Vec::new()).await {
            Err(e) if e.is_not_found() => Ok(false),
            config => Ok(!config?.is_empty()),
        }
    }

    /// The head that the vault keeps, with its number.
    pub async fn head(
        &mut self,
        folder: &Folder,
        key: &HomeKey,
    ) -> Result<Option<(u64, Head)>, VaultClientError> {
        let response = match self.request(Method::GET, &endpoint_path("head", folder), Vec::new()).await {
            Err(VaultClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => return Ok(None),
            response => response?,
        };

        let statement =
            key.verify(&from_json::<SignedStatement>(&response)?).map_err(VaultClientError::Forged)?;
        let is_ours = statement.home == self.home && statement.vault == self.vault;
        match statement.says {
            StatementBody::Head(head) if is_ours && statement.folder == folder.as_str() => {
                Ok(Some((statement.number, head)))
            }
            _ => Err(VaultClientError::Misplaced),
        }
    }

    /// Returns the snapshots that exist but are not in the signed head: some of their files could not be read, or the
    /// home could not confirm that they are complete. The set is empty if there is no head, or only one of another
    /// kit.
    pub async fn unsigned_snapshots(
        &mut self,
        folder: &Folder,
        key: &HomeKey,
    ) -> Result<BTreeSet<BlobName>, VaultClientError> {
        let head = match self.head(folder, key).await {
            Ok(Some((_, head))) => head,
            Ok(None) | Err(VaultClientError::Forged(_)) => return Ok(BTreeSet::new()),
            Err(e) => return Err(e),
        };
        Ok(self.snapshots(folder).await?.difference(head.snapshots()).copied().collect())
    }

    pub async fn snapshots(&mut self, folder: &Folder) -> Result<BTreeSet<BlobName>, VaultClientError> {
        self.names(&format!("{}{}/", repository_path(folder), BlobKind::Snapshots.as_str())).await
    }

    /// Returns the snapshots in the view of a past time, which is in seconds since the Unix epoch.
    pub async fn snapshots_as_of(
        &mut self,
        folder: &Folder,
        at_s: u64,
    ) -> Result<BTreeSet<BlobName>, VaultClientError> {
        self.names(&format!("-/as-of/{at_s}/{}{}/", repository_path(folder), BlobKind::Snapshots.as_str()))
            .await
    }

    async fn names(&mut self, path: &str) -> Result<BTreeSet<BlobName>, VaultClientError> {
        Ok(self.entries(path).await?.into_iter().map(|entry| entry.name).collect())
    }

    async fn entries(&mut self, path: &str) -> Result<Vec<ListEntry>, VaultClientError> {
        from_json(&self.request(Method::GET, path, Vec::new()).await?)
    }

    pub(crate) async fn create(&mut self, folder: &Folder) -> Result<(), VaultClientError> {
        let path = format!("{}?create=true", repository_path(folder));
        self.request(Method::POST, &path, Vec::new()).await?;
        Ok(())
    }

    pub(crate) async fn put_lock(&mut self, folder: &Folder, content: &[u8]) -> Result<(), VaultClientError> {
        self.request(Method::POST, &lock_path(folder, BlobName::of(content)), content.to_vec())
            .await
            .map(drop)
    }

    pub(crate) async fn remove_lock(
        &mut self,
        folder: &Folder,
        name: BlobName,
    ) -> Result<(), VaultClientError> {
        self.request(Method::DELETE, &lock_path(folder, name), Vec::new()).await.map(drop)
    }

    pub async fn send_head(
        &mut self,
        folder: &Folder,
        signed: &SignedStatement,
    ) -> Result<(), VaultClientError> {
        self.request(Method::POST, &endpoint_path("head", folder), to_json(signed)?).await.map(|_| ())
    }

    /// Sends a signed deletion list or cancellation.
    pub async fn announce(&mut self, signed: &SignedStatement) -> Result<(), VaultClientError> {
        self.request(Method::POST, &endpoint_path("deletions", &Folder::ROOT), to_json(signed)?)
            .await
            .map(|_| ())
    }

    /// The space that this home has in the vault.
    pub async fn capacity(&mut self) -> Result<Capacity, VaultClientError> {
        from_json(&self.request(Method::GET, &endpoint_path("room", &Folder::ROOT), Vec::new()).await?)
    }

    /// Whether a blob matches its name, according to the vault.
    pub async fn verify_blob(
        &mut self,
        folder: &Folder,
        kind: BlobKind,
        name: BlobName,
    ) -> Result<bool, VaultClientError> {
        let body = to_json(&VerifyRequest { kind, name })?;
        let response = self.request(Method::POST, &endpoint_path("verify", folder), body).await?;
        Ok(from_json::<VerifyReply>(&response)?.intact)
    }

    /// The deletion lists that wait.
    pub async fn deletions(&mut self) -> Result<Vec<DeletionList>, VaultClientError> {
        from_json(&self.request(Method::GET, &endpoint_path("deletions", &Folder::ROOT), Vec::new()).await?)
    }

    /// The claim about this home's generation that the vault keeps.
    pub async fn generation_claim(&mut self) -> Result<Option<SignedStatement>, VaultClientError> {
        match self.request(Method::GET, &endpoint_path("generation", &Folder::ROOT), Vec::new()).await {
            Err(VaultClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            response => from_json(&response?).map(Some),
        }
    }

    pub async fn send_generation_claim(&mut self, signed: &SignedStatement) -> Result<(), VaultClientError> {
        self.request(Method::POST, &endpoint_path("generation", &Folder::ROOT), to_json(signed)?)
            .await
            .map(drop)
    }

    pub async fn announce_kit(&mut self, announcement: &Announcement) -> Result<(), VaultClientError> {
        self.request(Method::POST, &endpoint_path("kit", &Folder::ROOT), to_json(announcement)?)
            .await
            .map(drop)
    }

    /// Requests that the friend hold this home's mail. The vault refuses with 403 if the friend has not agreed.
    pub async fn request_hold(&mut self, request: &HoldRequest) -> Result<HoldOffer, VaultClientError> {
        from_json(
            &self.request(Method::POST, &endpoint_path("mail", &Folder::ROOT), to_json(request)?).await?,
        )
    }

    /// Sends a retention challenge. Any answer but the right one is a failed challenge; an error means that the vault
    /// was not reached or no longer knows this home.
    pub async fn challenge(
        &mut self,
        folder: &Folder,
        challenge: &Challenge,
    ) -> Result<Outcome, VaultClientError> {
        let question = to_json(&challenge.question)?;
        let result = self.request(Method::POST, &endpoint_path("challenge", folder), question).await;
        match result.and_then(|response| from_json::<ChallengeResponse>(&response)) {
            Err(e) if !e.is_from_vault() => Err(e),
            result => Ok(challenge.check_response(result)),
        }
    }

    /// Reads a blob to its end, and returns whether it matches its name. The timeout applies to each chunk.
    pub async fn is_blob_intact(
        &mut self,
        folder: &Folder,
        kind: BlobKind,
        name: BlobName,
    ) -> Result<bool, VaultClientError> {
        let path = format!("{}{}/{name}", repository_path(folder), kind.as_str());
        let request_timeout = self.request_timeout;
        let timed_out = |_| VaultClientError::Silent(request_timeout);
        let response = timeout(request_timeout, self.send(Method::GET, &path, Vec::new()))
            .await
            .map_err(timed_out)??;
        let status = response.status();
        let mut body = response.into_body();

        if status != StatusCode::OK {
            let body = timeout(request_timeout, Limited::new(body, RESPONSE_MAX).collect())
                .await
                .map_err(timed_out)?;
            let body = body.map_err(|e| VaultClientError::Nonsense(e.to_string()))?.to_bytes();
            return Err(refused(status, &body));
        }

        let mut hasher = Context::new(&SHA256);
        let mut received = 0;
        while let Some(frame) = timeout(request_timeout, body.frame()).await.map_err(timed_out)? {
            let chunk = frame.map_err(VaultClientError::Broken)?.into_data().unwrap_or_default();
            hasher.update(&chunk);
            received += chunk.len();
            if received > BLOB_MAX {
                return Ok(false);
            }
        }
        Ok(BlobName::from_digest(hasher.finish()) == name)
    }

    async fn request(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Bytes, VaultClientError> {
        let request_timeout = self.request_timeout;
        let exchange = async {
            let response = self.send(method, path, body).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_MAX).collect().await;
            let body = body.map_err(|e| VaultClientError::Nonsense(e.to_string()))?.to_bytes();
            if status == StatusCode::OK { Ok(body) } else { Err(refused(status, &body)) }
        };
        timeout(request_timeout, exchange).await.map_err(|_| VaultClientError::Silent(request_timeout))?
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Response<Incoming>, VaultClientError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/{}/{path}", self.home))
            .header(header::HOST, self.vault.as_str())
            .header(header::ACCEPT, V2)
            .body(Full::new(body.into()))
            .map_err(|e| VaultClientError::Nonsense(e.to_string()))?;

        self.sender.ready().await.map_err(VaultClientError::Broken)?;
        let response = self.sender.send_request(request).await.map_err(VaultClientError::Broken)?;
        self.clock = response.headers().get(header::DATE).and_then(parse_date).or(self.clock);
        Ok(response)
    }
}

/// Parses the time of an HTTP header.
fn parse_date(header: &HeaderValue) -> Option<UnixMs> {
    let time = jiff::fmt::rfc2822::parse(header.to_str().ok()?).ok()?;
    u64::try_from(time.timestamp().as_millisecond()).ok()
}

fn refused(status: StatusCode, body: &[u8]) -> VaultClientError {
    let reason = String::from_utf8_lossy(body).trim().chars().take(REASON_MAX).collect();
    VaultClientError::Refused { status, reason }
}

/// Path of a repository below the home's name.
fn repository_path(folder: &Folder) -> String {
    if *folder == Folder::ROOT { String::new() } else { format!("{folder}/") }
}

fn lock_path(folder: &Folder, name: BlobName) -> String {
    format!("{}{}/{name}", repository_path(folder), BlobKind::Locks.as_str())
}

fn endpoint_path(verb: &str, folder: &Folder) -> String {
    if *folder == Folder::ROOT { format!("-/{verb}") } else { format!("-/{verb}/{folder}") }
}

fn to_json(value: &impl serde::Serialize) -> Result<Vec<u8>, VaultClientError> {
    serde_json::to_vec(value).map_err(|e| VaultClientError::Nonsense(e.to_string()))
}

fn from_json<T: DeserializeOwned>(response: &[u8]) -> Result<T, VaultClientError> {
    serde_json::from_slice(response).map_err(|e| VaultClientError::Nonsense(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_a_vault_is_parsed_from_http() {
        let parse = |text| parse_date(&HeaderValue::from_static(text));
        assert_eq!(parse("Sat, 19 Dec 2026 19:05:30 GMT"), Some(1_797_707_130_000));
        assert_eq!(parse("soon"), None);
    }
}
