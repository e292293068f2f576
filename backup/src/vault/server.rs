//! HTTP requests and answers. The caller is checked before anything else.

use super::blob::Item;
use super::download::{Body, ServerResponse};
use super::error::Refusal;
use super::friend_space::FriendSpace;
use super::kit_announcement::Announcement;
use super::request_path::{Endpoint, Folder, RequestPath, Resource, View};
use super::upload::Upload;
use super::{Caller, Vault, authentication, download, request_path};
use bytes::Bytes;
use http_body_util::{BodyExt, Full as Whole, Limited};
use hyper::body::{Body as _, Incoming as Sent};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use serde::de::DeserializeOwned;
use std::error::Error;
use std::io;
use std::sync::Arc;
use thermidor_model::mail::holding::HoldRequest;
use thermidor_transport::pacer::pause;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// Pieces of an upload that wait to be written.
const PIECES_MAX: usize = 4;
/// How much of a refused body is read, in bytes, so that the client gets to the answer.
const DRAIN_MAX: usize = 64 << 20;
/// Bytes of a signed statement: enough for `LIST_MAX` names.
const STATEMENT_MAX: usize = 16 << 20;

/// Bytes of a claim about a generation, which is sent along with a refusal.
const WORD_MAX: usize = 2048;

/// Bytes of a request to hold mail.
const HOLD_REQUEST_MAX: usize = 256 << 10;
const HOLDS_NO_MAIL: &str = "this home has not agreed to hold your mail";
const BLOB_METHODS: &str = "HEAD, GET, POST, DELETE";

pub(super) async fn answer(vault: Vault, caller: Caller, request: Request<Sent>) -> ServerResponse {
    let (parts, mut body) = request.into_parts();
    let path = parts.uri.path().to_owned();
    let done = match authentication::authenticate(&vault, &caller, &path) {
        Ok(space) => answer_request(&vault, space, &caller, &parts, &mut body).await,
        Err(refusal) => Err(refusal),
    };
    let refusal = match done {
        Ok(reply) => return reply,
        Err(refusal) => refusal,
    };
    let status = refusal.status();
    let cause = refusal.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    if status.is_server_error() {
        tracing::warn!(method = %parts.method, path, "{refusal}{cause}");
    } else {
        tracing::debug!(method = %parts.method, path, "{refusal}");
    }
    // The body of an unknown client is not read, nor that of one that waits for `100 Continue`.
    let waits = parts.headers.contains_key(header::EXPECT);
    if !waits && !matches!(refusal, Refusal::Unknown | Refusal::Silent | Refusal::Short) {
        drain(&vault, &mut body).await;
    }
    refused(&refusal, status, parts.method == Method::HEAD)
}

fn refused(refusal: &Refusal, status: StatusCode, head_only: bool) -> ServerResponse {
    let text = format!("{refusal}\n");
    let mut reply = Response::new(if head_only { Body::default() } else { whole(text.into()) });
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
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
    reply
}

async fn drain(vault: &Vault, body: &mut Sent) {
    let mut left = DRAIN_MAX;
    while let Ok(Some(Ok(frame))) = timeout(vault.settings().silence, body.frame()).await {
        match left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) {
            Some(rest) => left = rest,
            None => return,
        }
    }
}

fn whole(content: Bytes) -> Body {
    Whole::new(content).map_err(|never| match never {}).boxed_unsync()
}

fn ok(content: Vec<u8>) -> Result<ServerResponse, Refusal> {
    Ok(Response::new(whole(content.into())))
}

async fn answer_request(
    vault: &Vault,
    space: Arc<FriendSpace>,
    caller: &Caller,
    parts: &hyper::http::request::Parts,
    body: &mut Sent,
) -> Result<ServerResponse, Refusal> {
    let (folder, view, place) = match request_path::read(parts.uri.path()).ok_or(Refusal::NotFound)? {
        // A read-only client gets the present like the past: without locks, and without storing its own.
        RequestPath::Restic(folder, View::Live, place) if caller.is_read_only() => {
            (folder, View::AsOf(u64::MAX), place)
        }
        RequestPath::Restic(folder, view, place) => (folder, view, place),
        RequestPath::Own(
            Endpoint::Deletions | Endpoint::Head | Endpoint::Generation | Endpoint::Kit | Endpoint::Mail,
            _,
        ) if caller.is_read_only() && parts.method != Method::GET => {
            return Err(Refusal::Forbidden(PAST));
        }
        RequestPath::Own(verb, folder) => {
            return answer_endpoint(vault, space, verb, folder, parts, body).await;
        }
    };
    let method = &parts.method;
    let item = match place {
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
        Method::DELETE if view == View::Live => blocking(move || space.delete(&item)).await.and(ok(vec![])),
        Method::DELETE if item.is_lock() => ok(vec![]),
        Method::DELETE => Err(Refusal::Forbidden(PAST)),
        _ => Err(Refusal::Method(BLOB_METHODS)),
    }
}

