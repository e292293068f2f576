//! Calls between members. Each call is a type that gives the caller and the handler its name and its response type.

use bytes::Bytes;
use futures::FutureExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::{NodeId, Problem};
use thermidor_raft::{CallError, Handler, Node};
use tokio::time::Instant;
use tracing::Instrument as _;

/// A request to a member.
pub trait MemberCall: Body + Send + 'static {
    /// Several calls may share a name if none can be read as another.
    const NAME: &'static str;
    type Response: Body;
}

/// The body of a request or a response. A type that serde knows is sent as JSON.
pub trait Body: Sized {
    fn to_bytes(&self) -> Result<Bytes, BodyError>;
    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError>;
}

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the request is incomplete")]
    Incomplete,
}

impl<T: Serialize + DeserializeOwned> Body for T {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok(serde_json::to_vec(self)?.into())
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        Ok(serde_json::from_slice(&bytes)?)
    }
}

/// A response that only confirms that the call has succeeded.
#[derive(Debug, Serialize, Deserialize)]
pub struct Acknowledged;

/// A response that is a part of a file, or the output of a program.
#[derive(Debug)]
pub struct RawBytes(pub Bytes);

impl Body for RawBytes {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok(self.0.clone())
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        Ok(Self(bytes))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The member was not reached, or it has refused.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The request can't be encoded, or the response can't be decoded.
    #[error(transparent)]
    Body(#[from] BodyError),
}

/// Calls a member, which may be this one, at most once.
pub async fn call<C: MemberCall>(
    node: &Node,
    to: NodeId,
    request: &C,
    timeout: Duration,
) -> Result<C::Response, MemberError> {
    let body = request.to_bytes()?;
    Ok(Body::from_bytes(node.call(to, C::NAME, body, timeout).await?)?)
}

/// Calls the leader. Retries until the deadline, as long as the call was certainly not handled.
pub async fn call_leader<C: MemberCall>(
    node: &Node,
    request: &C,
    deadline: Instant,
) -> Result<C::Response, MemberError> {
    let body = request.to_bytes()?;
    Ok(Body::from_bytes(node.call_leader(C::NAME, body, deadline).await?)?)
}

/// The handlers of a member's calls. They share the daemon's parts `P`, and refuse all calls until those exist.
pub struct Handlers<P> {
    parts: Arc<OnceLock<Arc<P>>>,
    by_name: BTreeMap<&'static str, Handler>,
}

impl<P: Send + Sync + 'static> Handlers<P> {
    pub fn new(parts: Arc<OnceLock<Arc<P>>>) -> Self {
        Self { parts, by_name: BTreeMap::new() }
    }

    /// Adds the handler of the call `C`. Its error reaches the caller as [`CallError::Refused`], with its code and hint.
    pub fn with<C, E, F>(mut self, handle: impl Fn(Arc<P>, NodeId, C) -> F + Send + Sync + 'static) -> Self
    where
        C: MemberCall,
        E: Into<anyhow::Error> + 'static,
        F: Future<Output = Result<C::Response, E>> + Send + 'static,
    {
        let parts = self.parts.clone();
        let same_name_handler = self.by_name.remove(C::NAME);

        let handler: Handler = Arc::new(move |from, body: Bytes| {
            let Some(parts) = parts.get() else {
                let early =
                    CommandError::advised("this member has just started", ": ", "try again in a moment");
                return ready(Err(refusal(early))).boxed();
            };

            match (C::from_bytes(body.clone()), &same_name_handler) {
                (Ok(request), _) => {
                    let span = tracing::error_span!(parent: None, "call", name = %C::NAME, from);
                    let response = handle(parts.clone(), from, request).instrument(span);
                    response.map(encode_response::<C::Response, E>).boxed()
                }
                (Err(_), Some(same_name_handler)) => same_name_handler(from, body),
                (Err(e), None) => ready(Err(refusal(e))).boxed(),
            }
        });

        self.by_name.insert(C::NAME, handler);
        self
    }

    pub fn by_name(self) -> BTreeMap<&'static str, Handler> {
        self.by_name
    }
}

fn encode_response<A: Body, E: Into<anyhow::Error>>(response: Result<A, E>) -> Result<Bytes, Box<Problem>> {
    response.map_err(refusal)?.to_bytes().map_err(refusal)
}

fn refusal(error: impl Into<anyhow::Error>) -> Box<Problem> {
    Box::new(CommandError::from(error.into()).problem())
}

impl From<MemberError> for CommandError {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Call(CallError::Refused(problem)) => Self::from(*problem),
            other => Self::new(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Halve(u64);

    impl MemberCall for Halve {
        const NAME: &'static str = "shared";
        type Response = u64;
    }

    #[derive(Serialize, Deserialize)]
    struct Greet(String);

    impl MemberCall for Greet {
        const NAME: &'static str = "shared";
        type Response = Acknowledged;
    }

    #[tokio::test]
    async fn a_call_reaches_the_handler_of_its_type_once_the_parts_are_there() {
        let parts = Arc::new(OnceLock::new());
        let handlers = Handlers::new(Arc::clone(&parts))
            .with(|_, _, Halve(number)| {
                ready(if number % 2 == 0 {
                    Ok(number / 2)
                } else {
                    Err(CommandError::advised("it is odd", ": ", "add one"))
                })
            })
            .with(|_, _, Greet(name)| {
                ready(if name.is_empty() { Err(anyhow::anyhow!("nobody")) } else { Ok(Acknowledged) })
            })
            .by_name();

        let send = |body: &'static str| handlers["shared"](1, Bytes::from(body));
        assert!(send("4").await.unwrap_err().text.contains("has just started"));

        parts.set(Arc::new(())).unwrap();
        assert_eq!(send("4").await.unwrap(), "2");
        let odd = send("3").await.unwrap_err();
        assert_eq!((odd.text.as_str(), odd.hint.as_deref()), ("it is odd", Some("add one")));
        assert_eq!(send("\"salon\"").await.unwrap(), "null");
        assert!(send("{}").await.unwrap_err().text.contains("invalid type"));
    }
}
