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

/// Requests queued on one connection; when the queue is full, callers wait.
const QUEUE_MAX: usize = 1024;
/// Requests in flight on one connection; beyond this number, new ones fail at once.
const FLIGHT_MAX: usize = 4096;
/// The longest that connecting (TCP and TLS) may take: TCP sends a lost first SYN again only after a second.
const DIAL_MAX: Duration = Duration::from_millis(400);
/// The same on this machine: no packet is lost there, and a processor that is busy gets no faster by another handshake.
const DIAL_HERE_MAX: Duration = Duration::from_secs(5);
/// The longest that a request waits for a connection; then its caller can try another leader.
const REACH_MAX: Duration = Duration::from_millis(500);
/// Time between the starts of two attempts to connect to an unreachable member.
const DIAL_BACKOFF: Backoff = Backoff::from_millis(25, 200);
/// How often a connection is pinged and checked for silence, from a late answer until no request is in flight.
const PING_EVERY: Duration = Duration::from_millis(100);
/// How soon, and then how often, a ping follows an unanswered request. TCP notices a lost packet only after 200 ms if
/// no packet follows it, and at once if one does (RFC 8985). The pong does the same for a lost answer.
const NUDGE_EVERY: Duration = Duration::from_millis(25);
/// How many such pings follow one request; after these only the regular pings are sent.
const NUDGES_MAX: u32 = 20;
/// A connection that has returned nothing for this long, while another to the same member answers, is probably stuck
/// behind a lost packet; ms.
const STUCK_MS: u64 = 75;
/// Both connections may have been silent, with the other one's answer read first. So this one counts as stuck only if
/// it is still silent after this additional time, ms.
const STUCK_STILL_MS: u64 = 40;
/// The kind of messages that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Lane {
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
    fn silence_max(self) -> Duration {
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
    /// The member is not the leader and did not handle the request. With the leader, if it knows one.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// The request was not handled, because this member has left the home.
    #[error("this member has left the home")]
    Expelled,
}

impl RequestError {
    /// Whether the member has answered with an error of its own.
    pub(crate) fn is_answer(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Refused(_))
    }
}

type Pending = Mutex<HashMap<u64, oneshot::Sender<Result<Bytes, RequestError>>>>;

struct Link {
    target: NodeId,
    is_for_large: bool,
    is_here: bool,
    queue: mpsc::Sender<Bytes>,
    pending: Arc<Pending>,
    closed: CancellationToken,
    next: AtomicU64,
    /// When a ping last followed a request, ms since `opened`.
    nudged: AtomicU64,
    silence: Arc<Silence>,
}

/// How long a connection has returned nothing although requests wait for an answer. Times are ms since `opened`, and at
/// least 1.
struct Silence {
    opened: Instant,
    /// 0: no request waits for an answer.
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

    fn note_request(&self) {
        // An error means that an earlier request is waiting already.
        let _ = self.since.compare_exchange(0, self.now(), Ordering::Relaxed, Ordering::Relaxed);
    }

    fn note_answer(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// Called when another connection to the same member has answered. Returns whether this one is stuck.
    fn is_stuck(&self, now: u64) -> bool {
        let since = self.since.load(Ordering::Relaxed);
        if since == 0 || now < since + STUCK_MS {
            return false;
        }
        let suspected = self.suspected.load(Ordering::Relaxed);
        if suspected < since {
            self.suspected.store(now, Ordering::Relaxed);
            return false;
        }
        now >= suspected + STUCK_STILL_MS
    }
}

impl Link {
    /// Sends a ping after a waiting request; one ping serves all requests that wait.
    fn ping_for_request(&self) {
        self.silence.note_request();
        self.silence.late.notify_one();
        let now = self.silence.now();
        let pause = slowness::stretched(NUDGE_EVERY).as_millis() as u64;
        let due = |last: u64| (last + pause <= now).then_some(now);
        if self.nudged.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_ok()
            && self.queue.try_send(Frame::Ping.encode()).is_err()
        {
            tracing::debug!("the connection's queue is full: no ping sent");
        }
    }
}

/// Result of the last attempt to connect.
#[derive(Clone)]
enum LinkState {
    Nothing,
    Up(Arc<Link>),
    Down(String),
}

/// A connection to a member that is made again when it breaks. Its task ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    seen: watch::Receiver<LinkState>,
    wanted: Arc<Notify>,
    failures: Arc<Failures>,
    _stop: Arc<DropGuard>,
}

