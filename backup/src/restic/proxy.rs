//! A local HTTP proxy between restic and a vault, with three uses. It may only record deletions: restic's own `prune`
//! runs against it and so shows what can be deleted, which only restic knows. It may pass everything on and draw
//! retention challenges from the packs that pass. Or it lowers the cost of the key that restic creates.

use super::challenge_sampler::{PendingChallenge, SampledBody, SharedChallenges};
use super::error::ResticError;
use super::key_file;
use super::repository::{Repository, Secret};
use crate::vault::challenge_store::ChallengeStore;
use crate::vault::request_path::{RequestPath, Resource, View};
use crate::vault::{BlobKind, BlobName, request_path};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use thermidor_model::name::HomeName;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The longest list that is read, in bytes: half a million names.
const LIST_MAX: usize = 64 << 20;
/// The longest key file that is read, in bytes; restic writes about 450.
const KEY_FILE_MAX: usize = 64 << 10;
/// The most connections that are served at the same time; restic uses five.
const CONNECTIONS_MAX: usize = 32;

type Failure = Box<dyn Error + Send + Sync>;
type ProxyResponse = Response<Either<SampledBody, Full<Bytes>>>;

pub(super) type Deleted = BTreeSet<(BlobKind, BlobName)>;

struct ProxyState {
    vault: SocketAddr,
    home: HomeName,
    /// The header that this proxy expects of restic.
    authorization: String,
    /// The recorded deletions; `None` if deletions are passed on.
    deleted: Option<Mutex<Deleted>>,
    /// The drawn challenges; `None` if none are drawn.
    drawn: Option<SharedChallenges>,
    /// The password of the key that restic is about to create.
    new_password: Option<Secret>,
}

/// The running proxy. Dropping it stops it.
pub(super) struct ResticProxy {
    _task: JoinSet<()>,
    state: Arc<ProxyState>,
    /// The repository as seen through the proxy.
    pub repository: Repository,
}

impl ResticProxy {
    /// Starts a proxy that records deletions. It has its own password, so that other local programs can't record any.
    pub async fn recording_deletions(target: &Repository) -> Result<Self, ResticError> {
        Self::start(target, Some(Mutex::default()), None, None).await
    }

    /// Like [`Self::recording_deletions`], with some snapshots hidden from the start.
    pub async fn hiding_snapshots(
        target: &Repository,
        snapshots: impl Iterator<Item = BlobName>,
    ) -> Result<Self, ResticError> {
        Self::hiding(target, snapshots.map(|name| (BlobKind::Snapshots, name)).collect()).await
    }

    /// Like [`Self::hiding_snapshots`], with blobs of any kind. They count as recorded deletions.
    pub async fn hiding(target: &Repository, hidden: Deleted) -> Result<Self, ResticError> {
        Self::start(target, Some(Mutex::new(hidden)), None, None).await
    }

    /// Starts a proxy that stores a new key for this password with the smallest cost: see [`key_file`].
    pub async fn rewriting_keys(target: &Repository, password: &Secret) -> Result<Self, ResticError> {
        Self::start(target, None, None, Some(password.clone())).await
    }

    async fn start(
        target: &Repository,
        deleted: Option<Mutex<Deleted>>,
        drawn: Option<SharedChallenges>,
        new_password: Option<Secret>,
    ) -> Result<Self, ResticError> {
        let io_error = |e| ResticError::Io("the loopback interface".into(), e);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(io_error)?;

        let password = Secret::new(BlobName::of(&rand::random::<[u8; 32]>()).to_string());
        let credentials = BASE64_STANDARD.encode(format!("{}:{}", target.home, password.expose()));
        let state = Arc::new(ProxyState {
            vault: target.at,
            home: target.home.clone(),
            authorization: format!("Basic {credentials}"),
            deleted,
            drawn,
            new_password,
        });

        let at = listener.local_addr().map_err(io_error)?;
        let repository = Repository { at, password: Some(password), ..target.clone() };
        Ok(Self { _task: JoinSet::from_iter([accept(listener, state.clone())]), state, repository })
    }

    /// The recorded deletions.
    pub fn deleted(&self) -> Deleted {
        self.state.deleted().map(|deleted| deleted.clone()).unwrap_or_default()
    }
}

impl ProxyState {
    /// The recorded deletions, if they are not passed on.
    fn deleted(&self) -> Option<MutexGuard<'_, Deleted>> {
        self.deleted.as_ref().map(|deleted| deleted.lock())
    }

    fn is_deleted(&self, blob: (BlobKind, BlobName)) -> bool {
        self.deleted().is_some_and(|deleted| deleted.contains(&blob))
    }
}

