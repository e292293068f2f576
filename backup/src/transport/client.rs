//! The caller's side of a connection. It tries a friend's addresses in turn and reports for each why it
//! failed.

use super::certificate::{OwnCertificate, generation_of};
use super::greeting::{Refused, Welcome};
use super::key::{NAME, TransportKey};
use super::pins::Pin;
use super::protocol::{PORT, WORK, set_socket_options};
use super::{greeting, tls};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How often an address is tried that closes the connection without an answer, and the pause between two attempts.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long an address has to itself. A dead one, as of a radiator that is off, then costs no more than this.
const HEAD_START: Duration = Duration::from_secs(2);

/// Why an address failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("can't be reached")]
    Unreachable(#[source] io::Error),
    #[error("has not answered in {} s", .0.as_secs())]
    Silent(Duration),
    /// Another key than the pinned one.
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
    #[error("is not a vault of a home")]
    NoVault(#[source] io::Error),
}

/// Every address failed; why, for each.
#[derive(Debug)]
pub struct DialError(pub Vec<(String, ConnectError)>);

impl std::error::Error for DialError {}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no address of this friend is known");
        }
        for (number, (address, failed)) in self.0.iter().enumerate() {
            let between = if number == 0 { "" } else { "; " };
            write!(f, "{between}{address} {failed}")?;
            // Callers print this error without its sources, since each address has one.
            if let Some(source) =
                std::error::Error::source(failed).filter(|_| !matches!(failed, ConnectError::Refused(_)))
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
        !self.0.iter().any(|(_, failed)| matches!(failed, ConnectError::NotKnown | ConnectError::Refused(_)))
    }

    /// The friend's refusal, if one was reached and refused.
    pub fn refusal(&self) -> Option<&Refused> {
        self.0.iter().find_map(|(_, failed)| match failed {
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

/// Displays an address with the vault's port if it has none.
pub struct WithPort<'a>(pub &'a str);

impl fmt::Display for WithPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let given = self.0;
        let bare_v6 = given.parse::<std::net::Ipv6Addr>().is_ok();
        let named = given.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        match (bare_v6, named) {
            (true, _) => write!(f, "[{given}]:{PORT}"),
            (false, true) => f.write_str(given),
            (false, false) => write!(f, "{given}:{PORT}"),
        }
    }
}

/// Connects to a friend's vault. Tries each address in turn, for `patience` at most.
pub async fn dial_vault(
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    patience: Duration,
) -> Result<VaultStream, DialError> {
    dial_friend(addresses, config(addresses, tls::client(Some(own), pin))?, pin, patience).await
}

/// The same, to work on the friend's jobs.
pub async fn dial_work(
    addresses: &[String],
    own: &OwnCertificate,
    pin: Pin,
    patience: Duration,
) -> Result<VaultStream, DialError> {
    let mut config = config(addresses, tls::client(Some(own), pin))?;
    Arc::make_mut(&mut config).alpn_protocols = vec![WORK.to_vec()];
    dial_friend(addresses, config, pin, patience).await
}

async fn dial_friend(
    addresses: &[String],
    config: Arc<ClientConfig>,
    pin: Pin,
    patience: Duration,
) -> Result<VaultStream, DialError> {
    let name = match pin {
        Pin::Key(key) => key.name(),
        Pin::Anybody => NAME.to_owned(),
    };
    first_of(addresses, |at| {
        let (name, config) = (&name, &config);
        within(patience, move || vault_at(&addresses[at], name, config.clone()))
    })
    .await
}

/// Connects to a home to pair with. Neither side is authenticated here: the pairing code does that.
pub async fn dial_pairing(
    addresses: &[String],
    patience: Duration,
) -> Result<TlsStream<TcpStream>, DialError> {
    let config = config(addresses, tls::client(None, Pin::Anybody))?;
    first_of(addresses, |at| {
        let config = &config;
        within(patience, move || shake_hands(&addresses[at], NAME, config.clone()))
    })
    .await
}

