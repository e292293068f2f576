//! The idle lines (open connections) of one home at its gateway, and how a client gets one.
//!
//! Nothing is read from a client before a radiator has reached the service. So the client can be offered to another
//! radiator if the first is silent or can't serve it, and the first that is ready gets it.

use super::frames::{self, Arrival, FromGateway, FromHome, PING_INTERVAL, RESPONSE_TIMEOUT, Standing};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use thermidor_model::NodeId;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::server::TlsStream;

/// The most idle lines of one home. One more ends the oldest.
const IDLE_MAX: usize = 64;

/// How long a radiator has a client to itself, from the offer or from its last `Reached`.
const HEAD_START: Duration = Duration::from_secs(1);
/// The delay before the next offer, after all have failed.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a client waits if the home has no line for its port: until the home has noticed that its lines are dead.
const NO_LINE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client waits otherwise: as long as the ingress parks a client for a service that restarts.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// A radiator that has sent nothing on any line for so long is off, and its clients are disconnected.
const RADIATOR_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) type GatewayLine = Box<TlsStream<TcpStream>>;

/// One radiator of the home, and when its last frame arrived.
pub(super) struct Radiator {
    id: NodeId,
    times: Mutex<RadiatorTimes>,
}

struct RadiatorTimes {
    last_seen: Instant,
    /// When the first offer since `last_seen` was made. A live radiator opens a new line after each offer.
    offered: Option<Instant>,
}

impl Radiator {
    fn record_seen(&self) {
        *self.times.lock() = RadiatorTimes { last_seen: Instant::now(), offered: None };
    }

    fn is_responsive(&self) -> bool {
        self.times.lock().offered.is_none_or(|offered| offered.elapsed() < HEAD_START)
    }

    pub async fn until_silent(&self) {
        loop {
            let limit = self.times.lock().last_seen + RADIATOR_TIMEOUT;
            if Instant::now() >= limit {
                return;
            }
            sleep_until(limit).await;
        }
    }
}

enum OfferResponse {
    Reached,
    Ready(GatewayLine, Arc<Radiator>),
    Ended(NodeId),
}

/// One client, offered on one line.
struct Offer {
    arrival: Arrival,
    radiator: NodeId,
    /// Whether the client has sent anything yet.
    has_spoken: watch::Receiver<bool>,
    /// The queue stays short: the client's task waits for nothing else, and each response has taken a frame.
    responses: mpsc::UnboundedSender<OfferResponse>,
}

impl Offer {
    fn respond(&self, response: OfferResponse) {
        let _the_client_may_have_another_line = self.responses.send(response);
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.respond(OfferResponse::Ended(self.radiator));
    }
}

struct IdleLine {
    radiator: Arc<Radiator>,
    standing: Standing,
    take: oneshot::Sender<Offer>,
}

#[derive(Default)]
struct KnownLines {
    /// The idle lines by their numbers, which grow.
    idle: BTreeMap<u64, IdleLine>,
    opened: u64,
    radiators: BTreeMap<NodeId, Weak<Radiator>>,
}

#[derive(Default)]
pub(super) struct Switchboard {
    lines: Mutex<KnownLines>,
    changed: watch::Sender<()>,
}

/// Lists a line as idle until it is dropped.
struct ListedLine<'s>(&'s Switchboard, u64);

impl Drop for ListedLine<'_> {
    fn drop(&mut self) {
        self.0.lines.lock().idle.remove(&self.1);
    }
}

impl Switchboard {
    /// Keeps a line until a client is offered on it, or it is dead.
    pub async fn keep(&self, mut line: GatewayLine, standing: Standing) -> io::Result<()> {
        frames::write(&mut line, &FromGateway::Pong).await?;
        let (take, mut taken) = oneshot::channel();
        let (listed, radiator) = self.list(standing, take);

        let offer = loop {
            radiator.record_seen();
            self.changed.send_replace(());
            tokio::select! {
                biased;
                offer = &mut taken => break offer.map_err(|_| io::Error::other("the home has too many idle lines"))?,
                begun = timeout(PING_INTERVAL + RESPONSE_TIMEOUT, frames::readable(&mut line)) => begun??,
            }

            let FromHome::Idle(standing) = frames::read(&mut line).await? else {
                return Err(frames::out_of_turn());
            };
            if let Some(idle) = self.lines.lock().idle.get_mut(&listed.1) {
                idle.standing = standing;
            }
            frames::write(&mut line, &FromGateway::Pong).await?;
        };

        // The line needs no permit of the vault's port any more, and ends with the client's task at the latest.
        tokio::spawn(async move {
            let ready = tokio::select! {
                () = offer.responses.closed() => return,
                ready = until_ready(&mut line, &offer, &radiator) => ready,
            };
            match ready {
                Ok(()) => offer.respond(OfferResponse::Ready(line, radiator)),
                Err(error) => tracing::debug!(%error, "a radiator has not taken a client"),
            }
        });
        Ok(())
    }

