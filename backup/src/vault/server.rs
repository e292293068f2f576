//! Handles the vault's HTTP requests. The caller is checked before anything else.

use super::blob::Item;
use super::download::{Body, ServerResponse};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::kit_announcement::Announcement;
use super::request_path::{Endpoint, Folder, RequestPath, Resource, View};
use super::upload::Upload;
use super::{Caller, Vault, authentication, download, request_path};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::io;
use std::sync::Arc;
use thermidor_model::mail::holding::HoldRequest;
use thermidor_transport::pacer::sleep_unless_zero;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// How many chunks of an upload may wait to be written.
const QUEUED_CHUNKS_MAX: usize = 4;
/// How much of a refused body is read, in bytes, so that the client gets to the response.
const DRAIN_MAX: usize = 64 << 20;
/// The longest signed statement, in bytes: enough for `LIST_MAX` names.
const STATEMENT_MAX: usize = 16 << 20;

/// The longest claim about a generation or announcement of a kit, in bytes. A claim is sent along with a refusal.
const CLAIM_MAX: usize = 2048;

/// The longest request to hold mail, in bytes.
const HOLD_REQUEST_MAX: usize = 256 << 10;

const HOLDS_NO_MAIL: &str = "this home has not agreed to hold your mail";
const BLOB_METHODS: &str = "HEAD, GET, POST, DELETE";

pub(super) async fn handle(vault: Vault, caller: Caller, request: Request<Incoming>) -> ServerResponse {
    let (parts, mut body) = request.into_parts();
    let path = parts.uri.path().to_owned();
    let result = match authentication::authenticate(&vault, &caller, &path) {
        Ok(space) => handle_request(&vault, space, &caller, &parts, &mut body).await,
        Err(refusal) => Err(refusal),
    };

    let refusal = match result {
        Ok(response) => return response,
        Err(refusal) => refusal,
    };

    let status = refusal.status();
    let cause = refusal.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    if status.is_server_error() {
        tracing::warn!(method = %parts.method, path, "{refusal}{cause}");
    } else {
        tracing::debug!(method = %parts.method, path, "{refusal}");
    }

    // The body is not read if the client is unknown or waits for `100 Continue`.
    let expects_continue = parts.headers.contains_key(header::EXPECT);
    if !expects_continue && !matches!(refusal, Refusal::Unknown | Refusal::Silent | Refusal::Short) {
        drain(&vault, &mut body).await;
    }
    refusal_response(&refusal, status, parts.method == Method::HEAD)
}

fn refusal_response(refusal: &Refusal, status: StatusCode, head_only: bool) -> ServerResponse {
    let text = format!("{refusal}\n");
    let mut response = Response::new(if head_only { Body::default() } else { full_body(text.into()) });
    *response.status_mut() = status;

    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("text/plain; charset=utf-8"));
    match refusal {
        Refusal::Unknown => {
            let basic = header::HeaderValue::from_static("Basic realm=\"vault\"");
            headers.insert(header::WWW_AUTHENTICATE, basic);
        }
        Refusal::Method(allowed) => {
            headers.insert(header::ALLOW, header::HeaderValue::from_static(allowed));
        }
        Refusal::Hours(seconds) => {
            headers.insert(header::RETRY_AFTER, header::HeaderValue::from(*seconds));
        }
        Refusal::Range(size) => {
            if let Ok(value) = format!("bytes */{size}").parse() {
                headers.insert(header::CONTENT_RANGE, value);
            }
        }
        _ => {}
    }
    response
}

async fn drain(vault: &Vault, body: &mut Incoming) {
    let mut remaining = DRAIN_MAX;
    while let Ok(Some(Ok(frame))) = timeout(vault.settings().io_timeout, body.frame()).await {
        match remaining.checked_sub(frame.data_ref().map_or(0, Bytes::len)) {
            Some(rest) => remaining = rest,
            None => return,
        }
    }
}

fn full_body(content: Bytes) -> Body {
    Full::new(content).map_err(|never| match never {}).boxed_unsync()
}

