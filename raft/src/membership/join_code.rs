//! Join codes: eight digits that are typed on the new machine in place of the long token. Both ends prove that they
//! know the code (SPAKE2) before the token is sent, so nobody who listens or stands in between learns either, and each
//! attempt is one guess.

use crate::identity::HomeKey;
use crate::membership::join::request;
use crate::membership::join_token::{Token, TokenError};
use crate::node::Node;
use crate::rpc::connection::RequestError;
use crate::{codec, identity};
use rustls::pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use spake2::{Ed25519Group, Identity, Password, Spake2};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::State;
use thermidor_model::state::Sealed;
use thermidor_tls::Trust;
use tokio::time::{Instant, timeout};

/// The request of a machine that knows only the code.
pub(crate) const VERB: &str = "home/code";
/// How long one member may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The name under which the token is sealed.
const SEALED_NAME: &str = "join token";

const DIGITS: usize = 8;
/// After so many attempts the code is worth nothing: a guess is then right with a chance of one in 20 million.
const GUESSES_MAX: u32 = 5;

const NO_CODE: &str = "no code is valid here: `thermidor invite` prints one";
const TOO_MANY_GUESSES: &str = "too many wrong codes were tried: `thermidor invite` prints a new one";

#[derive(Serialize, Deserialize)]
struct Exchange {
    /// This end's half of the key exchange.
    half: Vec<u8>,
    /// The token, sealed under the key that both ends have now. Only the member sends it.
    #[serde(default)]
    token: Option<Sealed>,
}

/// Why a code did not lead to a token.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    #[error("a code has {DIGITS} digits")]
    Form,
    #[error("this is not the code that `thermidor invite` printed last")]
    Wrong,
    #[error("no radiator of the home accepts a code: {0}")]
    Unknown(String),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Identity(#[from] identity::IdentityError),
}

fn exchange_identities() -> (Identity, Identity) {
    (Identity::new(b"thermidor new machine"), Identity::new(b"thermidor home"))
}

fn key(shared: &[u8]) -> Result<HomeKey, identity::IdentityError> {
    HomeKey::from_bytes(&blake3::derive_key("thermidor join code, version 1: the key of the token", shared))
}

/// Returns the digits of a typed code, without the spaces and dashes between them.
fn digits(text: &str) -> Result<String, CodeError> {
    let digits: String = text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect();
    let is_valid = digits.len() == DIGITS && digits.chars().all(|c| c.is_ascii_digit());
    if is_valid { Ok(digits) } else { Err(CodeError::Form) }
}

impl Node {
    /// The code for the token that this member created last, as people read it.
    pub fn join_code(&self) -> Option<String> {
        // The code's token may not be in this member's state yet.
        self.0.join_code.lock().as_ref()?.text()
    }
}

/// Counts the guess, and responds with what only somebody with the code can open. This is the member's side.
pub(crate) fn handle_request(node: &Node, body: &[u8]) -> Result<Vec<u8>, RequestError> {
    let failed = |reason: &str| RequestError::Failed(reason.to_string());
    let received: Exchange = codec::decode(body).map_err(|e| failed(&e.to_string()))?;

    let state = node.state().borrow();
    let mut open = node.0.join_code.lock();
    let code = open.as_mut().ok_or_else(|| failed(NO_CODE))?;
    code.count_guess(&state).map_err(failed)?;

    let (guest, host) = exchange_identities();
    let (exchange, half) = Spake2::<Ed25519Group>::start_b(&Password::new(&code.digits), &guest, &host);
    let shared = exchange.finish(&received.half).map_err(|_| failed("the request is invalid"))?;
    let sealed = key(&shared).and_then(|key| key.seal(SEALED_NAME, code.token.as_bytes()));
    let token = Some(sealed.map_err(|e| failed(&e.to_string()))?);
    codec::encode(&Exchange { half, token }).map_err(|e| failed(&e.to_string()))
}