async fn accept(listener: TcpListener, state: Arc<ProxyState>) {
    let mut served = JoinSet::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "restic's proxy can't accept a connection: trying again");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                continue;
            }
        };

        while served.len() >= CONNECTIONS_MAX {
            served.join_next().await;
        }
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "short answers of restic's proxy may be delayed");
        }

        let state = state.clone();
        served.spawn(async move {
            let upstream = Arc::new(tokio::sync::Mutex::new(None));
            let service = service_fn(|request| {
                let state = state.clone();
                let upstream = upstream.clone();
                async move { handle(&state, &upstream, request).await.map_err(io::Error::other) }
            });
            if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await {
                tracing::debug!(%error, "a connection to restic's proxy broke");
            }
        });
    }
}

type Upstream = tokio::sync::Mutex<Option<SendRequest<SampledBody>>>;

/// Handles a request. An error closes the connection, as if the vault had closed it.
async fn handle(
    state: &ProxyState,
    upstream: &Upstream,
    request: Request<Incoming>,
) -> Result<ProxyResponse, Failure> {
    // The password is random, long, and used for one run, so timing reveals nothing.
    let authorization = request.headers().get(header::AUTHORIZATION).map(|given| given.as_bytes());
    if authorization != Some(state.authorization.as_bytes()) {
        return Ok(plain_response(StatusCode::UNAUTHORIZED, Bytes::new()));
    }

    let resource = match request_path::parse(request.uri().path()) {
        Some(RequestPath::Restic(_, View::Live, resource)) => resource,
        _ => return Ok(plain_response(StatusCode::NOT_FOUND, Bytes::new())),
    };
    match (resource, request.method()) {
        (Resource::Blob(kind, name), &Method::DELETE)
            if kind != BlobKind::Locks && state.deleted.is_some() =>
        {
            if let Some(mut deleted) = state.deleted() {
                deleted.insert((kind, name));
            }
            Ok(plain_response(StatusCode::OK, Bytes::new()))
        }
        (Resource::Config | Resource::Whole, &Method::DELETE) => {
            Ok(plain_response(StatusCode::FORBIDDEN, Bytes::new()))
        }
        (Resource::Blob(BlobKind::Keys, _), &Method::POST) if let Some(password) = &state.new_password => {
            upload_key(state, upstream, request, password.clone()).await
        }
        (Resource::Blob(kind, name), method) => {
            let is_deleted = state.is_deleted((kind, name));
            match *method {
                // A blob that is sent again is kept.
                Method::POST => {
                    if let Some(mut deleted) = state.deleted() {
                        deleted.remove(&(kind, name));
                    }
                    upload(state, upstream, request, kind, name).await
                }
                _ if is_deleted => Ok(plain_response(StatusCode::NOT_FOUND, Bytes::new())),
                Method::GET => download(state, upstream, request, kind, name).await,
                _ => forward(state, upstream, request.map(SampledBody::pass_through)).await.map(pass_through),
            }
        }
        (Resource::List(kind), &Method::GET) if state.deleted.is_some() => {
            list(state, upstream, request, kind).await
        }
        _ => forward(state, upstream, request.map(SampledBody::pass_through)).await.map(pass_through),
    }
}

/// Passes an upload on. The challenge for a pack counts once the vault has accepted the pack.
async fn upload(
    state: &ProxyState,
    upstream: &Upstream,
    request: Request<Incoming>,
    kind: BlobKind,
    name: BlobName,
) -> Result<ProxyResponse, Failure> {
    let pending = PendingChallenge::default();
    let (parts, body) = request.into_parts();
    let body = match &state.drawn {
        Some(_) if kind == BlobKind::Data => SampledBody::upload(body, &parts.headers, name, &pending),
        _ => SampledBody::pass_through(body),
    };

    let reply = forward(state, upstream, Request::from_parts(parts, body)).await?;
    let challenge = pending.lock().take();
    if let (Some(drawn), Some(challenge), StatusCode::OK) = (&state.drawn, challenge, reply.status()) {
        drawn.lock().add(challenge, &mut rand::rng());
    }
    Ok(pass_through(reply))
}

/// Stores a key with the smallest cost, and so under another name than restic has given it.
async fn upload_key(
    state: &ProxyState,
    upstream: &Upstream,
    request: Request<Incoming>,
    password: Secret,
) -> Result<ProxyResponse, Failure> {
    let (parts, body) = request.into_parts();
    let original = Limited::new(body, KEY_FILE_MAX).collect().await?.to_bytes();
    let rewrite = move || match key_file::with_smallest_cost(&original, &password) {
        Some(rewritten) => Bytes::from(rewritten),
        None => {
            tracing::warn!("this restic writes keys in an unknown format, so each start of it stays slow");
            original
        }
    };
    let content = tokio::task::spawn_blocking(rewrite).await?;

    let folder = parts.uri.path().rsplit_once('/').unwrap_or_default().0;
    let request = Request::post(format!("{folder}/{}", BlobName::of(&content)));
    forward(state, upstream, request.body(SampledBody::whole(content))?).await.map(pass_through)
}