/// Removes a request from the pending ones when its caller stops waiting.
struct Waiting<'a> {
    link: &'a Link,
    id: u64,
    verb: &'a str,
    since: Instant,
}

impl Drop for Waiting<'_> {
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
        let (sender, seen) = watch::channel(LinkState::Nothing);
        let failures = Arc::<Failures>::default();
        let task = reconnect_on_demand(dial, sender, wanted.clone(), failures.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(task));
        Self { seen, wanted, failures, _stop: Arc::new(stop.drop_guard()) }
    }

    fn open_link(&self) -> Option<Arc<Link>> {
        match &*self.seen.borrow() {
            LinkState::Up(link) if !link.closed.is_cancelled() => Some(link.clone()),
            _ => None,
        }
    }

    pub(crate) fn is_absent(&self) -> bool {
        !self.is_up() && self.failures.is_absent(Instant::now())
    }

    /// Returns at once unless the member is absent, and then as soon as it is connected.
    pub(crate) async fn wait_if_absent(&self) -> Result<(), RequestError> {
        if self.is_absent() {
            self.link(Instant::now() + slowness::stretched(REACH_MAX)).await?;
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
        let mut seen = self.seen.clone();
        let mut last = String::from("connecting takes too long");
        let wait = async {
            loop {
                match seen.borrow_and_update().clone() {
                    LinkState::Up(link) if !link.closed.is_cancelled() => return Some(link),
                    LinkState::Down(why) => last = why,
                    LinkState::Up(_) | LinkState::Nothing => {}
                }
                self.wanted.notify_one();
                if seen.changed().await.is_err() {
                    return None;
                }
            }
        };
        match timeout_at(deadline, wait).await {
            Ok(Some(link)) => Ok(link),
            Ok(None) => Err(RequestError::NotSent("this member is shutting down".into())),
            Err(_) => Err(RequestError::NotSent(last)),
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
            None => self.link(deadline.min(Instant::now() + slowness::stretched(REACH_MAX))).await?,
        };
        let id = link.next.fetch_add(1, Ordering::Relaxed);
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let deadline_ms = u32::try_from(left).unwrap_or(u32::MAX);
        let frame = Frame::Request { id, deadline_ms, verb: verb.to_string(), body }.encode();
        if frame.len() > FRAME_MAX {
            return Err(RequestError::NotSent(format!(
                "the request has {} bytes, more than fit into a frame",
                frame.len()
            )));
        }
        let (sender, answer) = oneshot::channel();
        {
            let mut pending = link.pending.lock();
            if pending.len() >= FLIGHT_MAX {
                return Err(RequestError::NotSent(format!("too many requests in flight ({FLIGHT_MAX})")));
            }
            pending.insert(id, sender);
        }
        link.silence.note_request();
        let _waiting = Waiting { link: &link, id, verb, since: Instant::now() };
        match timeout(deadline.saturating_duration_since(Instant::now()), link.queue.send(frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(RequestError::NotSent("the connection closed".into())),
            Err(_) => return Err(RequestError::NotSent("the connection's queue is full".into())),
        }
        // The connection may have closed before our entry in `pending`: then no task would answer it.
        if link.closed.is_cancelled() {
            return Err(RequestError::Lost("the connection closed".into()));
        }
        match wait_with_pings(&link, grace, deadline, answer).await {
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
    mut answer: oneshot::Receiver<T>,
) -> Result<Result<T, oneshot::error::RecvError>, Elapsed> {
    // A process that ends here closes its connections; one that is only slow would be slower with a new one.
    let pings = if link.is_here { 0 } else { NUDGES_MAX };
    for _ in 0..pings {
        let ping_at = Instant::now() + grace + slowness::stretched(NUDGE_EVERY);
        if ping_at > deadline {
            break;
        }
        if let Ok(answered) = timeout_at(ping_at, &mut answer).await {
            return Ok(answered);
        }
        grace = Duration::ZERO;
        link.ping_for_request();
    }
    timeout_at(deadline, answer).await
}

/// Connects when a request needs it, and again after the connection has ended.
async fn reconnect_on_demand(
    dial: Dial,
    sender: watch::Sender<LinkState>,
    wanted: Arc<Notify>,
    failures: Arc<Failures>,
) {
    let mut pause = DIAL_BACKOFF.first;
    let mut round = 0;
    let dial_max = if dial.is_here { DIAL_HERE_MAX } else { slowness::stretched(DIAL_MAX) };
    loop {
        wanted.notified().await;
        let begun = Instant::now();
        match timeout(dial_max, connect(&dial, round, failures.is_absent(begun)))
            .await
            .unwrap_or_else(|_| Err("connecting takes too long".into()))
        {
            Ok(stream) => {
                (pause, round) = (DIAL_BACKOFF.first, 0);
                let link = start_tasks(stream, &dial);
                sender.send_replace(LinkState::Up(link.clone()));
                link.closed.cancelled().await;
                sender.send_replace(LinkState::Down("the connection closed".into()));
                sleep_until(begun + DIAL_BACKOFF.first).await;
            }
            Err(why) => {
                tracing::debug!(member = dial.target, lane = ?dial.lane, why, "can't connect to a member");
                failures.note(Instant::now());
                sender.send_replace(LinkState::Down(why));
                sleep_until(begun + pause).await;
                round += 1;
                pause = DIAL_BACKOFF.after(pause);
            }
        }
    }
}

/// Starts the two tasks of a connection.
fn start_tasks(stream: TlsStream<MonitoredStream<TcpStream>>, dial: &Dial) -> Arc<Link> {
    let target = dial.target;
    let lane = dial.lane;
    let is_here = dial.is_here;
    let flow = stream.get_ref().0.flow();
    let (read, write) = tokio::io::split(stream);
    let (queue, frames) = mpsc::channel(QUEUE_MAX);
    let closed = CancellationToken::new();
    let pending = Arc::new(Pending::default());
    let silence = Arc::new(Silence::new());
    let link = Link {
        target,
        is_for_large: dial.is_for_large,
        is_here,
        queue: queue.clone(),
        pending: pending.clone(),
        closed: closed.clone(),
        next: AtomicU64::new(1),
        nudged: AtomicU64::new(0),
        silence: silence.clone(),
    };
    let ending = closed.clone();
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
            read_answers(read, &pending, &queue, (&silence, &flow), lane.silence_max(), &refused_at);
        if let Some(why) = ending.run_until_cancelled(reading).await {
            tracing::debug!(member = target, ?lane, why, "a connection ended");
        }
        ending.cancel();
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

async fn read_answers(
    read: ReadHalf<TlsStream<MonitoredStream<TcpStream>>>,
    pending: &Pending,
    queue: &mpsc::Sender<Bytes>,
    (silence, flow): (&Silence, &Flow),
    silence_max: Duration,
    refused_at: &Mutex<Option<Instant>>,
) -> String {
    let mut frames = FramedRead::new(read, framing(FRAME_MAX));
    let mut last_received = Instant::now();
    let mut tick = tokio::time::interval(PING_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut is_watched = false;
    loop {
        tokio::select! {
            biased;
            frame = frames.next() => {
                last_received = Instant::now();
                silence.note_answer();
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
                    Frame::Answer { id, body } => (id, Ok(body)),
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
                // The time in which nothing was asked is no silence.
                last_received = last_received.max(Instant::now().checked_sub(PING_EVERY * 2).unwrap_or(last_received));
            }
            _ = tick.tick(), if is_watched => {
                last_received = last_received.max(flow.last());
                if pending.lock().is_empty() {
                    is_watched = false;
                } else if last_received.elapsed() > silence_max {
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
        silence.note_answer();
        assert!(!silence.is_stuck(300));
        silence.since.store(300, Ordering::Relaxed);
        assert!(!silence.is_stuck(400), "an earlier suspicion does not count");
        assert!(silence.is_stuck(440));
    }

    #[tokio::test]
    async fn only_an_absent_member_is_waited_for_and_it_is_dialled_meanwhile() {
        let (_sender, seen) = watch::channel(LinkState::Down("no route".into()));
        let _stop = Arc::new(CancellationToken::new().drop_guard());
        let connection = Connection { seen, wanted: Arc::default(), failures: Arc::default(), _stop };
        assert!(connection.wait_if_absent().await.is_ok());
        let began = Instant::now() - Duration::from_secs(10);
        for attempt in 0..1_000 {
            connection.failures.note(began + DIAL_MAX * attempt);
        }
        assert!(matches!(connection.wait_if_absent().await, Err(RequestError::NotSent(_))));
        assert!(timeout(REACH_MAX, connection.wanted.notified()).await.is_ok());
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
        silence.note_request();
        let since = silence.since.load(Ordering::Relaxed);
        assert_ne!(since, 0);
        std::thread::sleep(Duration::from_millis(5));
        silence.note_request();
        assert_eq!(silence.since.load(Ordering::Relaxed), since);
    }
}
