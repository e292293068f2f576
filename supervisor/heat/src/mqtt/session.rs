//! The task behind a broker's handle. It connects again and again, subscribes each time, and passes messages on.

use super::Login;
use super::message::{Link, Message, Will, is_filter, is_match};
use super::wire::{Incoming, KEEP_ALIVE, LinkError, Wire};
use rumqttc::{Packet, Publish, QoS, Subscribe, SubscribeReasonCode, Unsubscribe};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_host::ticks::within;
use thermidor_model::Backoff;
use thermidor_model::heat::Diagnosis;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A broker that is silent for this long after a request counts as gone.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const RECONNECT_BACKOFF: Backoff = Backoff::from_millis(250, 15_000);

pub(super) struct Subscriber {
    pub(super) filter: String,
    pub(super) messages: mpsc::Sender<Message>,
}

pub(super) struct Outgoing {
    /// The message is sent over this connection or not at all.
    pub(super) connection: u64,
    pub(super) publish: Publish,
    /// The sender that is notified when the broker has the message.
    pub(super) confirmation: Option<oneshot::Sender<()>>,
}

pub(super) struct Session {
    new_subscribers: mpsc::UnboundedReceiver<Subscriber>,
    queue: mpsc::Receiver<Outgoing>,
    link: watch::Sender<Link>,
    is_will_revoked: Arc<AtomicBool>,
    subscribers: Vec<Subscriber>,
    connection: u64,
    packet_id: u16,
}

impl Session {
    pub(super) fn new(
        new_subscribers: mpsc::UnboundedReceiver<Subscriber>,
        queue: mpsc::Receiver<Outgoing>,
        link: watch::Sender<Link>,
        is_will_revoked: Arc<AtomicBool>,
    ) -> Self {
        Self {
            new_subscribers,
            queue,
            link,
            is_will_revoked,
            subscribers: Vec::new(),
            connection: 0,
            packet_id: 0,
        }
    }

    /// Runs until the last handle is dropped.
    pub(super) async fn run(mut self, login: Login, id: String, will: Option<Will>) {
        let mut delay = RECONNECT_BACKOFF.first;
        loop {
            let Some(opened) = self.offline(with_timeout(Wire::open(&login, &id, will.as_ref()))).await
            else {
                return;
            };
            let began = Instant::now();
            let error = match opened {
                Ok(wire) => match self.serve(wire).await {
                    Ok(()) => return,
                    Err(error) => error,
                },
                Err(error) => error,
            };

            let down = Link::Down(Diagnosis::new(format!("{login} {error}"), error.hint()));
            if *self.link.borrow() != down {
                tracing::warn!(error = &error as &dyn std::error::Error, "no connection to {login}");
                self.link.send_replace(down);
            }

            if began.elapsed() > RECONNECT_BACKOFF.max {
                delay = RECONNECT_BACKOFF.first;
            }
            if self.offline(sleep(delay)).await.is_none() {
                return;
            }
            delay = RECONNECT_BACKOFF.after(delay);
        }
    }