async fn download(
    state: &ProxyState,
    upstream: &Upstream,
    request: Request<Incoming>,
    kind: BlobKind,
    name: BlobName,
) -> Result<ProxyResponse, Failure> {
    let (parts, body) = forward(state, upstream, request.map(SampledBody::pass_through)).await?.into_parts();
    let body = match &state.drawn {
        Some(drawn) if kind == BlobKind::Data && parts.status.is_success() => {
            SampledBody::download(body, &parts.headers, name, drawn)
        }
        _ => SampledBody::pass_through(body),
    };
    Ok(Response::from_parts(parts, Either::Left(body)))
}

fn pass_through(reply: Response<Incoming>) -> ProxyResponse {
    reply.map(|body| Either::Left(SampledBody::pass_through(body)))
}

fn plain_response(status: StatusCode, body: Bytes) -> ProxyResponse {
    let mut reply = Response::new(Either::Right(Full::new(body)));
    *reply.status_mut() = status;
    reply
}

/// Passes a request on. Each connection to the proxy has its own to the vault, which is reopened if it was closed.
async fn forward(
    state: &ProxyState,
    upstream: &Upstream,
    mut request: Request<SampledBody>,
) -> Result<Response<Incoming>, Failure> {
    let mut upstream = upstream.lock().await;
    let headers = request.headers_mut();
    headers.remove(header::AUTHORIZATION);
    headers.remove(header::CONNECTION);
    headers.insert(header::HOST, state.home.as_str().parse()?);

    let mut previous: Option<SendRequest<SampledBody>> = upstream.take();
    let is_open = match &mut previous {
        Some(sender) => sender.ready().await.is_ok(),
        None => false,
    };
    let mut sender = match previous {
        Some(sender) if is_open => sender,
        _ => {
            let stream = TcpStream::connect(state.vault).await?;
            stream.set_nodelay(true)?;
            let (sender, connection) = handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            sender
        }
    };

    let reply = sender.send_request(request).await?;
    *upstream = Some(sender);
    Ok(reply)
}

/// Removes the recorded deletions from a list, in both formats of the protocol.
async fn list(
    state: &ProxyState,
    upstream: &Upstream,
    request: Request<Incoming>,
    kind: BlobKind,
) -> Result<ProxyResponse, Failure> {
    let reply = forward(state, upstream, request.map(SampledBody::pass_through)).await?;
    let (mut parts, body) = reply.into_parts();
    let body = Limited::new(body, LIST_MAX).collect().await?.to_bytes();
    if parts.status != StatusCode::OK {
        return Ok(Response::from_parts(parts, Either::Right(Full::new(body))));
    }

    let mut all: Vec<serde_json::Value> = serde_json::from_slice(&body)?;
    all.retain(|entry| {
        let name = entry.as_str().or_else(|| entry.get("name")?.as_str()).and_then(BlobName::parse);
        name.is_none_or(|name| !state.is_deleted((kind, name)))
    });

    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.remove(header::TRANSFER_ENCODING);
    Ok(Response::from_parts(parts, Either::Right(Full::new(serde_json::to_vec(&all)?.into()))))
}

/// A proxy that draws a retention challenge for each pack that restic sends or reads completely.
pub struct SamplingProxy {
    /// The proxy, or `None` for a spread backup, whose own server draws challenges about the shares.
    proxy: Option<ResticProxy>,
    target: Repository,
}

impl SamplingProxy {
    /// Starts the proxy; new challenges are added to `store`.
    pub async fn begin(target: &Repository, store: ChallengeStore) -> Result<Self, ResticError> {
        let proxy = if target.folder.is_spread() {
            None
        } else {
            Some(ResticProxy::start(target, None, Some(Arc::new(Mutex::new(store))), None).await?)
        };
        Ok(Self { proxy, target: target.clone() })
    }

    /// The repository to give to restic.
    pub fn repository(&self) -> &Repository {
        self.proxy.as_ref().map_or(&self.target, |proxy| &proxy.repository)
    }

    /// Returns the store with the challenges so far.
    pub fn challenge_store(&self) -> ChallengeStore {
        let drawn = self.proxy.as_ref().and_then(|proxy| proxy.state.drawn.as_ref());
        drawn.map(|drawn| drawn.lock().clone()).unwrap_or_default()
    }
}
