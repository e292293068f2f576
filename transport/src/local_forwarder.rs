//! A port on loopback that leads to a friend's vault, for restic, which speaks plain HTTP. Each connection gets its
//! own TLS connection. The port exists as long as its `Forwarder`. It serves only this process's user: any other could
//! fill the home's quota at the friend's.

use super::certificate::OwnCertificate;
use super::client::{VaultStream, dial_vault, with_plain_message};
use super::local_user::local_user;
use super::server::serve_connections;
use super::tls::Pin;
use super::uplink::Throttle;
use parking_lot::Mutex;
use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The size of the buffer for each direction, which holds a few TLS records.
const BUFFER_BYTES: usize = 64 << 10;
/// The most connections that are served at the same time. Further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// Connections that the kernel queues before they are accepted.
const BACKLOG: u32 = 128;
/// The size of a TCP segment on the local port, as on a real line.
const SEGMENT_BYTES: u32 = 1400;

/// A local port that leads to a friend's vault. Dropping it closes the port and its connections.
pub struct Forwarder {
    _task: JoinSet<()>,
    at: SocketAddr,
    route: Arc<VaultRoute>,
}

struct VaultRoute {
    addresses: Vec<String>,
    own: OwnCertificate,
    pin: Pin,
    dial_timeout: Duration,
    throttle: Throttle,
    last_error: Mutex<Option<String>>,
    refused: watch::Sender<Option<String>>,
}

impl Forwarder {
    /// Opens a port on 127.0.0.1. For each connection, each address may take as long as `dial_timeout`.
    pub async fn open(
        addresses: Vec<String>,
        own: OwnCertificate,
        pin: Pin,
        dial_timeout: Duration,
    ) -> io::Result<Self> {
        Self::open_throttled(addresses, own, pin, dial_timeout, Throttle::unlimited()).await
    }

    /// Like [`Self::open`], with a limit on what is sent to the vault.
    pub async fn open_throttled(
        addresses: Vec<String>,
        own: OwnCertificate,
        pin: Pin,
        dial_timeout: Duration,
        throttle: Throttle,
    ) -> io::Result<Self> {
        let listener = listen_with_small_buffers()?;
        let at = listener.local_addr()?;
        let last_error = Mutex::default();
        let refused = watch::Sender::default();
        let route = Arc::new(VaultRoute { addresses, own, pin, dial_timeout, throttle, last_error, refused });

        let served = route.clone();
        let serving = serve_connections(listener, CONNECTIONS_MAX, move |client, from| {
            let route = served.clone();
            async move {
                match local_user(from, at).await {
                    Ok(Some(user)) if user == rustix::process::geteuid().as_raw() => {
                        route.forward(client).await
                    }
                    Ok(user) => tracing::debug!(?user, "refused a local connection to a friend's vault"),
                    Err(error) => {
                        let message =
                            format!("is not connected to, since /proc/net/tcp can't be read here: {error}");
                        *route.last_error.lock() = Some(message);
                    }
                }
            }
        });
        Ok(Self { _task: JoinSet::from_iter([serving]), at, route })
    }

    pub fn at(&self) -> SocketAddr {
        self.at
    }

    /// Why the last connection failed, as text that follows the friend's name. restic reports only that the vault is
    /// unreachable.
    pub fn last_error(&self) -> Option<String> {
        self.route.last_error.lock().clone()
    }

    /// Waits until the vault refuses a connection, and returns the reason. restic itself would try again and again.
    pub async fn wait_for_refusal(&self) -> String {
        let mut refused = self.route.refused.subscribe();
        refused.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }
}

impl VaultRoute {
    async fn forward(&self, client: TcpStream) {
        let VaultStream { stream, .. } =
            match dial_vault(&self.addresses, &self.own, self.pin, self.dial_timeout).await {
                Ok(to) => to,
                Err(error) => {
                    let reason = error.to_string();
                    *self.last_error.lock() = Some(reason.clone());
                    if error.refusal().is_some() {
                        self.refused.send_replace(Some(reason));
                    }
                    return;
                }
            };

        *self.last_error.lock() = None;
        let relayed = relay(client, stream, &self.throttle).await;
        if let Err(error) = relayed {
            // restic closes connections that it no longer needs, which is no error.
            tracing::debug!(%error, "a connection to a friend's vault broke");
            if error.kind() != io::ErrorKind::BrokenPipe {
                *self.last_error.lock() = Some(format!("was cut off ({})", with_plain_message(error)));
            }
        }
    }
}

/// A port with small buffers. restic shows no progress while it waits for what it has written to leave, and on
/// loopback the kernel would take 5 MiB of each connection. It sizes the sender's buffer by the segments.
pub fn listen_with_small_buffers() -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(BUFFER_BYTES as u32)?;
    SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    socket.listen(BACKLOG)
}

/// Copies both ways until both have ended.
async fn relay(
    mut client: TcpStream,
    vault: impl AsyncRead + AsyncWrite,
    throttle: &Throttle,
) -> io::Result<()> {
    // Otherwise the end of a response, if it is shorter than a segment, may wait for an acknowledgement.
    client.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (from_vault, mut to_vault) = tokio::io::split(vault);

    let up = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match from_client.read(&mut buffer).await? {
                0 => return to_vault.shutdown().await,
                count => throttle.send(&buffer[..count], &mut to_vault).await?,
            }
        }
    };
    let down = async {
        tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from_vault), &mut to_client).await?;
        to_client.shutdown().await
    };

    tokio::try_join!(up, down).map(drop)
}
