//! One connection to one member. It carries many requests at once and reconnects automatically. Each lane (kind of
//! message) has connections of its own, so that a snapshot never delays a heartbeat.

use crate::rpc::dial::{Dial, Failures, connect};
use crate::rpc::flow::{Flow, MonitoredStream};
use crate::rpc::frame::{FRAME_MAX, Frame, framing};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use rustls::AlertDescription;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::{Backoff, NodeId};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The most requests that are queued on one connection. When the queue is full, callers wait.
const QUEUE_MAX: usize = 1024;
/// The most requests in flight on one connection. Beyond this number, new ones fail at once.
const IN_FLIGHT_MAX: usize = 4096;

/// The longest that connecting (TCP and TLS) may take: TCP sends a lost first SYN again only after a second.
const DIAL_TIMEOUT: Duration = Duration::from_millis(400);
/// The dial timeout for a connection within this machine. No packet is lost there, and a busy processor gets no faster
/// by another handshake.
const LOCAL_DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that a request waits for a connection; then its caller can try another leader.
const CONNECTION_WAIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between the starts of two attempts to connect to an unreachable member.
const DIAL_BACKOFF: Backoff = Backoff::from_millis(25, 200);

/// How often a connection is pinged and checked for silence, from a late answer until no request is in flight.
const PING_INTERVAL: Duration = Duration::from_millis(100);
/// How soon, and then how often, a ping follows an unanswered request. TCP notices a lost packet only after 200 ms if
/// no packet follows it, and at once if one does (RFC 8985). The pong does the same for a lost answer.
const NUDGE_INTERVAL: Duration = Duration::from_millis(25);
/// How many such pings follow one request; after these only the regular pings are sent.
const NUDGES_MAX: u32 = 20;

/// A connection that has returned nothing for this long, while another to the same member answers, is probably stuck
/// behind a lost packet.
const STUCK_SUSPECTED_MS: u64 = 75;
/// Both connections may have been silent, with the other one's answer read first. So this one counts as stuck only if
/// it is still silent after this additional time.
const STUCK_CONFIRMED_MS: u64 = 40;

/// The kind of messages that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Lane {
    /// Heartbeats, votes and transfers of leadership.
    Beat,
    Log,
    Snapshot,
    /// Proposals and the daemon's requests to the leader.
    App,
    /// Requests to a member's own handlers, whose answers may be long, like a service's log.
    Call,
}

impl Lane {
    /// A connection on which no byte has passed for this long, pings and their answers included, is closed.
    fn silence_timeout(self) -> Duration {
        Duration::from_millis(if self == Self::Beat { 500 } else { 1000 })
    }

    /// After this time an idempotent request is sent again over another connection. Requests that write to a disk may
    /// take long there; all others are answered within a few ms.
    pub(crate) fn hedge_after(self) -> Duration {
        slowness::stretched(Duration::from_millis(match self {
            Self::Beat | Self::App | Self::Call => 15,
            Self::Log | Self::Snapshot => 150,
        }))
    }
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request was never sent, so it was certainly not handled.
    #[error("unreachable: {0}")]
    NotSent(String),
    /// The request was sent and not answered: it may have been handled.
    #[error("no answer: {0}")]
    Lost(String),
    /// The member returned this error.
    #[error("{0}")]
    Failed(String),
    /// A handler of the member's daemon has refused it.
    #[error("{0}")]
    Refused(Box<thermidor_model::Problem>),
    /// The member is not the leader and did not handle the request. This carries the leader, if the member knows one.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// The request was not handled, because this member has left the home.
    #[error("this member has left the home")]
    Expelled,
}

impl RequestError {
    /// Whether the member has answered with an error of its own.
    pub(crate) fn is_error_response(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Refused(_))
    }
}

type Pending = Mutex<HashMap<u64, oneshot::Sender<Result<Bytes, RequestError>>>>;

/// One established TLS connection, with the requests that wait for a response on it.
struct Link {
    target: NodeId,
    is_for_large: bool,
    is_local: bool,
    queue: mpsc::Sender<Bytes>,
    pending: Arc<Pending>,
    closed: CancellationToken,
    next_id: AtomicU64,
    /// When a ping last followed a request, in milliseconds since `opened`.
    nudged_at_ms: AtomicU64,
    silence: Arc<Silence>,
}