/// Gets the token from the member that has the code. Tries these addresses one after another.
pub async fn fetch_token(code: &str, addresses: &[SocketAddr]) -> Result<Token, CodeError> {
    let digits = digits(code)?;
    let tls = Arc::new(
        thermidor_tls::client(Arc::new(TrustAnyServer), None).map_err(identity::IdentityError::from)?,
    );

    let mut last_error = String::from("none was found");
    let mut is_wrong = false;
    for address in addresses {
        let (guest, host) = exchange_identities();
        let (exchange, half) = Spake2::<Ed25519Group>::start_a(&Password::new(&digits), &guest, &host);
        let body =
            codec::encode(&Exchange { half, token: None }).map_err(|e| CodeError::Unknown(e.to_string()))?;
        let requesting = request(*address, "a home", tls.clone(), VERB, body.into(), REQUEST_TIMEOUT);
        let response = match timeout(REQUEST_TIMEOUT, requesting).await {
            Ok(Ok(response)) => response,
            Ok(Err(e)) => {
                last_error = format!("{address}: {e}");
                continue;
            }
            Err(_) => {
                last_error = format!("{address}: timed out");
                continue;
            }
        };

        let response: Exchange = codec::decode(&response).map_err(|e| CodeError::Unknown(e.to_string()))?;
        let shared = exchange.finish(&response.half).map_err(|_| CodeError::Wrong)?;
        let sealed = response.token.ok_or(CodeError::Wrong)?;
        match key(&shared)?.open(SEALED_NAME, &sealed) {
            Ok(token) => {
                return Ok(std::str::from_utf8(&token).map_err(|_| CodeError::Wrong)?.parse::<Token>()?);
            }
            // Another member may have printed this code since.
            Err(_) => is_wrong = true,
        }
    }

    // The member that printed the code may be the one that takes no more guesses.
    let has_guesses = !last_error.ends_with(TOO_MANY_GUESSES);
    if is_wrong && has_guesses { Err(CodeError::Wrong) } else { Err(CodeError::Unknown(last_error)) }
}

/// Trusts any server: the code proves who it is.
#[derive(Debug)]
struct TrustAnyServer;

impl Trust for TrustAnyServer {
    fn verify_certificate(
        &self,
        _leaf: &CertificateDer<'_>,
        _chain: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}

/// A join code that is open on this member, the token that it leads to, and how many guesses it still allows.
pub(crate) struct OpenCode {
    pub(super) digits: String,
    pub(super) token: String,
    /// The hash of the token's secret. The home's state has it until a machine has joined with the token.
    token_hash: String,
    expires_at: Instant,
    guesses: u32,
}

impl OpenCode {
    pub(super) fn new(token: String, token_hash: String, ttl: Duration) -> Self {
        let digits = format!("{:0DIGITS$}", rand::random_range(0..10_u32.pow(DIGITS as u32)));
        Self { digits, token, token_hash, expires_at: Instant::now() + ttl, guesses: 0 }
    }

    /// Returns the code as people read it, or `None` once it allows no more guesses.
    pub(super) fn text(&self) -> Option<String> {
        let (first, second) = self.digits.split_at(DIGITS / 2);
        (self.guesses < GUESSES_MAX).then(|| format!("{first}-{second}"))
    }

    /// Counts a guess. Fails if the code is worth nothing any more.
    pub(super) fn count_guess(&mut self, state: &State) -> Result<(), &'static str> {
        if self.guesses >= GUESSES_MAX {
            return Err(TOO_MANY_GUESSES);
        }
        if !state.tokens.contains_key(&self.token_hash) || Instant::now() >= self.expires_at {
            return Err(NO_CODE);
        }
        self.guesses += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_code_may_contain_spaces_and_dashes() {
        for typed in ["4821-7733", "48217733", " 4821 7733\n"] {
            assert_eq!(digits(typed).unwrap(), "48217733");
        }
        for wrong in ["", "4821", "4821-773x", "4821-77335"] {
            assert!(matches!(digits(wrong), Err(CodeError::Form)), "{wrong}");
        }
    }
}
