//! A change that is sent twice is made once. The script gives each form that it sends an id, and the response is kept
//! under that id.
//!
//! A repetition waits for the first request and gets the same response. So does a reload, which names the id as
//! `?done=ID`. A refusal is not kept, because its cause may end. It has changed nothing, or tells its reader to check
//! that first.

use crate::visit::{Visit, bearer, header};
use axum::body::Bytes;
use axum::http::response::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ID_HEADER: &str = "idempotency-key";

/// The id is all that protects the response to a login, so it must be too long to guess.
const ID_MIN_CHARS: usize = 32;

/// How long a response is kept. Responses may hold passwords, so they don't stay long.
const RETENTION: Duration = Duration::from_secs(600);

const RESPONSES_MAX: usize = 128;

/// Identifies a form and its sender.
#[derive(Clone, PartialEq)]
pub struct FormId(blake3::Hash);

impl FormId {
    fn new(token: &str, is_secure: bool, id: &str) -> Self {
        Self(blake3::hash(serde_json::json!([token, is_secure, id]).to_string().as_bytes()))
    }

    pub fn of_change(visit: &Visit) -> Option<Self> {
        let id = header(&visit.head, ID_HEADER).filter(|id| id.len() >= ID_MIN_CHARS)?;
        if visit.head.method.is_safe() {
            return None;
        }

        // The first response to a link gives the device the token that its second request then has.
        let is_login = visit.head.uri.path().starts_with("/link/");
        let token = if is_login { "" } else { bearer(&visit.head)? };
        Some(Self::new(token, visit.is_secure, id))
    }

    pub fn of_reload(visit: &Visit) -> Option<Self> {
        let token = bearer(&visit.head).filter(|token| !token.is_empty())?;
        if visit.head.method != Method::GET {
            return None;
        }
        Some(Self::new(token, visit.is_secure, visit.query().get("done")?))
    }
}

#[derive(Clone)]
struct CachedResponse {
    head: Parts,
    body: Bytes,
}

impl CachedResponse {
    async fn of(response: Response) -> Self {
        let (mut head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_else(|error| {
            head.status = StatusCode::INTERNAL_SERVER_ERROR;
            error.to_string().into()
        });
        Self { head, body }
    }

    fn is_refusal(&self) -> bool {
        self.head.status >= StatusCode::BAD_REQUEST
    }

    fn into_response(self) -> Response {
        Response::from_parts(self.head, self.body.into())
    }
}

struct Entry {
    id: FormId,
    /// The hash of the address and the fields. The same id with other content is another change.
    content: blake3::Hash,
    began: Instant,
    cached: Shared<BoxFuture<'static, CachedResponse>>,
}

/// The responses to recent changes, the oldest first. It is cheap to clone.
#[derive(Clone, Default)]
pub struct ResponseCache(Arc<Mutex<VecDeque<Entry>>>);

impl ResponseCache {
    /// Awaits `change` only if it was not made yet. It then runs to its end, also if the client has gone.
    pub async fn once(
        &self,
        id: FormId,
        content: blake3::Hash,
        change: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let cached = {
            let mut entries = self.0.lock();
            entries.retain(|entry| {
                entry.began.elapsed() < RETENTION
                    && !entry.cached.peek().is_some_and(CachedResponse::is_refusal)
            });

            match entries.iter().find(|entry| entry.id == id && entry.content == content) {
                Some(entry) => entry.cached.clone(),
                None => {
                    let cached = spawn_change(change);
                    if entries.len() >= RESPONSES_MAX {
                        entries.pop_front();
                    }
                    entries.push_back(Entry { id, content, began: Instant::now(), cached: cached.clone() });
                    self.forget_later();
                    cached
                }
            }
        };
        cached.await.into_response()
    }

    /// Returns the response to a form, or `None` if the form was refused or is not known here.
    pub async fn success_of(&self, id: &FormId) -> Option<Response> {
        let cached = self.0.lock().iter().rfind(|entry| entry.id == *id)?.cached.clone();
        let cached = cached.await;
        (!cached.is_refusal()).then(|| cached.into_response())
    }

    fn forget_later(&self) {
        let entries = self.0.clone();
        tokio::spawn(async move {
            tokio::time::sleep(RETENTION).await;
            entries.lock().retain(|entry| entry.began.elapsed() < RETENTION);
        });
    }
}

fn spawn_change(
    change: impl Future<Output = Response> + Send + 'static,
) -> Shared<BoxFuture<'static, CachedResponse>> {
    let task = tokio::spawn(change);
    let cached = async move {
        let response = task
            .await
            .unwrap_or_else(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response());
        CachedResponse::of(response).await
    };

    let cached = cached.boxed().shared();
    // Without a waiting client, nobody would find out that it is a refusal.
    tokio::spawn(cached.clone());
    cached
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    /// Returns the number of the run that has answered.
    async fn send(
        responses: &ResponseCache,
        runs: &Arc<AtomicU32>,
        token: &str,
        fields: &str,
        status: StatusCode,
    ) -> Bytes {
        let runs = runs.clone();
        let change =
            async move { (status, runs.fetch_add(1, Ordering::Relaxed).to_string()).into_response() };
        let response =
            responses.once(FormId::new(token, true, "id"), blake3::hash(fields.as_bytes()), change).await;
        CachedResponse::of(response).await.body
    }

    #[tokio::test]
    async fn a_change_is_made_once_for_each_sender_and_content() {
        let responses = ResponseCache::default();
        let runs = Arc::default();
        let send = |token, fields| send(&responses, &runs, token, fields, StatusCode::OK);

        assert_eq!(tokio::join!(send("marie", "a"), send("marie", "a")), ("0".into(), "0".into()));
        assert_eq!(send("marie", "a").await, "0");
        assert_eq!(send("paul", "a").await, "1");
        assert_eq!(send("marie", "b").await, "2");
        assert!(responses.success_of(&FormId::new("marie", true, "id")).await.is_some());
        assert!(responses.success_of(&FormId::new("marie", false, "id")).await.is_none());
    }

    #[tokio::test]
    async fn a_refused_change_is_tried_again() {
        let responses = ResponseCache::default();
        let runs = Arc::default();
        assert_eq!(send(&responses, &runs, "marie", "a", StatusCode::CONFLICT).await, "0");
        assert!(responses.success_of(&FormId::new("marie", true, "id")).await.is_none());
        assert_eq!(send(&responses, &runs, "marie", "a", StatusCode::OK).await, "1");
    }
}
