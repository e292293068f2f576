//! Connections between a volume's processes: the primary connects, the secondaries accept. Both sides prove with a
//! certificate of the home which member they are.

use super::image::Image;
use super::owner_lock::OwnerLock;
use super::primary::{Primary, owner};
use super::replica_session::{FrameHandler, Session, set_socket_options};
use super::role::{Process, Role, RoleState};
use super::{primary, replica_session, secondary};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::slowness;
use thermidor_model::{Backoff, NodeId};
use thermidor_network::PortHolder;
use thermidor_replication::{EXTENT_BYTES, Frame, PrimaryEvent, SecondaryEvent};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The timeout for connecting and the handshake together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest and longest delay between attempts. The delay doubles each time.
const BACKOFF: Backoff = Backoff::from_millis(10, 200);
/// A shorter session counts as refused: such a replica will not be ready a moment later.
const SESSION_DURATION_MIN: Duration = Duration::from_secs(1);
/// The longest delay before a replica that keeps refusing is tried again.
const REFUSED_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The delay before an occupied port is tried again.
const LISTEN_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The most sessions that are served at once. A primary needs one, and may reconnect.
const SESSIONS_MAX: usize = 16;

/// The next session number of this process; none is used twice.
static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

fn next_session() -> u64 {
    NEXT_SESSION.fetch_add(1, Ordering::Relaxed)
}

fn wrong_peer() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "the peer is not the expected member")
}

fn peer_node(link: &PeerTls, stream: &TlsStream<TcpStream>) -> Option<NodeId> {
    stream.get_ref().1.peer_certificates()?.first().and_then(|certificate| (link.peer_of)(certificate))
}

/// Returns the delay after an attempt. `delay` was the previous delay, and `lasted` is how long the session lasted,
/// if there was one.
fn next_delay(delay: Duration, lasted: Option<Duration>) -> Duration {
    match lasted {
        Some(lasted) if lasted >= SESSION_DURATION_MIN => BACKOFF.first,
        Some(_) => BACKOFF.up_to(REFUSED_BACKOFF_MAX).after(delay),
        None => BACKOFF.up_to(slowness::stretched_less(BACKOFF.max)).after(delay),
    }
}

/// Keeps a session to one replica open for as long as the role lasts.
pub async fn dial(
    link: PeerTls,
    replica: NodeId,
    address: SocketAddr,
    image: Arc<Image>,
    primary: Arc<Primary>,
) {
    let mut delay = Duration::ZERO;
    loop {
        let lasted = match connect(&link, replica, address).await {
            Ok(stream) => {
                let began = Instant::now();
                let handler = PrimaryFrameHandler {
                    replica,
                    session: next_session(),
                    primary: Arc::downgrade(&primary),
                    owner_lock: primary.owner_lock(),
                };
                match run_session(stream, image.clone(), handler).await {
                    Ok(()) => tracing::debug!(replica, "a session to a replica ended"),
                    Err(e) if delay == REFUSED_BACKOFF_MAX => {
                        tracing::debug!(replica, error = %e, "the replica refused the session again")
                    }
                    Err(e) => tracing::info!(replica, error = %e, "a session to a replica ended"),
                }
                Some(began.elapsed())
            }
            Err(e) => {
                tracing::debug!(replica, %address, error = %e, "can't reach a replica");
                None
            }
        };

        delay = next_delay(delay, lasted);
        tokio::time::sleep(delay).await;
    }
}

async fn connect(link: &PeerTls, replica: NodeId, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
    let handshake = async {
        let stream = TcpStream::connect(address).await?;
        set_socket_options(&stream)?;
        let name = link.server_name.clone();
        let stream = TlsStream::from(TlsConnector::from(link.client.clone()).connect(name, stream).await?);
        if peer_node(link, &stream) == Some(replica) { Ok(stream) } else { Err(wrong_peer()) }
    };
    tokio::time::timeout(slowness::stretched(HANDSHAKE_TIMEOUT), handshake).await?
}

async fn run_session(
    stream: TlsStream<TcpStream>,
    image: Arc<Image>,
    handler: impl FrameHandler,
) -> io::Result<()> {
    replica_session::start(stream, image, handler)?.ended().await
}

/// Passes a replica's frames to the primary.
struct PrimaryFrameHandler {
    replica: NodeId,
    session: u64,
    primary: Weak<Primary>,
    owner_lock: OwnerLock<owner::PrimaryOwner>,
}

impl PrimaryFrameHandler {
    fn deliver(&self, input: primary::PrimaryInput) -> bool {
        self.owner_lock.deliver(input, owner::PrimaryOwner::handle_input).is_ok()
    }

