//! Handles a vault's requests for all friends together: restic's protocol, and the requests of jobs beyond it.

use super::heads::CONFIG_MAX;
use super::share::PACK_MAX;
use super::{Blob, Spread, SpreadError};
use crate::vault::download::{ByteRange, V2, requested_range};
use crate::vault::request_path::{self, Endpoint, RequestPath, Resource, View};
use crate::vault::verification::{VerifyReply, VerifyRequest};
use crate::vault::{BlobKind, Folder, SignedStatement, Statement, StatementBody};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use thermidor_transport::{local_user, serve_connections};
use tokio::net::TcpListener;
use tokio::sync::OwnedSemaphorePermit;

/// How many connections are served at the same time; more wait.
const CONNECTIONS_MAX: usize = 32;

type Reply = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Serves only this process's user, like the port that leads to one vault.
pub(super) async fn serve(spread: Arc<Spread>, listener: TcpListener, at: SocketAddr) {
    serve_connections(listener, CONNECTIONS_MAX, move |stream, from| {
        let spread = spread.clone();
        async move {
            match local_user(from, at).await {
                Ok(Some(user)) if user == rustix::process::geteuid().as_raw() => {}
                other => return tracing::debug!(?other, "refused a local connection to a spread backup"),
            }

            let service = service_fn(|request| {
                let spread = spread.clone();
                async move {
                    let result = spread.handle(request).await;
                    if let Err(SpreadError::TooFew(reason)) = &result {
                        spread.known.lock().last_shortage = Some(reason.clone());
                    }
                    Ok::<_, Infallible>(result.unwrap_or_else(error_reply))
                }
            });

            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, "short answers of a spread backup may be delayed");
            }
            // A response has the friends' date, or none.
            let mut http = http1::Builder::new();
            if let Err(error) =
                http.auto_date_header(false).serve_connection(TokioIo::new(stream), service).await
            {
                tracing::debug!(%error, "a connection to a spread backup broke");
            }
        }
    })
    .await
}

/// A chunk of a pack, which holds the pack's download permit. hyper takes chunks long before it has sent them.
struct PackChunk {
    bytes: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for PackChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn reply(status: StatusCode, chunks: Vec<Bytes>) -> Reply {
    let length: usize = chunks.iter().map(Bytes::len).sum();
    let frames = chunks.into_iter().map(|chunk| Ok(Frame::data(chunk)));
    let mut reply = Response::new(StreamBody::new(stream::iter(frames)).boxed_unsync());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    reply
}

fn empty_reply() -> Reply {
    reply(StatusCode::OK, Vec::new())
}

fn json(value: &impl serde::Serialize) -> Result<Reply, SpreadError> {
    Ok(reply(StatusCode::OK, vec![serde_json::to_vec(value).map_err(SpreadError::bad_request)?.into()]))
}

fn error_reply(error: SpreadError) -> Reply {
    let status = match error {
        SpreadError::TooFew(_) => StatusCode::BAD_GATEWAY,
        SpreadError::Lost(_) => StatusCode::NOT_FOUND,
        SpreadError::Refused(status, _) => status,
    };
    reply(status, vec![error.to_string().into()])
}

async fn read_body(mut body: Incoming, length_max: u64) -> Result<Vec<u8>, SpreadError> {
    // The buffer has room for a pack's padding.
    let mut content = super::buffer::with_capacity(
        body.size_hint().lower().min(length_max) as usize + usize::from(u8::MAX),
    );
    while let Some(frame) = body.frame().await {
        content.extend_from_slice(&frame.map_err(SpreadError::bad_request)?.into_data().unwrap_or_default());
        if content.len() as u64 > length_max {
            return Err(SpreadError::bad_request("the body is too long"));
        }
    }
    Ok(content)
}

async fn read_json<T: DeserializeOwned>(body: Incoming) -> Result<T, SpreadError> {
    serde_json::from_slice(&read_body(body, PACK_MAX).await?).map_err(SpreadError::bad_request)
}

impl Spread {
    async fn handle(&self, request: Request<Incoming>) -> Result<Reply, SpreadError> {
        let (parts, body) = request.into_parts();
        match request_path::parse(parts.uri.path()) {
            Some(RequestPath::Restic(folder, view, resource)) if folder == self.folder => {
                let as_of = if let View::AsOf(ms) = view { Some(ms / 1000) } else { None };
                self.handle_restic(as_of, resource, &parts, body).await
            }
            Some(RequestPath::Own(endpoint, folder)) if folder == self.folder || folder == Folder::ROOT => {
                self.handle_job(endpoint, &parts.method, body).await
            }
            _ => Err(SpreadError::not_found()),
        }
    }

