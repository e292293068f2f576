//! The vault's side of a connection. The caller is authenticated by its key before anything is read; one that sends
//! nothing is disconnected.

use super::certificate::{OwnCertificate, generation_of};
use super::key::TransportKey;
use super::protocol::{GATEWAY, PAIRING, VAULT, WORK, set_socket_options};
use super::tls;
use super::tls::Pins;
use rustls::ServerConfig;
use rustls::server::Acceptor as Reading;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// The bytes in which a server name is looked for, and the pause while they are incomplete.
const HELLO_MAX: usize = 4096;
const HELLO_AGAIN: Duration = Duration::from_millis(50);

/// Accepts connections and serves up to `most` of them at the same time; more wait in the kernel's queue. Dropping the
/// future closes all of them.
pub async fn serve_connections<F>(
    listener: TcpListener,
    most: usize,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut all = JoinSet::new();
    loop {
        while all.try_join_next().is_some() {}
        if all.len() >= most {
            all.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, from)) => {
                all.spawn(serve(stream, from));
            }
            Err(error) => {
                // For example there are no file descriptors left, which passes.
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
        let mut reading = Reading::default();
        reading.read_tls(&mut &seen[..count])?;
        match reading.accept() {
            Ok(Some(begun)) => return Ok(begun.client_hello().server_name().unwrap_or_default().to_owned()),
            // Nothing reports that more has arrived behind bytes that are unread.
            Ok(None) if (1..HELLO_MAX).contains(&count) => tokio::time::sleep(HELLO_AGAIN).await,
            Ok(None) | Err(_) => return Ok(String::new()),
        }
    }
}

/// Why a connection was refused.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// It broke, or the handshake failed: an unknown key, another protocol, no TLS.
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

/// Does the TLS handshakes of a vault. Clones are the same.
#[derive(Clone)]
pub struct Acceptor {
    friends: Arc<ServerConfig>,
    guests: Arc<ServerConfig>,
    patience: Duration,
}

impl Acceptor {
    /// Shows the certificate in `own` that the caller expects, or the first one. Accepts the keys in `pins`; each
    /// handshake may take as long as `patience`.
    pub fn new(own: &[OwnCertificate], pins: Pins, patience: Duration) -> Result<Self, rustls::Error> {
        let friends = tls::server(own, Some(pins))?;
        let guests = tls::server(own, None)?;
        Ok(Self { friends, guests, patience })
    }

    pub async fn accept(&self, stream: TcpStream) -> Result<AcceptedConnection, AcceptError> {
        let silent = |_| AcceptError::Silent(self.patience);
        timeout(self.patience, self.greet(stream)).await.map_err(silent)?
    }

    async fn greet(&self, stream: TcpStream) -> Result<AcceptedConnection, AcceptError> {
        set_socket_options(&stream).map_err(AcceptError::Handshake)?;
        let begun = LazyConfigAcceptor::new(Reading::default(), stream);
        let begun = begun.await.map_err(AcceptError::Handshake)?;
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
