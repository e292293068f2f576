//! The vault's side of a connection. The caller is authenticated by its key before anything is read; one that sends
//! nothing is disconnected.

use super::certificate::{OwnCertificate, generation_of};
use super::key::TransportKey;
use super::protocol::{GATEWAY, PAIRING, VAULT, WORK, set_socket_options};
use super::tls;
use super::tls::Pins;
use rustls::ServerConfig;
use rustls::server::Acceptor as HelloReader;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// How many bytes are searched for a server name.
const HELLO_MAX: usize = 4096;
/// How often those bytes are checked again while they are incomplete.
const HELLO_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Accepts connections and serves up to `connections_max` of them at the same time; more wait in the kernel's queue.
/// Dropping the future closes all of them.
pub async fn serve_connections<F>(
    listener: TcpListener,
    connections_max: usize,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= connections_max {
            tasks.join_next().await;
        }

        match listener.accept().await {
            Ok((stream, from)) => {
                tasks.spawn(serve(stream, from));
            }
            Err(error) => {
                // The cause is usually transient, such as a lack of file descriptors.
                tracing::warn!(%error, "can't accept a connection: trying again");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// The server name (SNI) that a caller asks for; empty if it names none. What it has sent stays unread.
pub async fn peek_server_name(caller: &TcpStream) -> io::Result<String> {
    let mut seen = vec![0; HELLO_MAX];
    loop {
        let count = caller.peek(&mut seen).await?;
        let mut reader = HelloReader::default();
        reader.read_tls(&mut &seen[..count])?;
        match reader.accept() {
            Ok(Some(begun)) => return Ok(begun.client_hello().server_name().unwrap_or_default().to_owned()),
            // Nothing reports that more has arrived behind bytes that are unread.
            Ok(None) if (1..HELLO_MAX).contains(&count) => tokio::time::sleep(HELLO_POLL_INTERVAL).await,
            Ok(None) | Err(_) => return Ok(String::new()),
        }
    }
}

/// Why a connection was refused.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The connection broke, or the handshake failed because of an unknown key, another protocol or no TLS.
    #[error("the handshake failed")]
    Handshake(#[source] io::Error),
    #[error("the caller asks for neither a vault nor a pairing (ALPN)")]
    Alpn,
    #[error("the caller sent nothing for {} s", .0.as_secs())]
    Silent(Duration),
}

pub enum AcceptedConnection {
    /// A friend, authenticated by its key. The vault has to send a greeting first.
    Friend {
        key: TransportKey,
        /// The generation in its certificate; 0 if it has none.
        generation: u64,
        stream: Box<TlsStream<TcpStream>>,
    },
    /// A home that wants to pair, without a certificate.
    Guest(Box<TlsStream<TcpStream>>),
}

/// Does the TLS handshakes of a vault. Clones share the settings.
#[derive(Clone)]
pub struct Acceptor {
    friends: Arc<ServerConfig>,
    guests: Arc<ServerConfig>,
    handshake_timeout: Duration,
}

impl Acceptor {
    /// Shows the certificate in `own` that the caller expects, or the first one. Accepts the keys in `pins`; each
    /// handshake may take as long as `handshake_timeout`.
    pub fn new(
        own: &[OwnCertificate],
        pins: Pins,
        handshake_timeout: Duration,
    ) -> Result<Self, rustls::Error> {
        let friends = tls::server(own, Some(pins))?;
        let guests = tls::server(own, None)?;
        Ok(Self { friends, guests, handshake_timeout })
    }

    pub async fn accept(&self, stream: TcpStream) -> Result<AcceptedConnection, AcceptError> {
        let silent = |_| AcceptError::Silent(self.handshake_timeout);
        timeout(self.handshake_timeout, self.shake_hands(stream)).await.map_err(silent)?
    }

    async fn shake_hands(&self, stream: TcpStream) -> Result<AcceptedConnection, AcceptError> {
        set_socket_options(&stream).map_err(AcceptError::Handshake)?;
        let begun = LazyConfigAcceptor::new(HelloReader::default(), stream);
        let begun = begun.await.map_err(AcceptError::Handshake)?;

        // The protocol that the caller asks for decides whether it has to show a key.
        let protocols: Vec<Vec<u8>> =
            begun.client_hello().alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
        let config = match protocols.as_slice() {
            [only] if [VAULT, WORK, GATEWAY].contains(&only.as_slice()) => self.friends.clone(),
            [only] if only == PAIRING => self.guests.clone(),
            _ => return Err(AcceptError::Alpn),
        };
        let is_guest = Arc::ptr_eq(&config, &self.guests);

        let stream = begun.into_stream(config).await.map_err(AcceptError::Handshake)?;
        if is_guest {
            return Ok(AcceptedConnection::Guest(Box::new(stream)));
        }

        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let key = shown.and_then(TransportKey::of);
        let key = key.ok_or_else(|| AcceptError::Handshake(io::Error::other("the caller showed no key")))?;
        let generation = shown.and_then(generation_of).unwrap_or(0);
        Ok(AcceptedConnection::Friend { key, generation, stream: Box::new(stream) })
    }
}