    fn record_durable_snapshot(&self, is_kept: bool) {
        if let Some(primary) = self.primary.upgrade() {
            primary.record_durable_snapshot(self.session, is_kept);
        }
    }
}

impl FrameHandler for PrimaryFrameHandler {
    fn replica(&self) -> Option<NodeId> {
        Some(self.replica)
    }

    fn opened(&mut self, writer: Session) -> bool {
        self.deliver(primary::PrimaryInput::Connected {
            replica: self.replica,
            session: self.session,
            writer,
        })
    }

    fn frame(&mut self, frame: Frame, payload: Bytes) -> bool {
        if let Frame::DurableSnapshot { is_kept } = frame {
            self.record_durable_snapshot(is_kept);
            return true;
        }

        let replica = self.replica;
        let session = self.session;
        self.deliver(match frame {
            Frame::Extent { extent, len, hole } => {
                let zeros = || vec![0; len as usize].into();
                primary::PrimaryInput::Fetched {
                    from: replica,
                    extent,
                    payload: (len <= EXTENT_BYTES).then(|| if hole { zeros() } else { payload }),
                }
            }
            frame => primary::PrimaryInput::Event(PrimaryEvent::Frame { replica, session, frame }),
        })
    }

    fn closed(&mut self) {
        self.record_durable_snapshot(false);
        // If the role has ended, it has no sessions.
        let replica = self.replica;
        let session = self.session;
        self.deliver(primary::PrimaryInput::Event(PrimaryEvent::Closed { replica, session }));
    }
}

/// Passes the primary's frames to this secondary.
struct SecondaryFrameHandler {
    process: Arc<Process>,
    /// The size of the image when the session began.
    size_bytes: u64,
    /// The epoch and the primary that the session's `Hello` has named.
    sender: (u64, Option<NodeId>),
    session: u64,
    owner_lock: OwnerLock<secondary::SecondaryOwner>,
}

impl SecondaryFrameHandler {
    fn deliver(&self, input: secondary::SecondaryInput) -> bool {
        self.owner_lock.deliver(input, secondary::SecondaryOwner::handle_input).is_ok()
    }
}

impl FrameHandler for SecondaryFrameHandler {
    fn opened(&mut self, writer: Session) -> bool {
        self.deliver(secondary::SecondaryInput::Accepted { session: self.session, writer })
    }

    fn frame(&mut self, frame: Frame, payload: Bytes) -> bool {
        let discards_data = match frame {
            Frame::Hello { epoch, active, size_bytes, .. } => {
                self.sender = (epoch, Some(active));
                size_bytes < self.size_bytes
            }
            Frame::Begin { torn } => torn,
            _ => false,
        };

        if discards_data && !self.process.may_be_resynced_by(self.sender) {
            return false;
        }
        self.deliver(secondary::SecondaryInput::Frame { session: self.session, frame, payload })
    }

    fn closed(&mut self) {
        // If the role has ended, it has no sessions.
        self.deliver(secondary::SecondaryInput::Event(SecondaryEvent::Closed { session: self.session }));
    }
}

/// Accepts a connection from a member that may be this volume's primary, and serves it until it ends.
async fn accept(
    process: Arc<Process>,
    stream: TcpStream,
    image: Arc<Image>,
    owner_lock: OwnerLock<secondary::SecondaryOwner>,
) -> io::Result<()> {
    set_socket_options(&stream)?;
    let link = process.options.link.clone();
    let handshake = TlsAcceptor::from(link.server.clone()).accept(stream);
    let stream =
        TlsStream::from(tokio::time::timeout(slowness::stretched(HANDSHAKE_TIMEOUT), handshake).await??);
    if !peer_node(&link, &stream).is_some_and(|node| process.is_member(node)) {
        return Err(wrong_peer());
    }

    let certificates = stream.get_ref().1.peer_certificates().map(|certificates| certificates.to_vec());
    let handler = SecondaryFrameHandler {
        process,
        size_bytes: image.size_bytes(),
        sender: (0, None),
        session: next_session(),
        owner_lock,
    };
    let handle = replica_session::start(stream, image, handler)?;
    tokio::select! {
        ended = handle.ended() => ended,
        () = link.wait_until_refused(certificates.as_deref()) => Err(wrong_peer()),
    }
}