const PAST: &str =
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
        return Err(Refusal::Forbidden(PAST));
    }
    blocking(move || space.create(&folder)).await.and(ok(vec![]))
}

/// Runs work that waits for the disk outside of the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|e| Refusal::Io(io::Error::other(e)))?
}

/// Receives an upload. A thread hashes and writes its pieces; a final `None` tells it that the body is complete.
async fn receive(
    vault: &Vault,
    space: Arc<FriendSpace>,
    item: Item,
    view: View,
    headers: &HeaderMap,
    body: &mut Sent,
) -> Result<ServerResponse, Refusal> {
    let length = body.size_hint().exact();
    if !headers.contains_key(header::CONTENT_LENGTH) && !headers.contains_key(header::TRANSFER_ENCODING) {
        return Err(Refusal::Length);
    }
    if view != View::Live && !item.is_lock() {
        return Err(Refusal::Forbidden(PAST));
    }
    if !item.is_lock() {
        let minutes = space.terms().hours.open(vault.minute());
        minutes.map_err(|minutes| Refusal::Hours(u64::from(minutes) * 60))?;
    }
    let pacer = space.clone();
    let _place = pacer.uploads.acquire().await.map_err(|e| Refusal::Io(io::Error::other(e)))?;
    let (to, mut pieces) = mpsc::channel::<Option<Bytes>>(PIECES_MAX);
    let serving = vault.clone();
    let keeper = space.clone();
    let (begun, ready) = oneshot::channel();
    let work = tokio::task::spawn_blocking(move || {
        let mut incoming = match view {
            View::Live => Upload::begin(space, item, length)?,
            View::AsOf(_) => Upload::discarding(space, item),
        };
        // This sends `100 Continue` to a client that waits for it. One that has gone is noticed at the next piece.
        let _ = begun.send(());
        while let Some(piece) = pieces.blocking_recv() {
            match piece {
                Some(piece) => incoming.write(&piece)?,
                None if !serving.lends(&keeper) => return Err(Refusal::Unknown),
                None => return incoming.finish(serving.now()),
            }
        }
        Err(Refusal::Short)
    });
    let came = match ready.await {
        Ok(()) => pass_on(vault, &pacer, body, &to).await,
        // The writer has the reason.
        Err(_) => Ok(()),
    };
    drop(to);
    // The writer's error comes first: a full disk ends the reading too.
    let written = work.await.map_err(|e| Refusal::Io(io::Error::other(e)))?;
    match (written, came) {
        (Err(Refusal::Short), Err(why)) | (Ok(()), Err(why)) => Err(why),
        (written, _) => written.and(ok(vec![])),
    }
}

/// Sends the pieces of a body to the writer. Returns without an error when the writer has ended, since it has the
/// reason.
async fn pass_on(
    vault: &Vault,
    space: &FriendSpace,
    body: &mut Sent,
    to: &mpsc::Sender<Option<Bytes>>,
) -> Result<(), Refusal> {
    loop {
        let frame = timeout(vault.settings().silence, body.frame()).await.map_err(|_| Refusal::Silent)?;
        let Some(frame) = frame else { break };
        let Ok(piece) = frame.map_err(|_| Refusal::Short)?.into_data() else { continue };
        pause(space.upload_delay(piece.len(), vault.minute())).await;
        if to.send(Some(piece)).await.is_err() {
            return Ok(());
        }
    }
    // If the writer has ended, it has the reason.
    let _ = to.send(None).await;
    Ok(())
}