/// How long a connection has returned nothing although requests wait for a response. Times are in milliseconds since
/// `opened`, and at least 1.
struct Silence {
    opened: Instant,
    /// When the silence began, or 0 if no request waits for a response.
    since: AtomicU64,
    /// When another connection first answered during this silence.
    suspected: AtomicU64,
    /// Notified when an answer is late. Until then the connection has no timer.
    late: Notify,
}

impl Silence {
    fn new() -> Self {
        Self {
            opened: Instant::now(),
            since: AtomicU64::new(0),
            suspected: AtomicU64::new(0),
            late: Notify::new(),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    fn record_request(&self) {
        // An error means that an earlier request is waiting already.
        let _ = self.since.compare_exchange(0, self.now(), Ordering::Relaxed, Ordering::Relaxed);
    }

    fn record_response(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// Called when another connection to the same member has answered. Returns whether this one is stuck.
    fn is_stuck(&self, now: u64) -> bool {
        let since = self.since.load(Ordering::Relaxed);
        if since == 0 || now < since + STUCK_SUSPECTED_MS {
            return false;
        }

        let suspected = self.suspected.load(Ordering::Relaxed);
        if suspected < since {
            self.suspected.store(now, Ordering::Relaxed);
            return false;
        }
        now >= suspected + STUCK_CONFIRMED_MS
    }
}

impl Link {
    /// Sends a ping after a waiting request; one ping serves all requests that wait.
    fn ping_for_request(&self) {
        self.silence.record_request();
        self.silence.late.notify_one();
        let now = self.silence.now();
        let interval_ms = slowness::stretched(NUDGE_INTERVAL).as_millis() as u64;
        let due = |last: u64| (last + interval_ms <= now).then_some(now);
        if self.nudged_at_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_ok()
            && self.queue.try_send(Frame::Ping.encode()).is_err()
        {
            tracing::debug!("the connection's queue is full: no ping sent");
        }
    }
}

/// Result of the last attempt to connect.
#[derive(Clone)]
enum LinkState {
    NotDialled,
    Up(Arc<Link>),
    Down(String),
}

/// A connection to a member that is made again when it breaks. Its task ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    link_state: watch::Receiver<LinkState>,
    wanted: Arc<Notify>,
    failures: Arc<Failures>,
    _stop: Arc<DropGuard>,
}

/// Removes a request from the pending ones when its caller stops waiting.
struct PendingRequestGuard<'a> {
    link: &'a Link,
    id: u64,
    verb: &'a str,
    since: Instant,
}

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        let mut pending = self.link.pending.lock();
        if pending.remove(&self.id).is_some() {
            if self.link.is_for_large && pending.is_empty() {
                // The rest of the request would only delay the next one.
                self.link.closed.cancel();
            }

            let ms = self.since.elapsed().as_millis() as u64;
            tracing::debug!(
                member = self.link.target,
                verb = self.verb,
                ms,
                "the caller stopped waiting for an answer"
            );
        }
    }
}

impl Connection {
    pub(crate) fn open(dial: Dial) -> Self {
        let stop = CancellationToken::new();
        let wanted = Arc::new(Notify::new());
        let (sender, link_state) = watch::channel(LinkState::NotDialled);
        let failures = Arc::<Failures>::default();
        let task = reconnect_on_demand(dial, sender, wanted.clone(), failures.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(task));
        Self { link_state, wanted, failures, _stop: Arc::new(stop.drop_guard()) }
    }

    fn open_link(&self) -> Option<Arc<Link>> {
        match &*self.link_state.borrow() {
            LinkState::Up(link) if !link.closed.is_cancelled() => Some(link.clone()),
            _ => None,
        }
    }

    /// Whether the connection is down, and attempts to connect have been failing for some time.
    pub(crate) fn is_absent(&self) -> bool {
        !self.is_up() && self.failures.is_absent(Instant::now())
    }

    /// Waits for the connection if the member is absent, and returns at once otherwise.
    pub(crate) async fn wait_if_absent(&self) -> Result<(), RequestError> {
        if self.is_absent() {
            self.link(Instant::now() + slowness::stretched(CONNECTION_WAIT_TIMEOUT)).await?;
        }
        Ok(())
    }

    pub(crate) fn is_up(&self) -> bool {
        self.open_link().is_some()
    }