impl Process {
    /// Passes the record to the primary and connects to the replicas that it names.
    pub(super) fn apply_record(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let RoleState { configured: Some(configured), disk: Some((_, disk)), role, .. } = &mut *state else {
            return;
        };
        let Role::Primary { primary, dialling, .. } = role else { return };
        primary.enqueue(PrimaryEvent::Config(configured.record.clone()));

        let wanted: BTreeMap<NodeId, SocketAddr> = configured
            .record
            .replicas
            .keys()
            .filter(|node| **node != self.options.node)
            .filter_map(|node| {
                let ip = configured.members.get(node)?;
                Some((*node, SocketAddr::new(*ip, configured.record.port)))
            })
            .collect();

        dialling.retain(|node, (address, task)| {
            let keep = wanted.get(node) == Some(address);
            if !keep {
                task.abort();
            }
            keep
        });
        for (node, address) in wanted {
            dialling.entry(node).or_insert_with(|| {
                let link = self.options.link.clone();
                let image = disk.image().clone();
                let task = tokio::spawn(dial(link, node, address, image, primary.clone()));
                (address, task.abort_handle())
            });
        }
    }

    pub(super) fn listen(self: &Arc<Self>, port: u16) {
        let mut state = self.state.lock();
        if state.listening.as_ref().is_some_and(|(known, _)| *known == port) {
            return;
        }
        if let Some((_, task)) = state.listening.take() {
            task.abort();
        }
        let task = tokio::spawn(self.clone().accept_all(SocketAddr::new(self.options.listen, port)));
        state.listening = Some((port, task.abort_handle()));
    }

    /// Binds the port. While that fails, the reason is shown in the status.
    async fn bind_with_retries(&self, address: SocketAddr) -> TcpListener {
        let mut is_logged = false;
        let listener = loop {
            match TcpListener::bind(address).await {
                Ok(listener) => break listener,
                Err(e) if !std::mem::replace(&mut is_logged, true) => {
                    let holder = PortHolder::find(address.port()).map(|holder| holder.to_string());
                    tracing::warn!(%address, error = %e, holder, "can't listen for the active radiator: trying again");
                    let port = address.port();
                    let reason = holder.unwrap_or_else(|| e.to_string());
                    self.state.lock().blocked_port =
                        Some(format!("port {port}, over which it is replicated, is not open: {reason}"));
                }
                Err(_) => {}
            }
            tokio::time::sleep(LISTEN_RETRY_DELAY).await;
        };
        self.state.lock().blocked_port = None;
        listener
    }

    pub(super) async fn accept_all(self: Arc<Self>, address: SocketAddr) {
        let permits = Arc::new(tokio::sync::Semaphore::new(SESSIONS_MAX));
        let listener = self.bind_with_retries(address).await;

        loop {
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(e) => {
                    tracing::warn!(error = %e, "can't accept a connection");
                    tokio::time::sleep(LISTEN_RETRY_DELAY).await;
                    continue;
                }
            };

            // Only a secondary whose disk has room serves the connection.
            let (owner_lock, image) = {
                let state = self.state.lock();
                let RoleState { disk: Some((_, disk)), role: Role::Secondary(secondary), .. } = &*state
                else {
                    continue;
                };
                if disk.is_full() {
                    continue;
                }
                (secondary.owner_lock(), disk.image().clone())
            };

            let this = self.clone();
            tokio::spawn(async move {
                if let Err(e) = accept(this, stream, image, owner_lock).await {
                    tracing::info!(error = %e, "a session of the active radiator ended");
                }
                drop(permit);
            });
        }
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        node != self.options.node
            && self.state.lock().configured.as_ref().is_some_and(|c| c.record.replicas.contains_key(&node))
    }

    /// A replica that is in sync by its own record is overwritten only by that record's primary. Another one has to
    /// wait until this radiator has the home's log, which it never gets if the home has run as two halves.
    fn may_be_resynced_by(&self, sender: (u64, Option<NodeId>)) -> bool {
        let state = self.state.lock();
        let record = state.configured.as_ref().map(|it| &it.record);
        record.is_some_and(|it| !it.in_sync.contains(&self.options.node) || (it.epoch, it.active) == sender)
    }

    pub(super) fn stop_listening(&self) {
        if let Some((_, task)) = self.state.lock().listening.take() {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_for_a_replica_that_refuses_and_not_after_a_long_session() {
        let ms = Duration::from_millis;
        let refused =
            |waits: usize| (0..waits).fold(BACKOFF.first, |delay, _| next_delay(delay, Some(ms(3))));
        assert_eq!((refused(1), refused(4), refused(30)), (ms(20), ms(160), REFUSED_BACKOFF_MAX));
        let absent = (0..30).fold(BACKOFF.first, |delay, _| next_delay(delay, None));
        assert_eq!(absent, BACKOFF.max);
        assert_eq!(next_delay(REFUSED_BACKOFF_MAX, None), BACKOFF.max, "it may be restarting");
        assert_eq!(next_delay(REFUSED_BACKOFF_MAX, Some(SESSION_DURATION_MIN)), BACKOFF.first);
    }
}