    /// Awaits `work` without a connection, and discards what is published meanwhile. Returns `None` if no handle is
    /// left.
    async fn offline<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let discard = async { while self.queue.recv().await.is_some() {} };
        tokio::select! {
            done = work => Some(done),
            () = discard => None,
        }
    }

    /// Serves one connection. Returns `Ok` once no handle is left.
    async fn serve(&mut self, mut wire: Wire) -> Result<(), LinkError> {
        self.connection += 1;
        self.resubscribe(&mut wire).await?;
        self.link.send_replace(Link::Up(self.connection));

        let mut receipts: BTreeMap<u16, oneshot::Sender<()>> = BTreeMap::new();
        let mut ping_at = within(KEEP_ALIVE);
        let mut response_deadline: Option<Instant> = None;
        loop {
            self.handle_incoming(&mut wire, &mut receipts).await?;

            let wake_at = response_deadline.unwrap_or(ping_at);
            // A subscription is sent before what is published after it.
            tokio::select! {
                biased;
                Some(subscriber) = self.new_subscribers.recv() => {
                    let filter = subscriber.filter.clone();
                    self.subscribers.push(subscriber);
                    self.subscribe(&mut wire, filter).await?;
                }
                next = self.queue.recv() => {
                    let Some(Outgoing { connection, mut publish, confirmation }) = next else { break };
                    if connection != self.connection || confirmation.as_ref().is_some_and(|confirmation| confirmation.is_closed()) {
                        continue;
                    }
                    if let Some(confirmation) = confirmation {
                        publish.qos = QoS::AtLeastOnce;
                        publish.pkid = self.next_id();
                        receipts.insert(publish.pkid, confirmation);
                        response_deadline = response_deadline.or(Some(within(RESPONSE_TIMEOUT)));
                    }
                    with_timeout(wire.send(Packet::Publish(publish))).await?;
                }
                received = wire.receive() => {
                    received?;
                    response_deadline = None;
                }
                () = sleep_until(wake_at) => {
                    if response_deadline.is_some() {
                        return Err(timed_out());
                    }
                }
            }

            if ping_at <= Instant::now() {
                with_timeout(wire.send(Packet::PingReq)).await?;
                ping_at = within(KEEP_ALIVE);
                response_deadline = response_deadline.or(Some(within(RESPONSE_TIMEOUT)));
            }
        }

        if self.is_will_revoked.load(Ordering::SeqCst) {
            with_timeout(wire.send(Packet::Disconnect)).await?;
        }
        if !matches!(timeout(RESPONSE_TIMEOUT, wire.close()).await, Ok(Ok(()))) {
            tracing::debug!("the MQTT broker may not have got the last messages");
        }
        Ok(())
    }

    /// Subscribes a new connection to the filters of all subscribers that are left.
    async fn resubscribe(&mut self, wire: &mut Wire) -> Result<(), LinkError> {
        self.subscribers.retain(|subscriber| !subscriber.messages.is_closed());
        let filters: Vec<String> =
            self.subscribers.iter().map(|subscriber| subscriber.filter.clone()).collect();
        for filter in filters {
            self.subscribe(wire, filter).await?;
        }
        Ok(())
    }

    /// Handles all packets that have arrived in full.
    async fn handle_incoming(
        &mut self,
        wire: &mut Wire,
        receipts: &mut BTreeMap<u16, oneshot::Sender<()>>,
    ) -> Result<(), LinkError> {
        while let Some(incoming) = wire.take()? {
            match incoming {
                Incoming::Message(message) => self.pass_on(wire, message).await?,
                Incoming::Other(Packet::PubAck(ack)) => {
                    let is_awaited =
                        receipts.remove(&ack.pkid).is_some_and(|confirmation| confirmation.send(()).is_ok());
                    if !is_awaited {
                        tracing::debug!("the MQTT broker has confirmed a message too late");
                    }
                }
                Incoming::Other(Packet::SubAck(ack))
                    if ack.return_codes.contains(&SubscribeReasonCode::Failure) =>
                {
                    tracing::warn!("the MQTT broker refuses a subscription: check the user's rights there");
                }
                Incoming::Other(_) => {}
            }
        }
        Ok(())
    }

    async fn subscribe(&mut self, wire: &mut Wire, filter: String) -> Result<(), LinkError> {
        if !is_filter(&filter) {
            tracing::warn!("`{filter}` is no MQTT topic");
            return Ok(());
        }
        let packet = Subscribe { pkid: self.next_id(), ..Subscribe::new(filter, QoS::AtMostOnce) };
        with_timeout(wire.send(Packet::Subscribe(packet))).await
    }

    /// Gives a message to its subscribers, and ends the subscriptions of those that have gone.
    async fn pass_on(&mut self, wire: &mut Wire, message: Message) -> Result<(), LinkError> {
        let gone: Vec<Subscriber> =
            self.subscribers.extract_if(.., |other| other.messages.is_closed()).collect();
        for subscriber in self.subscribers.iter().filter(|other| is_match(&message.topic, &other.filter)) {
            if subscriber.messages.try_send(message.clone()).is_err() {
                tracing::debug!(topic = %message.topic, "more MQTT messages arrive than are read");
            }
        }

        for Subscriber { filter, .. } in gone {
            if is_filter(&filter) && self.subscribers.iter().all(|other| other.filter != filter) {
                let packet = Unsubscribe { pkid: self.next_id(), topics: vec![filter] };
                with_timeout(wire.send(Packet::Unsubscribe(packet))).await?;
            }
        }
        Ok(())
    }

    /// Returns the next packet id. It is never 0, which MQTT forbids.
    fn next_id(&mut self) -> u16 {
        self.packet_id = self.packet_id % u16::MAX + 1;
        self.packet_id
    }
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, LinkError>>) -> Result<T, LinkError> {
    timeout(RESPONSE_TIMEOUT, work).await.unwrap_or_else(|_| Err(timed_out()))
}

fn timed_out() -> LinkError {
    LinkError::Unreachable(io::ErrorKind::TimedOut.into())
}
