//! The caller's side of a connection. It tries all addresses of a friend, and reports for each why it failed.

use super::address::{self, WithPort};
use super::certificate::{OwnCertificate, generation_of};
use super::greeting::{Refused, Welcome};
use super::key::TransportKey;
use super::protocol::{GATEWAY, VAULT, WORK, set_socket_options};
use super::tls::Pin;
use super::{greeting, tls};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How often an address is tried that closes the connection without a response.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long the address that worked last has to itself. If it is dead now, it costs no more than this.
const HEAD_START: Duration = Duration::from_millis(500);

/// For each list of addresses that this process has dialled, the index of the one that worked last. Nothing is
/// removed, but only people add such lists.
static LAST_WORKING: Mutex<BTreeMap<Vec<String>, usize>> = Mutex::new(BTreeMap::new());

/// Why an address failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("can't be reached")]
    Unreachable(#[source] io::Error),
    #[error("has not answered in {} s", .0.as_secs())]
    Silent(Duration),
    /// The server shows another key than the pinned one.
    #[error("answers with another key than the one that was pinned when the homes became friends")]
    Stranger,
    /// The friend does not know this home's key.
    #[error("does not know this home (or no longer does)")]
    NotKnown,
    /// The friend's reason, as text.
    #[error("refuses this home: {0}")]
    Refused(#[from] Refused),
    /// The vault has just stopped or moved, or another program has the port.
    #[error("has closed the connection without an answer, as a vault does that is stopping")]
    Closed,
    #[error("leads nowhere: that home is offline, or the gateway passes nothing on to a home of that name")]
    NotPassed,
    #[error("is not a vault of a home")]
    NoVault(#[source] io::Error),
}

/// Every address has failed. This holds each address with its error.
#[derive(Debug)]
pub struct DialError(pub Vec<(String, ConnectError)>);

impl std::error::Error for DialError {}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no address of this friend is known");
        }
        for (number, (address, error)) in self.0.iter().enumerate() {
            let between = if number == 0 { "" } else { "; " };
            write!(f, "{between}{address} {error}")?;
            // Callers print this error without its sources, since each address has one.
            if let Some(source) = std::error::Error::source(error)
                && !matches!(error, ConnectError::Refused(_))
            {
                write!(f, " ({source})")?;
            }
        }
        Ok(())
    }
}

impl DialError {
    /// Whether no address has led to the friend's vault.
    pub fn is_unanswered(&self) -> bool {
        !self.0.iter().any(|(_, error)| matches!(error, ConnectError::NotKnown | ConnectError::Refused(_)))
    }

    /// The friend's refusal, if one was reached and refused.
    pub fn refusal(&self) -> Option<&Refused> {
        self.0.iter().find_map(|(_, error)| match error {
            ConnectError::Refused(refused) => Some(refused),
            _ => None,
        })
    }
}

/// An accepted connection to a friend's vault, ready for HTTP.
#[derive(Debug)]
pub struct VaultStream {
    pub stream: TlsStream<TcpStream>,
    pub welcome: Welcome,
    /// The friend's key: the pinned one, or the one it showed.
    pub key: TransportKey,
    /// The generation in the friend's certificate; 0 if it has none.
    pub generation: u64,
    /// The address that worked.
    pub address: String,
}

/// Connects to a friend's vault. Each address may take as long as `dial_timeout`.
pub async fn dial_vault(
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    dial_timeout: Duration,
) -> Result<VaultStream, DialError> {
    dial_friend(VAULT, addresses, own, pin, dial_timeout).await
}

/// Like [`dial_vault`], to work on the friend's jobs.
pub async fn dial_work(
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    dial_timeout: Duration,
) -> Result<VaultStream, DialError> {
    dial_friend(WORK, addresses, own, pin, dial_timeout).await
}

/// Like [`dial_vault`], for a line to this home's gateway.
pub async fn dial_gateway(
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    dial_timeout: Duration,
) -> Result<VaultStream, DialError> {
    dial_friend(GATEWAY, addresses, own, pin, dial_timeout).await
}

async fn dial_friend(
    protocol: &[u8],
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    dial_timeout: Duration,
) -> Result<VaultStream, DialError> {
    let mut config = config(addresses, tls::client(Some(own), pin))?;
    Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
    first_of(addresses, |at| {
        let config = &config;
        connect_with_retries(dial_timeout, move || vault_at(&addresses[at], pin, config.clone()))
    })
    .await
}

/// Connects to a home to pair with. Neither side is authenticated here: the pairing code does that.
pub async fn dial_pairing(
    addresses: &[String],
    dial_timeout: Duration,
) -> Result<TlsStream<TcpStream>, DialError> {
    let config = config(addresses, tls::client(None, Pin::Anybody))?;
    first_of(addresses, |at| {
        let config = &config;
        connect_with_retries(dial_timeout, move || shake_hands(&addresses[at], Pin::Anybody, config.clone()))
    })
    .await
}

