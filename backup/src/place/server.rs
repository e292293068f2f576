//! Serves a vault's protocol for a place (a disk, a server or a bucket that only stores files): restic's requests, and
//! the further requests of backup jobs.

use super::claims::{OwnPlace, Writer, verify_with_kit};
use super::error::{PlaceError, if_exists};
use super::files::{ChunkStream, RepositoryFile};
use super::http;
use super::store::Store;
use crate::vault::download::{ByteRange, V2, requested_range};
use crate::vault::request_path::{self, Endpoint, RequestPath, Resource, View};
use crate::vault::verification::{VerifyReply, VerifyRequest};
use crate::vault::{
    BlobKind, BlobName, Capacity, ChallengeRequest, ChallengeResponse, Folder, StatementBody, StatementError,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use ring::digest::{Context, SHA256};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use thermidor_transport::{Throttle, listen_with_small_buffers, local_user, serve_connections};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

/// The most connections that are served at the same time; more wait.
const CONNECTIONS_MAX: usize = 32;
/// Packs leave this many bytes free, because deleting old backups begins with writing a lock, an index and a head.
const RESERVE: u64 = 256 << 20;

type PlaceReply = Response<UnsyncBoxBody<Bytes, PlaceError>>;

/// A local server that shows a place as a vault. Dropping it closes the port and the place.
pub struct PlaceServer {
    _task: JoinSet<()>,
    at: SocketAddr,
    session: Arc<PlaceSession>,
}

struct PlaceSession {
    place: OwnPlace,
    /// The copy of the home that writes, or `None` if the session is read-only.
    writer: Option<Writer>,
    throttle: Option<Throttle>,
    /// The repositories that are ready for uploads.
    prepared: Mutex<BTreeSet<String>>,
    last_error: watch::Sender<Option<PlaceError>>,
}

impl PlaceServer {
    /// Starts the server on a local port. `throttle` is for a place that may be behind a slow line.
    pub async fn open(
        place: OwnPlace,
        writer: Option<Writer>,
        throttle: Option<Throttle>,
    ) -> std::io::Result<Self> {
        let listener = match throttle {
            Some(_) => listen_with_small_buffers()?,
            None => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        };
        let at = listener.local_addr()?;

        let session = Arc::new(PlaceSession {
            place,
            writer,
            throttle,
            prepared: Mutex::default(),
            last_error: watch::Sender::default(),
        });
        let serving = session.clone();
        let serve = move |stream, from| serving.clone().serve(stream, from, at);
        Ok(Self {
            _task: JoinSet::from_iter([serve_connections(listener, CONNECTIONS_MAX, serve)]),
            at,
            session,
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.at
    }

    pub fn place(&self) -> &OwnPlace {
        &self.session.place
    }

    /// Returns the place's last error, of which restic sees only a connection that breaks.
    pub fn last_error(&self) -> Option<PlaceError> {
        self.session.last_error.borrow().clone()
    }

    /// Waits for an error after which restic would retry for minutes in vain.
    pub async fn wait_for_lasting_error(&self) -> PlaceError {
        let mut errors = self.session.last_error.subscribe();
        let lasting = errors.wait_for(is_lasting).await.ok().and_then(|error| error.clone());
        lasting.unwrap_or_else(|| PlaceError::failed("the place was closed"))
    }
}

/// Whether this is an error after which restic would retry in vain.
fn is_lasting(error: &Option<PlaceError>) -> bool {
    !matches!(
        error,
        None | Some(
            PlaceError::Failed(_)
                | PlaceError::Unreachable(_)
                | PlaceError::RadiatorSilent { .. }
                | PlaceError::Unreadable
                | PlaceError::NotFound
        )
    )
}

fn streamed_reply(status: StatusCode, length: u64, chunks: ChunkStream) -> PlaceReply {
    let mut reply = Response::new(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    reply
}

fn reply(status: StatusCode, content: impl Into<Bytes>) -> PlaceReply {
    let content = content.into();
    streamed_reply(status, content.len() as u64, stream::iter([Ok(content)]).boxed())
}

fn json(value: &impl serde::Serialize) -> Result<PlaceReply, PlaceError> {
    Ok(reply(StatusCode::OK, serde_json::to_vec(value).map_err(PlaceError::failed)?))
}

fn parse_json<T: serde::de::DeserializeOwned>(content: &[u8]) -> Result<T, PlaceError> {
    serde_json::from_slice(content).map_err(PlaceError::failed)
}

/// Streams what is left of a request's body.
fn remaining_body(body: &Arc<Mutex<Incoming>>, throttle: Option<Throttle>) -> ChunkStream {
    let next = |(body, throttle): (Arc<Mutex<Incoming>>, Option<Throttle>)| async move {
        let Some(frame) = body.lock().await.frame().await else { return Ok(None) };
        let chunk = frame.map_err(PlaceError::failed)?.into_data().unwrap_or_default();
        if let Some(throttle) = &throttle {
            throttle.wait_for(chunk.len()).await;
        }
        Ok(Some((chunk, (body, throttle))))
    };
    stream::try_unfold((body.clone(), throttle), next).boxed()
}

impl PlaceSession {
    /// Serves only this process's user, like the port that leads to a vault.
    async fn serve(self: Arc<Self>, stream: TcpStream, from: SocketAddr, at: SocketAddr) {
        match stream.set_nodelay(true).and(local_user(from, at).await) {
            Ok(Some(user)) if user == rustix::process::geteuid().as_raw() => {}
            other => return tracing::debug!(?other, "refused a local connection to a place for backups"),
        }

        let service = service_fn(|request| self.clone().handle(request));
        if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "a connection to a place for backups broke");
        }
    }

    /// Records an error, unless a lasting one is recorded already.
    fn record_error(&self, error: &PlaceError) {
        self.last_error.send_modify(|last| {
            if !is_lasting(last) {
                *last = Some(error.clone());
            }
        });
    }

    /// Handles a request. Most errors close the connection, as if a friend were offline, because a job would take a
    /// refusal for lost data.
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Result<PlaceReply, PlaceError> {
        let (parts, body) = request.into_parts();
        let size = body.size_hint().lower();
        let body = Arc::new(Mutex::new(body));
        let chunks = remaining_body(&body, self.throttle.clone());

        let result = match request_path::parse(parts.uri.path()) {
            Some(RequestPath::Restic(folder, View::Live, resource)) if folder != Folder::ROOT => {
                self.handle_restic(folder.as_str(), resource, &parts, (size, chunks)).await
            }
            // A place has no views of the past.
            Some(RequestPath::Restic(_, _, Resource::List(_))) => Ok(reply(StatusCode::OK, "[]")),
            Some(RequestPath::Own(endpoint, folder)) => {
                self.handle_job(endpoint, folder.as_str(), &parts.method, chunks).await
            }
            _ => Err(PlaceError::NotFound),
        };

        let (status, error) = match result {
            Err(error @ PlaceError::NotFound) => (StatusCode::NOT_FOUND, error),
            Err(error @ PlaceError::Unreadable) => (StatusCode::INTERNAL_SERVER_ERROR, error),
            Err(error @ PlaceError::Full) => (StatusCode::INSUFFICIENT_STORAGE, error),
            result => return result.inspect_err(|error| self.record_error(error)),
        };
        // The body is drained, because a client that is still sending would not see the response.
        remaining_body(&body, None).try_for_each(|_| std::future::ready(Ok(()))).await?;
        Ok(reply(status, error.to_string()))
    }

    async fn claim(&self) -> Result<(), PlaceError> {
        self.place.claim(self.writer.ok_or(PlaceError::ReadOnly)?).await
    }

    /// Claims the place and makes a repository ready for uploads, once in a session.
    async fn prepare(&self, repository: &str) -> Result<(), PlaceError> {
        let mut prepared = self.prepared.lock().await;
        if !prepared.contains(repository) {
            self.claim().await?;
            self.place.store.prepare(repository).await?;
            prepared.insert(repository.into());
        }
        Ok(())
    }

    /// Returns how many bytes packs may still take.
    async fn room(&self) -> Result<u64, PlaceError> {
        const PLENTY: u64 = 1 << 50;
        Ok(self.place.store.free_bytes().await?.map_or(PLENTY, |free| free.saturating_sub(RESERVE)))
    }

    async fn handle_restic(
        self: &Arc<Self>,
        repository: &str,
        resource: Resource,
        parts: &Parts,
        (size, chunks): (u64, ChunkStream),
    ) -> Result<PlaceReply, PlaceError> {
        let store = &self.place.store;
        let file = match resource {
            Resource::Blob(kind, name) => RepositoryFile::blob(repository, kind, name),
            _ => RepositoryFile::config(repository),
        };

        if !parts.method.is_safe() {
            self.prepare(repository).await?;
        }
        match (resource, &parts.method) {
            (Resource::List(kind), &Method::GET) => return self.list(repository, kind).await,
            (Resource::Config | Resource::Blob(..), &Method::GET | &Method::HEAD) => {
                return self.send(&file, parts).await;
            }
            (Resource::Whole | Resource::Config, &Method::POST)
                if if_exists(store.size(&file).await)?.is_some() =>
            {
                return Ok(reply(StatusCode::FORBIDDEN, "the repository exists already"));
            }
            // restic stops at a key that an interrupted `init` has left.
            (Resource::Whole, &Method::POST) => {
                if !self.place.remove_if_empty(repository).await? {
                    return Err(PlaceError::Failed(format!(
                        "the repository {repository} has lost its file `config`"
                    )));
                }
            }
            (Resource::Blob(BlobKind::Data, _), &Method::POST) if size > self.room().await? => {
                return Err(PlaceError::Full);
            }
            (Resource::Config | Resource::Blob(..), &Method::POST) => {
                store.write(&file, size, chunks).await?
            }
            (Resource::Blob(BlobKind::Locks, _), &Method::DELETE) => store.remove(&file).await?,
            _ => return Ok(reply(StatusCode::FORBIDDEN, "only a signed list can delete anything")),
        }
        Ok(reply(StatusCode::OK, ""))
    }

    async fn list(&self, repository: &str, kind: BlobKind) -> Result<PlaceReply, PlaceError> {
        let store = &self.place.store;
        let listed = store.list(repository, kind).await?;
        let is_known = !listed.is_empty() || self.prepared.lock().await.contains(repository);
        if !is_known && store.list(repository, BlobKind::Keys).await?.is_empty() {
            return Err(PlaceError::NotFound);
        }

        let entries: Vec<_> =
            listed.iter().map(|(name, size)| format!(r#"{{"name":"{name}","size":{size}}}"#)).collect();
        let mut reply = reply(StatusCode::OK, format!("[{}]", entries.join(",")));
        reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(V2));
        Ok(reply)
    }

    /// Sends a file, the requested range of it, or only its length.
    async fn send(self: &Arc<Self>, file: &RepositoryFile, parts: &Parts) -> Result<PlaceReply, PlaceError> {
        let size = self.place.store.size(file).await?;
        let (status, range) = match requested_range(&parts.headers, size) {
            _ if parts.method == Method::HEAD => {
                return Ok(streamed_reply(StatusCode::OK, size, stream::empty().boxed()));
            }
            Ok(ByteRange::All) => (StatusCode::OK, 0..size),
            Ok(ByteRange::Part(from, to)) => (StatusCode::PARTIAL_CONTENT, from..to),
            Err(outside) => return Ok(reply(StatusCode::RANGE_NOT_SATISFIABLE, outside.to_string())),
        };

        let session = self.clone();
        let mut chunks = self.place.store.read(file, range.clone()).await?;
        let first = stream::iter(chunks.try_next().await?.map(Ok));
        let chunks = first.chain(chunks.inspect_err(move |error| session.record_error(error))).boxed();
        let mut reply = streamed_reply(status, range.end - range.start, chunks);
        if status == StatusCode::PARTIAL_CONTENT {
            let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            reply.headers_mut().insert(header::CONTENT_RANGE, text.parse().map_err(PlaceError::failed)?);
        }
        Ok(reply)
    }

    async fn handle_job(
        &self,
        endpoint: Endpoint,
        repository: &str,
        method: &Method,
        body: ChunkStream,
    ) -> Result<PlaceReply, PlaceError> {
        let place = &self.place;
        let body = http::whole(body).await?;
        match (endpoint, method) {
            (Endpoint::Head, &Method::GET) => {
                let (_, head) = place.head(repository).await?.ok_or(PlaceError::NotFound)?;
                json(&head)
            }
            (Endpoint::Head | Endpoint::Deletions, &Method::POST) => self.accept_statement(body).await,
            (Endpoint::Capacity, &Method::GET) => {
                let deletable = if place.is_append_only().await? { 0 } else { u64::MAX };
                json(&Capacity {
                    quota: u64::MAX,
                    free: self.room().await?,
                    deletable,
                    is_metered: matches!(place.store, Store::Bucket(_)),
                    ..Capacity::default()
                })
            }
            (Endpoint::Challenge, &Method::POST) => {
                let ChallengeRequest { kind, name, offset, length, nonce } = parse_json(&body)?;
                let file = RepositoryFile::blob(repository, kind, name);
                let end = place.store.size(&file).await?.min(offset.saturating_add(length));
                let range = http::whole(place.store.read(&file, offset..end).await?).await?;
                json(&ChallengeResponse { hash: *blake3::keyed_hash(&nonce, &range).as_bytes() })
            }
            (Endpoint::Verify, &Method::POST) => {
                let VerifyRequest { kind, name } = parse_json(&body)?;
                match self.hash(&RepositoryFile::blob(repository, kind, name)).await {
                    Err(PlaceError::NotFound | PlaceError::Unreadable) => {
                        json(&VerifyReply { intact: false })
                    }
                    hash => json(&VerifyReply { intact: hash? == name }),
                }
            }
            _ => Err(PlaceError::NotFound),
        }
    }

    async fn hash(&self, file: &RepositoryFile) -> Result<BlobName, PlaceError> {
        let store = &self.place.store;
        let mut chunks = store.read(file, 0..store.size(file).await?).await?;
        let mut hash = Context::new(&SHA256);
        while let Some(chunk) = chunks.try_next().await? {
            hash.update(&chunk);
        }
        Ok(BlobName::from_digest(hash.finish()))
    }

    /// Carries out a statement that is signed with the home's recovery kit: a new head (the list of a repository's
    /// files), or a list of files to delete.
    async fn accept_statement(&self, body: Vec<u8>) -> Result<PlaceReply, PlaceError> {
        let place = &self.place;
        let statement = verify_with_kit(&parse_json(&body)?, &place.kit).ok_or(PlaceError::Foreign)?;
        // An upload may have taken days since the claims were read.
        self.claim().await?;

        let repository = &statement.folder;
        let given = statement.number;
        let refusal = match statement.says {
            StatementBody::Head(_) => match place.head(repository).await? {
                Some((Some(last), _)) if last >= given => Some(StatementError::Stale { given, last }),
                _ => {
                    place.replace_head(repository, Some(body)).await?;
                    None
                }
            },
            StatementBody::Delete(named) => {
                let is_deleted = place.delete(repository, &named, statement.scope).await?;
                if is_deleted { None } else { Some(StatementError::Changed) }
            }
            _ => Some(StatementError::Misplaced),
        };

        match refusal {
            Some(error) => Ok(reply(error.status(), error.to_string())),
            None => Ok(reply(StatusCode::OK, "")),
        }
    }
}
