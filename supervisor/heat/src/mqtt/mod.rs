//! A connection to the home's MQTT broker that comes back by itself. Nothing is kept for a later connection: what
//! can't be sent now is refused, because an old `on` must never reach a heater.

mod message;
mod session;
mod wire;

pub use message::{Link, MESSAGE_MAX, Message, Will};

use rumqttc::{Publish, QoS};
use serde::{Deserialize, Serialize};
use session::{Outgoing, RESPONSE_TIMEOUT, Session, Subscriber};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use thermidor_model::spec::{MqttSpec, SecretName};
use tokio::sync::{mpsc, oneshot, watch};

/// How many messages may wait to be sent, and for each subscriber.
const QUEUE_MAX: usize = 1024;

/// Why a message was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// There is no connection, for the reason in [`Link::Down`].
    #[error("{0}")]
    Down(String),
    #[error("the MQTT broker does not answer")]
    Silent,
    #[error("`{0}` is no topic to publish on")]
    Topic(String),
    #[error("the message is longer than {MESSAGE_MAX} bytes")]
    Long,
}

/// A handle to a connection. When the last clone is dropped, waiting messages are sent, the connection ends, and the
/// broker publishes the will.
#[derive(Clone)]
pub struct Broker {
    subscribers: mpsc::UnboundedSender<Subscriber>,
    outgoing: mpsc::Sender<Outgoing>,
    link: watch::Receiver<Link>,
    is_will_revoked: Arc<AtomicBool>,
}

impl Broker {
    /// Connects in the background. The client id is `name` and a random ending, so no connection displaces another.
    pub fn connect(login: Login, name: &str, will: Option<Will>) -> Self {
        // There are only as many subscribers as the declaration has topics.
        let (subscribers, new_subscribers) = mpsc::unbounded_channel();
        let (outgoing, queue) = mpsc::channel(QUEUE_MAX);
        let (link_sender, link) = watch::channel(Link::Connecting);

        let id = format!("{name}-{:08x}", rand::random::<u32>());
        let is_will_revoked = Arc::new(AtomicBool::new(false));
        thermidor_worker::spawn(
            Session::new(new_subscribers, queue, link_sender, is_will_revoked.clone()).run(login, id, will),
        );
        Self { subscribers, outgoing, link, is_will_revoked }
    }

    /// Keeps the broker from publishing the will when the last clone is dropped.
    pub fn revoke_will(&self) {
        self.is_will_revoked.store(true, Ordering::SeqCst);
    }

    /// Returns the messages of a topic, which may have wildcards, over all connections. Each connection brings the
    /// retained messages again.
    pub fn subscribe(&self, topic: &str) -> mpsc::Receiver<Message> {
        let (messages, receiver) = mpsc::channel(QUEUE_MAX);
        if self.subscribers.send(Subscriber { filter: topic.to_owned(), messages }).is_err() {
            tracing::warn!(topic, "can't subscribe: the MQTT connection has ended");
        }
        receiver
    }

    /// Sends a message over the present connection, without waiting.
    pub fn publish(
        &self,
        topic: &str,
        payload: impl Into<Vec<u8>>,
        retain: bool,
    ) -> Result<(), PublishError> {
        self.queue(topic, payload.into(), retain, None)
    }

    /// Sends a message and waits until the broker has it. It also waits for the first connection, if that is under
    /// way.
    pub async fn deliver(&self, topic: &str, payload: &str, retain: bool) -> Result<(), PublishError> {
        let work = async {
            let mut link = self.link();
            link.wait_for(|link| *link != Link::Connecting)
                .await
                .map(drop)
                .map_err(|_| PublishError::Silent)?;

            let (confirmation, receipt) = oneshot::channel();
            self.queue(topic, payload.into(), retain, Some(confirmation))?;
            receipt.await.map_err(|_| PublishError::Silent)
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, work).await.unwrap_or(Err(PublishError::Silent))
    }

    /// Returns the state of the connection, which changes with each new connection.
    pub fn link(&self) -> watch::Receiver<Link> {
        self.link.clone()
    }

    fn queue(
        &self,
        topic: &str,
        payload: Vec<u8>,
        retain: bool,
        confirmation: Option<oneshot::Sender<()>>,
    ) -> Result<(), PublishError> {
        if !message::is_filter(topic) || rumqttc::has_wildcards(topic) {
            return Err(PublishError::Topic(topic.to_owned()));
        }
        if payload.len() > MESSAGE_MAX {
            return Err(PublishError::Long);
        }

        let connection = match &*self.link.borrow() {
            Link::Up(number) => *number,
            Link::Down(reason) => return Err(PublishError::Down(reason.to_string())),
            Link::Connecting => return Err(PublishError::Silent),
        };
        let publish = Publish { retain, ..Publish::new(topic, QoS::AtMostOnce, payload) };
        self.outgoing
            .try_send(Outgoing { connection, publish, confirmation })
            .map_err(|_| PublishError::Silent)
    }
}

/// Where the broker is, and the name and password for it. It has the password in plain text: serialize it only into a
/// pipe.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("the MQTT broker at {host}:{port}")]
pub struct Login {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    pub user: Option<String>,
    pub password: Option<String>,
}

impl Login {
    /// Resolves a declared login. `open` returns the value of a secret.
    pub fn of(spec: &MqttSpec, open: impl Fn(&SecretName) -> anyhow::Result<String>) -> anyhow::Result<Self> {
        let password = spec.password.as_ref().map(open).transpose()?;
        Ok(Self {
            host: spec.host.clone(),
            port: spec.port,
            tls: spec.tls,
            user: spec.user.clone(),
            password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
        })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
impl Login {
    pub fn at(server: &thermidor_testing::mosquitto::Mosquitto) -> Self {
        Self::of(&server.spec(), |_| Ok(server.password().unwrap())).unwrap()
    }
}

#[cfg(test)]
mod tests;