/// The first connection that succeeds. The next address is tried when one has failed, or after its [`HEAD_START`].
async fn first_of<T, F>(addresses: &[String], connect: impl Fn(usize) -> F) -> Result<T, DialError>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    let (mut untried, mut trying, mut failed) = (0..addresses.len(), FuturesUnordered::new(), Vec::new());
    loop {
        if let Some(at) = untried.next() {
            let connecting = connect(at);
            trying.push(async move { (at, connecting.await) });
        }
        match timeout(HEAD_START, trying.next()).await {
            Ok(Some((_, Ok(connection)))) => return Ok(connection),
            Ok(Some((at, Err(why)))) => failed.push((at, why)),
            Ok(None) => break,
            Err(_slow) => {}
        }
    }
    failed.sort_by_key(|(at, _)| *at);
    Err(DialError(failed.into_iter().map(|(at, why)| (addresses[at].clone(), why)).collect()))
}

/// Whether all these are addresses of a local network, which the internet does not reach.
pub fn are_private(addresses: &[String]) -> bool {
    let is_private = |address: &String| match WithPort(address).to_string().parse() {
        Ok(SocketAddr::V4(at)) => at.ip().is_private() || at.ip().is_link_local(),
        Ok(SocketAddr::V6(at)) => at.ip().is_unique_local() || at.ip().is_unicast_link_local(),
        Err(_name) => false,
    };
    !addresses.is_empty() && addresses.iter().all(is_private)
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
async fn within<T, F>(patience: Duration, connect: impl Fn() -> F) -> Result<T, ConnectError>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    let attempts = async {
        for _ in 1..ATTEMPTS_MAX {
            match connect().await {
                Err(ConnectError::Closed) => tokio::time::sleep(RETRY_PAUSE).await,
                outcome => return outcome,
            }
        }
        connect().await
    };
    timeout(patience, attempts).await.unwrap_or(Err(ConnectError::Silent(patience)))
}

async fn shake_hands(
    address: &str,
    name: &str,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let stream =
        TcpStream::connect(WithPort(address).to_string()).await.map_err(ConnectError::Unreachable)?;
    set_socket_options(&stream).map_err(ConnectError::Unreachable)?;
    let name =
        ServerName::try_from(name.to_owned()).map_err(|e| ConnectError::NoVault(io::Error::other(e)))?;
    TlsConnector::from(config).connect(name, stream).await.map_err(why)
}

async fn vault_at(address: &str, name: &str, config: Arc<ClientConfig>) -> Result<VaultStream, ConnectError> {
    let mut stream = shake_hands(address, name, config).await?;
    // In TLS 1.3 the caller's handshake is complete before the server has checked the caller's key: only the greeting
    // shows whether it was accepted.
    let welcome = greeting::read_greeting(&mut stream).await.map_err(why)??;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let key = shown.and_then(TransportKey::of).ok_or(ConnectError::Stranger)?;
    let generation = shown.and_then(generation_of).unwrap_or(0);
    Ok(VaultStream { key, generation, welcome, address: address.to_owned(), stream })
}

/// Explains an error during the handshake or right after it.
fn why(error: io::Error) -> ConnectError {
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

/// rustls reports a connection that just ends with a link to its own manual.
pub(super) fn in_plain_words(error: io::Error) -> io::Error {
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
        let said = DialError(vec![("alice.example".into(), why(error))]).to_string();
        assert!(said.ends_with("without an answer, as a vault does that is stopping"), "{said}");
    }

    #[test]
    fn an_address_without_a_port_gets_the_vault_port() {
        let with = |given: &str| WithPort(given).to_string();
        assert_eq!(with("alice.example"), "alice.example:7746");
        assert_eq!(with("alice.example:99"), "alice.example:99");
        assert_eq!(with("10.0.0.1"), "10.0.0.1:7746");
        assert_eq!(with("2001:db8::1"), "[2001:db8::1]:7746");
        assert_eq!(with("[2001:db8::1]:99"), "[2001:db8::1]:99");
        assert_eq!(with("[2001:db8::1]"), "[2001:db8::1]:7746");
    }
}