    fn list(&self, standing: Standing, take: oneshot::Sender<Offer>) -> (ListedLine<'_>, Arc<Radiator>) {
        let mut lines = self.lines.lock();
        lines.radiators.retain(|_, radiator| radiator.strong_count() > 0);
        let id = standing.radiator;
        let radiator = lines.radiators.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            Arc::new(Radiator {
                id,
                times: Mutex::new(RadiatorTimes { last_seen: Instant::now(), offered: None }),
            })
        });
        lines.radiators.insert(id, Arc::downgrade(&radiator));

        if lines.idle.len() >= IDLE_MAX {
            lines.idle.pop_first();
        }
        lines.opened += 1;
        let number = lines.opened;
        lines.idle.insert(number, IdleLine { radiator: radiator.clone(), standing, take });
        (ListedLine(self, number), radiator)
    }

    /// Takes the best line for a client. A responsive radiator comes first, then one that runs the service, then the
    /// newest line, which is the most likely to live, as after the home has got a new address.
    fn take_best(&self, port: u16, offered: &BTreeSet<NodeId>) -> Option<IdleLine> {
        let mut lines = self.lines.lock();
        let usable = lines.idle.iter().filter(|(_, idle)| {
            idle.standing.accepts.contains(&port) && !offered.contains(&idle.radiator.id)
        });
        let ranked = usable.map(|(number, idle)| {
            (idle.radiator.is_responsive(), idle.standing.serves.contains(&port), *number)
        });
        let (.., best) = ranked.max()?;

        let idle = lines.idle.remove(&best)?;
        idle.radiator.times.lock().offered.get_or_insert_with(Instant::now);
        Some(idle)
    }

    /// Returns the line of the radiator that has taken this client, or `None` if none has in time.
    pub async fn connect(
        &self,
        arrival: Arrival,
        client: &TcpStream,
    ) -> Option<(GatewayLine, Arc<Radiator>)> {
        let (spoke, has_spoken) = watch::channel(false);
        let (responses, mut response_receiver) = mpsc::unbounded_channel();
        let mut changed = self.changed.subscribe();
        let mut offered = BTreeSet::new();
        let began = Instant::now();
        let mut offer_at = began;
        let mut end_at = began + NO_LINE_TIMEOUT;
        let mut peeked = [0];

        loop {
            let is_due = Instant::now() >= offer_at;
            if is_due && let Some(idle) = self.take_best(arrival.port, &offered) {
                let radiator = idle.radiator.id;
                let has_spoken = has_spoken.clone();
                let responses = responses.clone();
                offered.insert(radiator);
                // If the line has just died, the offer is dropped and says so.
                drop(idle.take.send(Offer { arrival, radiator, has_spoken, responses }));
                offer_at = Instant::now() + HEAD_START;
                end_at = began + CLIENT_TIMEOUT;
                continue;
            }

            let is_silent = !*has_spoken.borrow();
            tokio::select! {
                response = response_receiver.recv() => match response? {
                    OfferResponse::Ready(line, radiator) => return Some((line, radiator)),
                    OfferResponse::Reached => offer_at = Instant::now() + HEAD_START,
                    OfferResponse::Ended(radiator) => {
                        offered.remove(&radiator);
                        if offered.is_empty() {
                            offer_at = Instant::now() + RETRY_DELAY;
                        }
                    }
                },
                spoken = client.peek(&mut peeked), if is_silent => {
                    spoken.ok()?;
                    spoke.send_replace(true);
                }
                () = sleep_until(offer_at), if !is_due => {}
                _ = changed.changed(), if is_due => {}
                () = sleep_until(end_at) => return None,
            }
        }
    }
}

/// Offers a client, and returns when the radiator has taken it. A radiator that has only parked it says nothing, so
/// the offer then ends like one on a dead line, and is made again.
async fn until_ready(line: &mut GatewayLine, offer: &Offer, radiator: &Radiator) -> io::Result<()> {
    frames::write(line, &FromGateway::Client(offer.arrival)).await?;
    let mut has_spoken = offer.has_spoken.clone();
    let mut has_go = false;
    loop {
        let is_clients_turn = tokio::select! {
            true = async { has_spoken.wait_for(|spoken| *spoken).await.is_ok() }, if !has_go => true,
            begun = timeout(RESPONSE_TIMEOUT, frames::readable(line)) => {
                begun??;
                false
            }
        };
        let frame = if is_clients_turn { None } else { Some(frames::read(line).await?) };

        if !has_go && matches!(frame, None | Some(FromHome::Ready)) {
            frames::write(line, &FromGateway::Go).await?;
            has_go = true;
        }

        match frame {
            // A ping has crossed the offer.
            None | Some(FromHome::Idle(_)) => continue,
            Some(FromHome::Reached) => offer.respond(OfferResponse::Reached),
            Some(FromHome::Ready) => return Ok(()),
            Some(FromHome::Send(_)) => return Err(frames::out_of_turn()),
        }
        radiator.record_seen();
    }
}