    /// Called when another connection to the same member has answered. If this one is stuck, it is closed and made
    /// again.
    pub(crate) fn reopen_if_stuck(&self) {
        if let Some(link) = self.open_link()
            && link.silence.is_stuck(link.silence.now())
        {
            tracing::debug!(member = link.target, "closed a connection that is stuck");
            link.closed.cancel();
            self.wanted.notify_one();
        }
    }

    /// Returns a live connection, and waits for one until the deadline.
    async fn link(&self, deadline: Instant) -> Result<Arc<Link>, RequestError> {
        let mut link_state = self.link_state.clone();
        let mut last_error = String::from("connecting takes too long");
        let wait = async {
            loop {
                match link_state.borrow_and_update().clone() {
                    LinkState::Up(link) if !link.closed.is_cancelled() => return Some(link),
                    LinkState::Down(reason) => last_error = reason,
                    LinkState::Up(_) | LinkState::NotDialled => {}
                }
                self.wanted.notify_one();
                if link_state.changed().await.is_err() {
                    return None;
                }
            }
        };
        match timeout_at(deadline, wait).await {
            Ok(Some(link)) => Ok(link),
            Ok(None) => Err(RequestError::NotSent("this member is shutting down".into())),
            Err(_) => Err(RequestError::NotSent(last_error)),
        }
    }