/// The first connection that succeeds. All addresses are tried at once, unless one has worked last time: the others
/// then wait until it has failed, or for its [`HEAD_START`].
async fn first_of<T, F>(addresses: &[String], connect: impl Fn(usize) -> F) -> Result<T, DialError>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    let attempt = |at: usize| connect(at).map(move |outcome| (at, outcome));
    let worked = LAST_WORKING.lock().get(addresses).copied();
    let mut trying = FuturesUnordered::from_iter(worked.map(attempt));
    let mut failed = Vec::new();

    let mut ended = timeout(HEAD_START, trying.next()).await.ok().flatten();
    if !matches!(ended, Some((_, Ok(_)))) {
        trying.extend((0..addresses.len()).filter(|at| Some(*at) != worked).map(attempt));
    }

    loop {
        if ended.is_none() {
            ended = trying.next().await;
        }
        match ended.take() {
            Some((at, Ok(connection))) => {
                if addresses.len() > 1 {
                    LAST_WORKING.lock().insert(addresses.to_vec(), at);
                }
                return Ok(connection);
            }
            Some((at, Err(error))) => failed.push((at, error)),
            None => break,
        }
    }

    failed.sort_by_key(|(at, _)| *at);
    Err(DialError(failed.into_iter().map(|(at, error)| (addresses[at].clone(), error)).collect()))
}

fn config(
    addresses: &[String],
    made: Result<Arc<ClientConfig>, rustls::Error>,
) -> Result<Arc<ClientConfig>, DialError> {
    made.map_err(|e| {
        let address = addresses.first().cloned().unwrap_or_default();
        DialError(vec![(address, ConnectError::Unreachable(io::Error::other(e)))])
    })
}

/// Connects within a time limit. A connection that is closed without an answer is made again: a friend's ingress holds
/// the next one until the vault is back.
async fn connect_with_retries<T, F>(
    dial_timeout: Duration,
    connect: impl Fn() -> F,
) -> Result<T, ConnectError>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    let attempts = async {
        for _ in 1..ATTEMPTS_MAX {
            match connect().await {
                Err(ConnectError::Closed) => tokio::time::sleep(RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
        connect().await
    };
    timeout(dial_timeout, attempts).await.unwrap_or(Err(ConnectError::Silent(dial_timeout)))
}

async fn shake_hands(
    address: &str,
    pin: Pin,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let stream =
        TcpStream::connect(WithPort(address).to_string()).await.map_err(ConnectError::Unreachable)?;
    set_socket_options(&stream).map_err(ConnectError::Unreachable)?;

    let name =
        ServerName::try_from(address::server_name(address, pin)).map_err(|_| ConnectError::NotPassed)?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| match connect_error_of(error) {
        ConnectError::Closed if address::parts(address).1.is_some() => ConnectError::NotPassed,
        other => other,
    })
}

async fn vault_at(address: &str, pin: Pin, config: Arc<ClientConfig>) -> Result<VaultStream, ConnectError> {
    let mut stream = shake_hands(address, pin, config).await?;

    // In TLS 1.3 the caller's handshake is complete before the server has checked the caller's key: only the greeting
    // shows whether it was accepted.
    let welcome = greeting::read_greeting(&mut stream).await.map_err(connect_error_of)??;

    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let key = shown.and_then(TransportKey::of).ok_or(ConnectError::Stranger)?;
    let generation = shown.and_then(generation_of).unwrap_or(0);
    Ok(VaultStream { key, generation, welcome, address: address.to_owned(), stream })
}

/// Explains an error during the handshake or right after it.
fn connect_error_of(error: io::Error) -> ConnectError {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    use rustls::{AlertDescription as Alert, Error as Tls};
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
        Some(Tls::InvalidCertificate(_)) => ConnectError::Stranger,
        Some(Tls::AlertReceived(
            Alert::AccessDenied
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateRequired
            | Alert::UnknownCA,
        )) => ConnectError::NotKnown,
        _ if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) => ConnectError::Closed,
        _ => ConnectError::NoVault(error),
    }
}

/// Rewords the error for a connection that just ends, which rustls reports with a link to its own manual.
pub(super) fn with_plain_message(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the connection ended unexpectedly"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_just_ends_is_reported_without_the_words_of_rustls() {
        let error = io::Error::new(io::ErrorKind::UnexpectedEof, "no close_notify: https://docs.rs/rustls");
        let message = DialError(vec![("alice.example".into(), connect_error_of(error))]).to_string();
        assert!(message.ends_with("without an answer, as a vault does that is stopping"), "{message}");
    }

    #[tokio::test]
    async fn all_addresses_are_tried_at_once_and_the_one_that_worked_is_tried_first() {
        let addresses = ["a.test", "b.test", "c.test"].map(String::from);
        let tried = Mutex::new(Vec::new());
        let dial = async |living: usize| {
            let connect = |at| {
                tried.lock().push(at);
                async move { if at == living { Ok(at) } else { std::future::pending().await } }
            };
            assert_eq!(first_of(&addresses, connect).await.unwrap(), living);
            std::mem::take(&mut *tried.lock())
        };

        assert_eq!(dial(2).now_or_never(), Some(vec![0, 1, 2]), "none has to wait");
        assert_eq!(dial(2).await, [2]);
        assert_eq!(dial(1).await, [2, 0, 1]);
        assert_eq!(dial(1).await, [1]);
    }
}