fn ok(content: Vec<u8>) -> Result<ServerResponse, Refusal> {
    Ok(Response::new(full_body(content.into())))
}

fn ok_json(value: &impl serde::Serialize) -> Result<ServerResponse, Refusal> {
    ok(serde_json::to_vec(value).map_err(io::Error::from)?)
}

async fn handle_request(
    vault: &Vault,
    space: Arc<FriendSpace>,
    caller: &Caller,
    parts: &hyper::http::request::Parts,
    body: &mut Incoming,
) -> Result<ServerResponse, Refusal> {
    let (folder, view, resource) = match request_path::parse(parts.uri.path()).ok_or(Refusal::NotFound)? {
        // A read-only client gets the present like the past: without locks, and without storing its own.
        RequestPath::Restic(folder, View::Live, resource) if caller.is_read_only() => {
            (folder, View::AsOf(u64::MAX), resource)
        }
        RequestPath::Restic(folder, view, resource) => (folder, view, resource),
        RequestPath::Own(
            Endpoint::Deletions | Endpoint::Head | Endpoint::Generation | Endpoint::Kit | Endpoint::Mail,
            _,
        ) if caller.is_read_only() && parts.method != Method::GET => {
            return Err(Refusal::Forbidden(READ_ONLY));
        }
        RequestPath::Own(endpoint, folder) => {
            return handle_endpoint(vault, space, endpoint, folder, parts, body).await;
        }
    };

    let method = &parts.method;
    let item = match resource {
        Resource::Whole if method == Method::POST => {
            return create(space, folder, view, parts.uri.query().unwrap_or_default()).await;
        }
        Resource::Whole => return Err(Refusal::Method("POST")),
        Resource::List(kind) if method == Method::GET => {
            return download::list(space, folder, kind, view, &parts.headers).await;
        }
        Resource::List(_) => return Err(Refusal::Method("GET")),
        Resource::Config => Item { folder, blob: None },
        Resource::Blob(kind, name) => Item { folder, blob: Some((kind, name)) },
    };

    match *method {
        Method::GET => download::item(space, item, view, &parts.headers, false).await,
        Method::HEAD => download::item(space, item, view, &parts.headers, true).await,
        Method::POST => receive(vault, space, item, view, &parts.headers, body).await,
        Method::DELETE if view == View::Live => {
            blocking(move || space.delete(&item)).await?;
            ok(vec![])
        }
        Method::DELETE if item.is_lock() => ok(vec![]),
        Method::DELETE => Err(Refusal::Forbidden(READ_ONLY)),
        _ => Err(Refusal::Method(BLOB_METHODS)),
    }
}

const READ_ONLY: &str =
    "this is read-only: a view of the past, or the data of a recovered home that is not confirmed yet";

async fn create(
    space: Arc<FriendSpace>,
    folder: Folder,
    view: View,
    query: &str,
) -> Result<ServerResponse, Refusal> {
    if !query.split('&').any(|pair| pair == "create=true") {
        return Err(Refusal::Bad("expected `?create=true`"));
    }
    if view != View::Live {
        return Err(Refusal::Forbidden(READ_ONLY));
    }

    blocking(move || space.create(&folder)).await?;
    ok(vec![])
}

/// Runs work that waits for the disk outside of the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|e| Refusal::Io(io::Error::other(e)))?
}