/// Requests beyond restic's protocol.
async fn answer_endpoint(
    vault: &Vault,
    space: Arc<FriendSpace>,
    verb: Endpoint,
    folder: Folder,
    parts: &hyper::http::request::Parts,
    body: &mut Sent,
) -> Result<ServerResponse, Refusal> {
    let method = &parts.method;
    let name = space.terms().vault_name.clone().unwrap_or_else(|| vault.settings().name.clone());
    let now = vault.now();
    let uptime = vault.uptime();
    match (verb, method) {
        (Endpoint::Deletions, &Method::GET) => send_record(space, FriendSpace::announced).await,
        (Endpoint::Head, &Method::GET) => send_record(space, move |space| space.head(&folder)).await,
        (Endpoint::Deletions, &Method::POST) => {
            let accept =
                move |space: &FriendSpace, signed| space.accept_deletions(signed, &name, now, uptime);
            receive_statement(vault, space, body, accept).await
        }
        (Endpoint::Head, &Method::POST) => {
            let accept = move |space: &FriendSpace, signed| space.accept_head(signed, &folder, &name);
            receive_statement(vault, space, body, accept).await
        }
        (Endpoint::Generation, &Method::GET) if folder == Folder::ROOT => {
            blocking(move || space.generation()).await.and_then(ok)
        }
        (Endpoint::Generation, &Method::POST) if folder == Folder::ROOT => {
            let signed: super::SignedStatement = read(vault, body, WORD_MAX).await?;
            blocking(move || space.accept_generation_claim(&signed, &name)).await.and(ok(vec![]))
        }
        (Endpoint::Generation, &Method::GET | &Method::POST) => Err(Refusal::NotFound),
        (Endpoint::Kit, &Method::POST) if folder == Folder::ROOT => {
            let announcement: Announcement = read(vault, body, WORD_MAX).await?;
            blocking(move || space.accept_new_kit(&announcement, &name)).await.and(ok(vec![]))
        }
        (Endpoint::Kit, &Method::POST) => Err(Refusal::NotFound),
        (Endpoint::Challenge, &Method::POST) => {
            let question = read(vault, body, 4096).await?;
            let answer = blocking(move || space.answer(&folder, &question)).await?;
            ok(serde_json::to_vec(&answer).map_err(io::Error::from)?)
        }
        (Endpoint::Verify, &Method::POST) => {
            let asked = read(vault, body, 4096).await?;
            let reply = blocking(move || space.verify_blob(&folder, asked)).await?;
            ok(serde_json::to_vec(&reply).map_err(io::Error::from)?)
        }
        (Endpoint::Mail, &Method::POST) => {
            let offer = space.terms().hold_offer.clone().ok_or(Refusal::Forbidden(HOLDS_NO_MAIL))?;
            let request: HoldRequest = read(vault, body, HOLD_REQUEST_MAX).await?;
            request.check().map_err(|why| Refusal::Bad(why.as_str()))?;
            space.state().hold_request = Some(request);
            ok(serde_json::to_vec(&offer).map_err(io::Error::from)?)
        }
        (Endpoint::Capacity, &Method::GET) => {
            let room = blocking(move || space.capacity()).await?;
            ok(serde_json::to_vec(&room).map_err(io::Error::from)?)
        }
        (Endpoint::Capacity, _) => Err(Refusal::Method("GET")),
        (Endpoint::Kit | Endpoint::Challenge | Endpoint::Verify | Endpoint::Mail, _) => {
            Err(Refusal::Method("POST"))
        }
        _ => Err(Refusal::Method("GET, POST")),
    }
}

async fn wait_for_place(places: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    places.clone().acquire_owned().await.map_err(|e| Refusal::Io(io::Error::other(e)))
}

/// Reads a long statement and has it accepted, once the friend's previous one is done.
async fn receive_statement(
    vault: &Vault,
    space: Arc<FriendSpace>,
    body: &mut Sent,
    accept: impl FnOnce(&FriendSpace, super::SignedStatement) -> Result<(), Refusal> + Send + 'static,
) -> Result<ServerResponse, Refusal> {
    let place = wait_for_place(&space.statements).await?;
    let signed = read(vault, body, STATEMENT_MAX).await?;
    // The work goes on if the client leaves, so the place goes with it.
    blocking(move || accept(&space, signed).map(|()| drop(place))).await.and(ok(vec![]))
}

/// A long answer, which keeps its place until it has been sent.
struct RecordInMemory {
    content: Vec<u8>,
    _place: OwnedSemaphorePermit,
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
    let _place = wait_for_place(&space.records_sent).await?;
    let record = blocking(move || Ok(RecordInMemory { content: load(&space)?, _place })).await?;
    Ok(Response::new(whole(Bytes::from_owner(record))))
}

async fn read<T: DeserializeOwned>(vault: &Vault, body: &mut Sent, max: usize) -> Result<T, Refusal> {
    let whole = timeout(vault.settings().silence, Limited::new(body, max).collect()).await;
    let content = whole.map_err(|_| Refusal::Silent)?.map_err(|_| Refusal::TooLong)?.to_bytes();
    serde_json::from_slice(&content)
        .map_err(|_| Refusal::Bad("the body is not the JSON that this URL expects"))
}
