//! The forms that a response takes, and the headers that all responses have.

use crate::screens::refusal::FormError;
use crate::screens::{Word, entry};
use crate::visit::Visit;
use axum::body::{Body, HttpBody as _};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, VARY, WWW_AUTHENTICATE,
};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use maud::Html;
use serde::Serialize;
use std::convert::Infallible;
use std::io::Write;
use thermidor_api::CommandError;
use thermidor_api::page::{Glance, Right, WhoAmI};
use thermidor_model::ProblemCode;
use tokio::sync::mpsc;

/// The content security policy. It allows no script, style or frame of anybody else, and none inline.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// A shorter body is not compressed.
const GZIP_MIN_BYTES: u64 = 600;

/// Why a request has failed.
#[derive(Debug, Serialize, schemars::JsonSchema)]
pub struct ApiError {
    /// A word that stays the same, such as `no-quorum`.
    pub code: String,
    pub text: String,
    /// What to do.
    pub hint: Option<String>,
}

pub fn typed(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response {
    (status, [(CONTENT_TYPE, kind)], body.into()).into_response()
}

pub fn html(status: StatusCode, page: Html) -> Response {
    typed(status, "text/html; charset=utf-8", page.into_string())
}

pub fn json(status: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(bytes) => typed(status, "application/json", bytes),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Returns a refusal as JSON for a program, and as a sentence for a person.
pub fn refusal(path: &str, status: StatusCode, code: &str, text: &str) -> Response {
    if path.starts_with("/api/") || path == "/metrics" {
        json(status, &ApiError { code: code.into(), text: text.into(), hint: None })
    } else {
        typed(status, "text/plain; charset=utf-8", format!("{text}\n"))
    }
}

pub fn status_of(error: &CommandError) -> StatusCode {
    match error.problem().code {
        ProblemCode::NoLogin => StatusCode::UNAUTHORIZED,
        ProblemCode::NotAllowed | ProblemCode::NeedsTls => StatusCode::FORBIDDEN,
        ProblemCode::UnknownName => StatusCode::NOT_FOUND,
        ProblemCode::Usage => StatusCode::BAD_REQUEST,
        ProblemCode::NoQuorum => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    }
}

pub fn json_error(error: &CommandError) -> Response {
    let problem = error.problem();
    json(
        status_of(error),
        &ApiError { code: problem.code.to_string(), text: problem.text, hint: problem.hint },
    )
}

/// Returns a response that goes on for as long as `write` does. `write` is dropped when the client has gone.
pub fn streamed<F>(kind: &'static str, write: impl FnOnce(mpsc::Sender<String>) -> F) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, mut chunks) = mpsc::channel(16);
    let writing = write(sender.clone());
    tokio::spawn(async move {
        tokio::select! {
            () = writing => {}
            () = sender.closed() => {}
        }
    });

    let chunks =
        futures::stream::poll_fn(move |task| chunks.poll_recv(task).map(|it| it.map(Ok::<_, Infallible>)));
    let mut response = typed(StatusCode::OK, kind, Body::from_stream(chunks));
    // Without this header, nginx would buffer the chunks.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Formats a server-sent event. JSON has no line end that could begin another event.
pub fn event(name: &str, data: &serde_json::Value) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

/// Adds the headers that every response has, and compresses the body if that is worthwhile.
pub async fn finalize(response: Response, accepts_gzip: bool, port: u16) -> Response {
    let (mut head, body) = response.into_parts();

    // A page that has lost contact asks each radiator whether it answers.
    let policy = HeaderValue::try_from(format!("{POLICY}; connect-src 'self' http://*:{port}/ping"));
    head.headers.insert("content-security-policy", policy.unwrap_or(HeaderValue::from_static(POLICY)));
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        // With `no-referrer` a form's `Origin` would be `null`.
        ("referrer-policy", "same-origin"),
    ] {
        head.headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    head.headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    if head.status == StatusCode::UNAUTHORIZED {
        head.headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }

    if !accepts_gzip || body.size_hint().exact().is_none_or(|length| length < GZIP_MIN_BYTES) {
        return Response::from_parts(head, body);
    }

    let plain = axum::body::to_bytes(body, usize::MAX).await.map_err(std::io::Error::other);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    match plain.and_then(|plain| encoder.write_all(&plain)).and_then(|()| encoder.finish()) {
        Ok(compressed) => {
            head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            head.headers.append(VARY, HeaderValue::from_static("accept-encoding"));
            head.headers.remove(CONTENT_LENGTH);
            Response::from_parts(head, compressed.into())
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Returns the page that explains an error. If a form was sent, the script shows only the refusal, within that form.
pub async fn failure(visit: &Visit, error: &FormError) -> Response {
    let site = visit.site();
    let locale = visit.locale();
    let status = match error {
        FormError::Input { word: Word::WrongPassword, .. } => StatusCode::FORBIDDEN,
        FormError::Input { word: Word::TooManyTries, .. } => StatusCode::TOO_MANY_REQUESTS,
        FormError::Input { word: Word::TryLater, .. } => StatusCode::SERVICE_UNAVAILABLE,
        FormError::Input { .. } => StatusCode::BAD_REQUEST,
        FormError::Home { error, .. } => status_of(error),
    };

    if status == StatusCode::UNAUTHORIZED
        && let Ok(glance) = visit.daemon.request(Glance).await
    {
        let status = if visit.head.uri.path() == "/" { StatusCode::OK } else { status };
        return html(status, entry::visitor(&glance, &site, &locale));
    }

    let is_admin = visit.daemon.request(WhoAmI).await.is_ok_and(|viewer| viewer.has(Right::Manage));
    html(status, entry::failure(error, is_admin, &site, &locale))
}

pub async fn or_failure(
    visit: &Visit,
    result: impl Future<Output = Result<Response, FormError>>,
) -> Response {
    match result.await {
        Ok(response) => response,
        Err(error) => failure(visit, &error).await,
    }
}