    /// Sends a request and waits for its answer, until the deadline at most. The answer is not late during `grace`.
    pub(crate) async fn call(
        &self,
        verb: &str,
        body: Bytes,
        grace: Duration,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        let link = match self.open_link() {
            Some(link) => link,
            None => {
                self.link(deadline.min(Instant::now() + slowness::stretched(CONNECTION_WAIT_TIMEOUT))).await?
            }
        };

        let id = link.next_id.fetch_add(1, Ordering::Relaxed);
        let remaining_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        let deadline_ms = u32::try_from(remaining_ms).unwrap_or(u32::MAX);
        let frame = Frame::Request { id, deadline_ms, verb: verb.to_string(), body }.encode();
        if frame.len() > FRAME_MAX {
            return Err(RequestError::NotSent(format!(
                "the request has {} bytes, more than fit into a frame",
                frame.len()
            )));
        }

        let (sender, response) = oneshot::channel();
        {
            let mut pending = link.pending.lock();
            if pending.len() >= IN_FLIGHT_MAX {
                return Err(RequestError::NotSent(format!("too many requests in flight ({IN_FLIGHT_MAX})")));
            }
            pending.insert(id, sender);
        }
        link.silence.record_request();

        let _waiting = PendingRequestGuard { link: &link, id, verb, since: Instant::now() };
        match timeout(deadline.saturating_duration_since(Instant::now()), link.queue.send(frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(RequestError::NotSent("the connection closed".into())),
            Err(_) => return Err(RequestError::NotSent("the connection's queue is full".into())),
        }

        // The connection may have closed before our entry in `pending`: then no task would answer it.
        if link.closed.is_cancelled() {
            return Err(RequestError::Lost("the connection closed".into()));
        }
        match wait_with_pings(&link, grace, deadline, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(RequestError::Lost("the connection closed".into())),
            Err(_) => Err(RequestError::Lost("timed out".into())),
        }
    }
}

/// Waits for an answer until the deadline, with one timer at a time, and sends pings after the request meanwhile.
async fn wait_with_pings<T>(
    link: &Link,
    mut grace: Duration,
    deadline: Instant,
    mut response: oneshot::Receiver<T>,
) -> Result<Result<T, oneshot::error::RecvError>, Elapsed> {
    // A local connection needs no pings. A process on this machine that ends closes its connections, and one that is
    // only slow would be slower with a new connection.
    let pings = if link.is_local { 0 } else { NUDGES_MAX };
    for _ in 0..pings {
        let ping_at = Instant::now() + grace + slowness::stretched(NUDGE_INTERVAL);
        if ping_at > deadline {
            break;
        }

        if let Ok(received) = timeout_at(ping_at, &mut response).await {
            return Ok(received);
        }
        grace = Duration::ZERO;
        link.ping_for_request();
    }
    timeout_at(deadline, response).await
}

/// Connects when a request needs it, and again after the connection has ended.
async fn reconnect_on_demand(
    dial: Dial,
    sender: watch::Sender<LinkState>,
    wanted: Arc<Notify>,
    failures: Arc<Failures>,
) {
    let mut delay = DIAL_BACKOFF.first;
    let mut round = 0;
    let dial_timeout = if dial.is_local { LOCAL_DIAL_TIMEOUT } else { slowness::stretched(DIAL_TIMEOUT) };
    loop {
        wanted.notified().await;
        let begun = Instant::now();
        let connecting = connect(&dial, round, failures.is_absent(begun));
        let connected = timeout(dial_timeout, connecting)
            .await
            .unwrap_or_else(|_| Err("connecting takes too long".into()));

        match connected {
            Ok(stream) => {
                delay = DIAL_BACKOFF.first;
                round = 0;
                let link = start_tasks(stream, &dial);
                sender.send_replace(LinkState::Up(link.clone()));
                link.closed.cancelled().await;
                sender.send_replace(LinkState::Down("the connection closed".into()));
                sleep_until(begun + DIAL_BACKOFF.first).await;
            }
            Err(reason) => {
                tracing::debug!(member = dial.target, lane = ?dial.lane, reason, "can't connect to a member");
                failures.record(Instant::now());
                sender.send_replace(LinkState::Down(reason));
                sleep_until(begun + delay).await;
                round += 1;
                delay = DIAL_BACKOFF.after(delay);
            }
        }
    }
}

/// Starts the two tasks of a connection: one writes requests, and one reads responses.
fn start_tasks(stream: TlsStream<MonitoredStream<TcpStream>>, dial: &Dial) -> Arc<Link> {
    let target = dial.target;
    let lane = dial.lane;
    let is_local = dial.is_local;
    let flow = stream.get_ref().0.flow();
    let (read, write) = tokio::io::split(stream);
    let (queue, frames) = mpsc::channel(QUEUE_MAX);
    let closed = CancellationToken::new();
    let pending = Arc::new(Pending::default());
    let silence = Arc::new(Silence::new());

    let link = Link {
        target,
        is_for_large: dial.is_for_large,
        is_local,
        queue: queue.clone(),
        pending: pending.clone(),
        closed: closed.clone(),
        next_id: AtomicU64::new(1),
        nudged_at_ms: AtomicU64::new(0),
        silence: silence.clone(),
    };

    let reader_closed = closed.clone();
    let refused_at = dial.refused_at.clone();
    tokio::spawn(async move {
        let outcome = closed.run_until_cancelled(write_frames(write, frames)).await;
        if let Some(Err(e)) = outcome {
            tracing::debug!(member = target, ?lane, error = %e, "can't write to a connection");
        }
        closed.cancel();
    });

    tokio::spawn(async move {
        let reading =
            read_responses(read, &pending, &queue, &silence, &flow, lane.silence_timeout(), &refused_at);
        if let Some(reason) = reader_closed.run_until_cancelled(reading).await {
            tracing::debug!(member = target, ?lane, reason, "a connection ended");
        }
        reader_closed.cancel();
        // Dropping the senders returns an error to every waiting caller.
        pending.lock().clear();
    });
    Arc::new(link)
}

/// Writes queued frames and flushes when the queue is empty.
pub(crate) async fn write_frames<W: tokio::io::AsyncWrite>(
    write: WriteHalf<W>,
    mut frames: mpsc::Receiver<Bytes>,
) -> std::io::Result<()> {
    let mut out = FramedWrite::new(write, framing(FRAME_MAX));
    while let Some(frame) = frames.recv().await {
        out.feed(frame).await?;
        while let Ok(more) = frames.try_recv() {
            out.feed(more).await?;
        }
        SinkExt::<Bytes>::flush(&mut out).await?;
    }
    Ok(())
}

/// Whether the other end has closed a connection because it does not accept this member's certificate.
fn refuses_certificate(error: &std::io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::AlertReceived(alert)) = inner else { return false };
    matches!(
        alert,
        AlertDescription::UnknownCA | AlertDescription::AccessDenied | AlertDescription::DecryptError
    )
}