/// Receives an upload. A thread hashes and writes its chunks; a final `None` tells it that the body is complete.
async fn receive(
    vault: &Vault,
    space: Arc<FriendSpace>,
    item: Item,
    view: View,
    headers: &HeaderMap,
    body: &mut Incoming,
) -> Result<ServerResponse, Refusal> {
    let length = body.size_hint().exact();
    if !headers.contains_key(header::CONTENT_LENGTH) && !headers.contains_key(header::TRANSFER_ENCODING) {
        return Err(Refusal::Length);
    }
    if view != View::Live && !item.is_lock() {
        return Err(Refusal::Forbidden(READ_ONLY));
    }
    if !item.is_lock() {
        let minutes = space.terms().hours.check_open(vault.minute());
        minutes.map_err(|minutes| Refusal::Hours(u64::from(minutes) * 60))?;
    }

    let pacer = space.clone();
    let _permit = pacer.uploads.acquire().await.map_err(|e| Refusal::Io(io::Error::other(e)))?;

    let (sender, mut chunks) = mpsc::channel::<Option<Bytes>>(QUEUED_CHUNKS_MAX);
    let serving = vault.clone();
    let keeper = space.clone();
    let (begun, ready) = oneshot::channel();
    let work = tokio::task::spawn_blocking(move || {
        let mut upload = match view {
            View::Live => Upload::begin(space, item, length)?,
            View::AsOf(_) => Upload::discarding(space, item),
        };
        // This sends `100 Continue` to a client that waits for it. A client that has gone is noticed at the next
        // chunk.
        let _ = begun.send(());
        while let Some(chunk) = chunks.blocking_recv() {
            match chunk {
                Some(chunk) => upload.write(&chunk)?,
                None if !serving.lends(&keeper) => return Err(Refusal::Unknown),
                None => return upload.finish(serving.now()),
            }
        }
        Err(Refusal::Short)
    });

    let received = match ready.await {
        Ok(()) => forward_body(vault, &pacer, body, &sender).await,
        // The writer has ended early, and returns the reason.
        Err(_) => Ok(()),
    };
    drop(sender);

    // The writer's error comes first: a full disk ends the reading too.
    let written = work.await.map_err(|e| Refusal::Io(io::Error::other(e)))?;
    match (written, received) {
        (Err(Refusal::Short), Err(error)) | (Ok(()), Err(error)) => Err(error),
        (Err(error), _) => Err(error),
        (Ok(()), Ok(())) => ok(vec![]),
    }
}

/// Sends the chunks of a body to the writer. If the writer has ended, this returns without an error, since the writer
/// has the reason.
async fn forward_body(
    vault: &Vault,
    space: &FriendSpace,
    body: &mut Incoming,
    sender: &mpsc::Sender<Option<Bytes>>,
) -> Result<(), Refusal> {
    loop {
        let frame = timeout(vault.settings().io_timeout, body.frame()).await.map_err(|_| Refusal::Silent)?;
        let Some(frame) = frame else { break };
        let Ok(chunk) = frame.map_err(|_| Refusal::Short)?.into_data() else { continue };
        sleep_unless_zero(space.upload_delay(chunk.len(), vault.minute())).await;
        if sender.send(Some(chunk)).await.is_err() {
            return Ok(());
        }
    }

    // If the writer has ended, it has the reason.
    let _ = sender.send(None).await;
    Ok(())
}