    async fn handle_restic(
        &self,
        as_of: Option<u64>,
        resource: Resource,
        parts: &Parts,
        body: Incoming,
    ) -> Result<Reply, SpreadError> {
        match (resource, &parts.method, as_of) {
            (Resource::List(kind), &Method::GET, _) => {
                let survey = self.survey_of(as_of, &[kind]).await?;
                let entry =
                    |((_, name), size): (&Blob, &u64)| serde_json::json!({ "name": name, "size": size });
                let mut reply = json(&survey.whole.sizes.iter().map(entry).collect::<Vec<_>>())?;
                reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(V2));
                Ok(reply)
            }
            (Resource::Config, &Method::GET | &Method::HEAD, _) => {
                let config = self.known.lock().config.clone();
                match config {
                    Some(config) => self.send(parts, WantedFile::Whole(config)).await,
                    None => {
                        // Only enough friends can tell that there is no repository.
                        self.survey_of(None, &[BlobKind::Keys]).await?;
                        Err(SpreadError::not_found())
                    }
                }
            }
            (Resource::Blob(BlobKind::Data, name), &Method::GET | &Method::HEAD, _) => {
                self.send(parts, WantedFile::Pack(as_of, name)).await
            }
            (Resource::Blob(kind, name), &Method::GET | &Method::HEAD, _) => {
                self.send(parts, WantedFile::Whole(self.read_file(as_of, (kind, name)).await?)).await
            }
            (Resource::Whole, &Method::POST, None) => {
                self.ensure_quorum()?;
                Ok(empty_reply())
            }
            (Resource::Config, &Method::POST, None) if self.known.lock().config.is_none() => {
                self.create_repository(read_body(body, CONFIG_MAX).await?).await?;
                Ok(empty_reply())
            }
            (Resource::Blob(kind, name), &Method::POST, None) => {
                // Only packs need a permit, so that a lock can be renewed while they hold all.
                let _permit = match kind {
                    BlobKind::Data => Some(self.uploads.acquire().await.map_err(SpreadError::bad_request)?),
                    _ => None,
                };
                self.store((kind, name), read_body(body, PACK_MAX).await?).await?;
                Ok(empty_reply())
            }
            (Resource::Blob(BlobKind::Locks, name), &Method::DELETE, None) => {
                self.unlock(name).await;
                Ok(empty_reply())
            }
            _ => {
                Err(SpreadError::Refused(StatusCode::FORBIDDEN, "a spread backup does not allow this".into()))
            }
        }
    }

    /// Sends a file, the requested range of it, or only its length.
    async fn send(&self, parts: &Parts, source: WantedFile) -> Result<Reply, SpreadError> {
        let size = match &source {
            WantedFile::Whole(content) => content.len() as u64,
            WantedFile::Pack(as_of, name) => self.cut_of(*as_of, *name).await?.length,
        };

        if parts.method == Method::HEAD {
            let mut reply = empty_reply();
            reply.headers_mut().insert(header::CONTENT_LENGTH, size.into());
            return Ok(reply);
        }

        let outside = |e| SpreadError::Refused(StatusCode::RANGE_NOT_SATISFIABLE, format!("{e}"));
        let (status, from, to) = match requested_range(&parts.headers, size).map_err(outside)? {
            ByteRange::All => (StatusCode::OK, 0, size),
            ByteRange::Part(from, to) => (StatusCode::PARTIAL_CONTENT, from, to),
        };

        let mut reply = match source {
            WantedFile::Whole(content) => reply(status, vec![content.slice(from as usize..to as usize)]),
            WantedFile::Pack(as_of, name) => {
                let permit =
                    Arc::new(self.downloads.clone().acquire_owned().await.map_err(SpreadError::bad_request)?);
                let held = |bytes| Bytes::from_owner(PackChunk { bytes, _permit: permit.clone() });
                reply(status, self.read_range(as_of, name, from..to).await?.into_iter().map(held).collect())
            }
        };

        if status == StatusCode::PARTIAL_CONTENT {
            let range =
                format!("bytes {from}-{}/{size}", to - 1).parse().map_err(SpreadError::bad_request)?;
            reply.headers_mut().insert(header::CONTENT_RANGE, range);
        }
        Ok(reply)
    }

    async fn handle_job(
        &self,
        endpoint: Endpoint,
        method: &Method,
        body: Incoming,
    ) -> Result<Reply, SpreadError> {
        match (endpoint, method) {
            (Endpoint::Head, &Method::GET) => Ok(self.with_date(json(&self.signed_head()?)?).await),
            (Endpoint::Head | Endpoint::Deletions, &Method::POST) => {
                let signed: SignedStatement = read_json(body).await?;
                let opened = self.kit.signer().and_then(|key| key.public().verify(&signed));
                let Statement { number, says, scope, .. } = opened.map_err(SpreadError::bad_request)?;
                match says {
                    StatementBody::Head(head) => self.accept_head(number, head).await?,
                    StatementBody::Delete(named) => self.delete(named, scope).await?,
                    _ => return Err(SpreadError::bad_request("this statement is for a single vault")),
                }
                Ok(empty_reply())
            }
            (Endpoint::Capacity, &Method::GET) => json(&self.capacity().await?),
            (Endpoint::Verify, &Method::POST) => {
                let VerifyRequest { kind, name } = read_json(body).await?;
                json(&VerifyReply { intact: self.verify((kind, name)).await })
            }
            // This is how a job asks for the time.
            (Endpoint::Generation, &Method::GET) => {
                Ok(self.with_date(error_reply(SpreadError::not_found())).await)
            }
            _ => Err(SpreadError::not_found()),
        }
    }

    /// Adds the median of the friends' clocks as the date, which no single friend can set.
    async fn with_date(&self, mut reply: Reply) -> Reply {
        let answering = self.members().filter(|holder| !holder.findings().is_silent);
        let clocks = answering.map(|holder| {
            holder.with_client(|mut client| async move { client.capacity().await.map(|_| client.clock()) })
        });
        let mut clocks: Vec<u64> = join_all(clocks).await.into_iter().flatten().flatten().collect();
        clocks.sort_unstable();

        let middle = clocks.get(clocks.len().saturating_sub(1) / 2).and_then(|ms| i64::try_from(*ms).ok());
        let date = middle.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let date = date.map(|date| date.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string());
        if let Some(date) = date
            && let Ok(value) = HeaderValue::try_from(date)
        {
            reply.headers_mut().insert(header::DATE, value);
        }
        reply
    }
}

enum WantedFile {
    Whole(Bytes),
    /// A pack as it is now, or at a past time in seconds since the Unix epoch.
    Pack(Option<u64>, crate::vault::BlobName),
}