/// Passes responses to their callers, and pings while one is late. Returns why the connection has ended.
async fn read_responses(
    read: ReadHalf<TlsStream<MonitoredStream<TcpStream>>>,
    pending: &Pending,
    queue: &mpsc::Sender<Bytes>,
    silence: &Silence,
    flow: &Flow,
    silence_timeout: Duration,
    refused_at: &Mutex<Option<Instant>>,
) -> String {
    let mut frames = FramedRead::new(read, framing(FRAME_MAX));
    let mut last_received = Instant::now();
    let mut tick = tokio::time::interval(PING_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut is_watched = false;

    loop {
        tokio::select! {
            biased;
            frame = frames.next() => {
                last_received = Instant::now();
                silence.record_response();
                let frame = match frame {
                    None => return "closed by the other end".into(),
                    Some(Err(e)) => {
                        if refuses_certificate(&e) {
                            *refused_at.lock() = Some(Instant::now());
                        }
                        return e.to_string();
                    }
                    Some(Ok(bytes)) => match Frame::decode(bytes.freeze()) {
                        Ok(frame) => frame,
                        Err(e) => return e.to_string(),
                    },
                };

                let (id, result) = match frame {
                    Frame::Response { id, body } => (id, Ok(body)),
                    Frame::Failure { id, text } => (id, Err(RequestError::Failed(text))),
                    Frame::Refusal { id, problem } => (id, Err(RequestError::Refused(problem))),
                    Frame::NotLeader { id, leader } => (id, Err(RequestError::NotLeader(leader))),
                    Frame::Expelled { id } => (id, Err(RequestError::Expelled)),
                    Frame::Pong => continue,
                    Frame::Ping | Frame::Request { .. } => return "the other end sent a request instead of an answer".into(),
                };

                if let Some(caller) = pending.lock().remove(&id) {
                    // An error means that the caller has stopped waiting.
                    drop(caller.send(result));
                }
            }
            () = silence.late.notified(), if !is_watched => {
                is_watched = true;
                tick.reset();
                // The time in which no request was sent does not count as silence.
                let earliest = Instant::now().checked_sub(PING_INTERVAL * 2).unwrap_or(last_received);
                last_received = last_received.max(earliest);
            }
            _ = tick.tick(), if is_watched => {
                last_received = last_received.max(flow.last());
                if pending.lock().is_empty() {
                    is_watched = false;
                } else if last_received.elapsed() > silence_timeout {
                    return format!("silent for {} ms", last_received.elapsed().as_millis());
                } else if queue.try_send(Frame::Ping.encode()).is_err() {
                    tracing::debug!("the connection's queue is full: no ping sent");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_stuck_when_another_answers_twice_while_it_is_silent() {
        let silence = Silence::new();
        assert!(!silence.is_stuck(10_000), "it was asked nothing");

        silence.since.store(100, Ordering::Relaxed);
        assert!(!silence.is_stuck(174), "it may be on its way");
        assert!(!silence.is_stuck(175), "its answer may be the next that is read");
        assert!(!silence.is_stuck(214));
        assert!(silence.is_stuck(215));

        silence.record_response();
        assert!(!silence.is_stuck(300));
        silence.since.store(300, Ordering::Relaxed);
        assert!(!silence.is_stuck(400), "an earlier suspicion does not count");
        assert!(silence.is_stuck(440));
    }

    #[tokio::test]
    async fn only_an_absent_member_is_waited_for_and_it_is_dialled_meanwhile() {
        let (_sender, link_state) = watch::channel(LinkState::Down("no route".into()));
        let _stop = Arc::new(CancellationToken::new().drop_guard());
        let connection = Connection { link_state, wanted: Arc::default(), failures: Arc::default(), _stop };
        assert!(connection.wait_if_absent().await.is_ok());

        let began = Instant::now() - Duration::from_secs(10);
        for attempt in 0..1_000 {
            connection.failures.record(began + DIAL_TIMEOUT * attempt);
        }
        assert!(matches!(connection.wait_if_absent().await, Err(RequestError::NotSent(_))));
        assert!(timeout(CONNECTION_WAIT_TIMEOUT, connection.wanted.notified()).await.is_ok());
    }

    #[test]
    fn a_refused_certificate_is_distinguished_from_a_broken_connection() {
        let alert =
            |alert| std::io::Error::new(std::io::ErrorKind::InvalidData, rustls::Error::AlertReceived(alert));
        assert!(refuses_certificate(&alert(AlertDescription::UnknownCA)));
        assert!(!refuses_certificate(&alert(AlertDescription::InternalError)));
        assert!(!refuses_certificate(&std::io::ErrorKind::ConnectionReset.into()));
    }

    #[test]
    fn silence_is_measured_from_the_first_unanswered_request() {
        let silence = Silence::new();
        silence.record_request();
        let since = silence.since.load(Ordering::Relaxed);
        assert_ne!(since, 0);
        std::thread::sleep(Duration::from_millis(5));
        silence.record_request();
        assert_eq!(silence.since.load(Ordering::Relaxed), since);
    }
}