/// Handles the requests beyond restic's protocol.
async fn handle_endpoint(
    vault: &Vault,
    space: Arc<FriendSpace>,
    endpoint: Endpoint,
    folder: Folder,
    parts: &hyper::http::request::Parts,
    body: &mut Incoming,
) -> Result<ServerResponse, Refusal> {
    let method = &parts.method;
    let vault_name = space.terms().vault_name.clone().unwrap_or_else(|| vault.settings().name.clone());
    let now = vault.now();
    let uptime = vault.uptime();

    match (endpoint, method) {
        (Endpoint::Deletions, &Method::GET) => send_record(space, FriendSpace::deletion_lists_json).await,
        (Endpoint::Head, &Method::GET) => send_record(space, move |space| space.head(&folder)).await,
        (Endpoint::Deletions, &Method::POST) => {
            let accept =
                move |space: &FriendSpace, signed| space.accept_deletions(signed, &vault_name, now, uptime);
            receive_statement(vault, space, body, accept).await
        }
        (Endpoint::Head, &Method::POST) => {
            let accept = move |space: &FriendSpace, signed| space.accept_head(signed, &folder, &vault_name);
            receive_statement(vault, space, body, accept).await
        }
        (Endpoint::Generation, &Method::GET) if folder == Folder::ROOT => {
            blocking(move || space.generation()).await.and_then(ok)
        }
        (Endpoint::Generation, &Method::POST) if folder == Folder::ROOT => {
            let signed: super::SignedStatement = read_json(vault, body, CLAIM_MAX).await?;
            blocking(move || space.accept_generation_claim(&signed, &vault_name)).await?;
            ok(vec![])
        }
        (Endpoint::Generation, &Method::GET | &Method::POST) => Err(Refusal::NotFound),
        (Endpoint::Kit, &Method::POST) if folder == Folder::ROOT => {
            let announcement: Announcement = read_json(vault, body, CLAIM_MAX).await?;
            blocking(move || space.accept_new_kit(&announcement, &vault_name)).await?;
            ok(vec![])
        }
        (Endpoint::Kit, &Method::POST) => Err(Refusal::NotFound),
        (Endpoint::Challenge, &Method::POST) => {
            let request = read_json(vault, body, 4096).await?;
            ok_json(&blocking(move || space.respond_to_challenge(&folder, &request)).await?)
        }
        (Endpoint::Verify, &Method::POST) => {
            let request = read_json(vault, body, 4096).await?;
            ok_json(&blocking(move || space.verify_blob(&folder, request)).await?)
        }
        (Endpoint::Mail, &Method::POST) => {
            let offer = space.terms().hold_offer.clone().ok_or(Refusal::Forbidden(HOLDS_NO_MAIL))?;
            let request: HoldRequest = read_json(vault, body, HOLD_REQUEST_MAX).await?;
            request.check().map_err(|error| Refusal::Bad(error.as_str()))?;
            space.state().hold_request = Some(request);
            ok_json(&offer)
        }
        (Endpoint::Capacity, &Method::GET) => ok_json(&blocking(move || space.capacity()).await?),
        (Endpoint::Capacity, _) => Err(Refusal::Method("GET")),
        (Endpoint::Kit | Endpoint::Challenge | Endpoint::Verify | Endpoint::Mail, _) => {
            Err(Refusal::Method("POST"))
        }
        _ => Err(Refusal::Method("GET, POST")),
    }
}

async fn acquire_permit(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    permits.clone().acquire_owned().await.map_err(|e| Refusal::Io(io::Error::other(e)))
}

/// Reads a long statement and has it accepted, once the friend's previous one is done.
async fn receive_statement(
    vault: &Vault,
    space: Arc<FriendSpace>,
    body: &mut Incoming,
    accept: impl FnOnce(&FriendSpace, super::SignedStatement) -> Result<(), Refusal> + Send + 'static,
) -> Result<ServerResponse, Refusal> {
    let permit = acquire_permit(&space.statements).await?;
    let signed = read_json(vault, body, STATEMENT_MAX).await?;

    // The work goes on if the client leaves, so it takes the permit with it.
    blocking(move || {
        let accepted = accept(&space, signed);
        drop(permit);
        accepted
    })
    .await?;
    ok(vec![])
}

/// A long response, which keeps its permit until it has been sent.
struct RecordInMemory {
    content: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for RecordInMemory {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

async fn send_record(
    space: Arc<FriendSpace>,
    load: impl FnOnce(&FriendSpace) -> Result<Vec<u8>, Refusal> + Send + 'static,
) -> Result<ServerResponse, Refusal> {
    let _permit = acquire_permit(&space.records_sent).await?;
    let record = blocking(move || Ok(RecordInMemory { content: load(&space)?, _permit })).await?;
    Ok(Response::new(full_body(Bytes::from_owner(record))))
}

async fn read_json<T: DeserializeOwned>(
    vault: &Vault,
    body: &mut Incoming,
    max: usize,
) -> Result<T, Refusal> {
    let collected = timeout(vault.settings().io_timeout, Limited::new(body, max).collect()).await;
    let content = collected.map_err(|_| Refusal::Silent)?.map_err(|_| Refusal::TooLong)?.to_bytes();
    serde_json::from_slice(&content)
        .map_err(|_| Refusal::Bad("the body is not the JSON that this URL expects"))
}
