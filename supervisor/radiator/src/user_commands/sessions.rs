//! The commands that run on this radiator. A session ends when the member that relays it closes it or falls silent.

use super::start::{CommandStart, start};
use crate::containers::Containers;
use crate::member_call::{Body, BodyError, MemberCall, RawBytes};
use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::command_stream::{CommandOrder, StreamMessage};
use thermidor_host::slowness;
use thermidor_model::{Backoff, ServiceName};
use thermidor_services::docker::EngineError;
use thermidor_services::docker::attached::{AttachedCommand, CommandId, CommandOutput};
use thermidor_worker::Worker;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, Notify, OnceCell, mpsc};
use tokio::time::timeout;
use tracing::{debug, warn};

/// How long a call waits for output, or for room for its input.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long either member may be silent.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How many messages may wait in each direction.
const QUEUE_MAX: usize = 4;

/// How many of the engine's chunks of output are read at once.
const CHUNKS_MAX: usize = 8;

/// A message for the session with this number. The response is an encoded message.
pub struct SessionCall(pub(super) u64, pub(super) StreamMessage);

impl MemberCall for SessionCall {
    const NAME: &'static str = "command";
    type Response = RawBytes;
}

impl Body for SessionCall {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        Ok([self.0.to_be_bytes().as_slice(), &self.1.encode()?].concat().into())
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        let (number, message) = bytes.split_first_chunk().ok_or(BodyError::Incomplete)?;
        Ok(Self(u64::from_be_bytes(*number), StreamMessage::decode(message)?))
    }
}

struct CommandSession {
    id: CommandId,
    input: mpsc::Sender<StreamMessage>,
    output: Mutex<mpsc::Receiver<StreamMessage>>,
    call_received: Notify,
    closed: Notify,
}

/// The open sessions of this radiator. Cheap to clone.
#[derive(Clone)]
pub struct CommandSessions {
    containers: Containers,
    open: Arc<parking_lot::Mutex<BTreeMap<u64, Arc<CommandSession>>>>,
    swept: Arc<OnceCell<()>>,
}

/// Ends the one-off commands of an earlier daemon, once the engine answers.
pub struct OneOffSweeper {
    sessions: CommandSessions,
}

impl OneOffSweeper {
    pub fn new(sessions: CommandSessions) -> Self {
        Self { sessions }
    }
}

impl Worker for OneOffSweeper {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "one-off-sweep"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(IDLE_TIMEOUT))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.sessions.sweep().await.context("can't end the one-off commands of an earlier daemon yet")
    }
}

impl CommandSessions {
    pub fn new(containers: Containers) -> Self {
        Self { containers, open: Arc::default(), swept: Arc::default() }
    }

    async fn sweep(&self) -> Result<(), EngineError> {
        let sweep = || async {
            for leftover in self.containers.engine.one_offs().await? {
                self.end(&leftover).await;
            }
            Ok(())
        };
        self.swept.get_or_try_init(sweep).await.copied()
    }

    async fn end(&self, id: &CommandId) {
        if let Err(e) = self.containers.engine.end_command(id).await {
            warn!("can't clean up after a command: {e}");
        }
    }

    pub async fn handle(&self, SessionCall(number, message): SessionCall) -> anyhow::Result<RawBytes> {
        let response = match message {
            // A start is not given up half-way.
            StreamMessage::Open(order) => thermidor_worker::spawn(self.clone().begin(number, order)).await?,
            message => self.pass_on(number, message).await,
        };
        Ok(RawBytes(response.unwrap_or_else(failure).encode()?.into()))
    }

    async fn pass_on(&self, number: u64, message: StreamMessage) -> anyhow::Result<StreamMessage> {
        let session = self.open.lock().get(&number).cloned();
        let session =
            session.context("the command was ended: its radiator's daemon has restarted, or was cut off")?;
        session.call_received.notify_one();

        match message {
            StreamMessage::Poll => {
                if let Ok(next) = timeout(POLL_TIMEOUT, session.output.lock().await.recv()).await {
                    return next.context("the command was ended");
                }
            }
            StreamMessage::Stdin(_) | StreamMessage::StdinEnd => {
                if timeout(POLL_TIMEOUT, session.input.send(message)).await.is_err() {
                    return Ok(StreamMessage::Waits("the command does not read its input".into()));
                }
            }
            StreamMessage::Resize { rows, columns } => {
                if let Err(e) = self.containers.engine.resize_terminal(&session.id, rows, columns).await {
                    debug!("the command may have ended: {e}");
                }
            }
            StreamMessage::Close => session.closed.notify_one(),
            StreamMessage::Idle => {}
            _ => bail!("this message is not for a command"),
        }
        Ok(StreamMessage::Idle)
    }

    async fn begin(self, number: u64, order: Box<CommandOrder>) -> anyhow::Result<StreamMessage> {
        self.sweep().await?;
        let stop_count = self.stop_count(&order.service);
        let AttachedCommand { id, input, output } = match start(&self.containers, &order).await? {
            CommandStart::Started(attached) => attached,
            CommandStart::Waits(reason) => return Ok(StreamMessage::Waits(reason)),
        };

        let (typed, to_write) = mpsc::channel(QUEUE_MAX);
        let (printed, to_poll) = mpsc::channel(QUEUE_MAX);
        let session = Arc::new(CommandSession {
            id,
            input: typed,
            output: Mutex::new(to_poll),
            call_received: Notify::new(),
            closed: Notify::new(),
        });
        self.open.lock().insert(number, session.clone());

        thermidor_worker::spawn(async move {
            let reading = async {
                let last = self.follow(&session.id, output, &printed, &order.service, stop_count).await;
                printed.send(last.unwrap_or_else(failure)).await.is_ok()
            };
            let silent = async {
                while timeout(slowness::stretched(IDLE_TIMEOUT), session.call_received.notified())
                    .await
                    .is_ok()
                {}
            };
            tokio::select! {
                _ = futures::future::join(reading, write_input(to_write, input)) => {}
                () = session.closed.notified() => {}
                () = silent => {}
            }

            self.open.lock().remove(&number);
            self.end(&session.id).await;
        });
        Ok(StreamMessage::Started)
    }

    fn stop_count(&self, app: &ServiceName) -> u64 {
        self.containers.shared.lock().service(app).stop_count()
    }

    /// Queues the output, and returns the last message.
    async fn follow(
        &self,
        id: &CommandId,
        output: BoxStream<'static, Result<CommandOutput, EngineError>>,
        printed: &mpsc::Sender<StreamMessage>,
        service: &ServiceName,
        stops_before: u64,
    ) -> anyhow::Result<StreamMessage> {
        let mut output = output.ready_chunks(CHUNKS_MAX);
        while let Some(chunks) = output.next().await {
            let mut messages = Vec::new();
            for chunk in chunks {
                match (chunk?, messages.last_mut()) {
                    (CommandOutput::Stdout(more), Some(StreamMessage::Stdout(data))) => {
                        data.extend_from_slice(&more)
                    }
                    (CommandOutput::Stdout(data), _) => messages.push(StreamMessage::Stdout(data.into())),
                    (CommandOutput::Stderr(data), _) => messages.push(StreamMessage::Stderr(data.into())),
                }
            }
            for message in messages {
                printed.send(message).await?;
            }
        }

        // A program that is asked to stop may exit with code 0.
        if matches!(id, CommandId::OneOff(_)) && self.stop_count(service) != stops_before {
            bail!(
                CommandError::new(format!("the command was interrupted, because {service} was stopped"))
                    .with_hint(format!("`thermidor events {service}` shows why"))
            );
        }
        Ok(StreamMessage::Exit(self.containers.engine.exit_code(id).await?))
    }
}

/// Writes the queued input to the command, for as long as the session lasts. Input that is not read stays in the queue.
async fn write_input(mut queue: mpsc::Receiver<StreamMessage>, mut input: Pin<Box<dyn AsyncWrite + Send>>) {
    let writing = async {
        while let Some(StreamMessage::Stdin(data)) = queue.recv().await {
            input.write_all(&data).await?;
        }
        input.shutdown().await
    };
    if let Err(e) = writing.await {
        debug!("a command takes no more input: {e}");
    }
    std::future::pending().await
}

pub(super) fn failure(error: anyhow::Error) -> StreamMessage {
    StreamMessage::Failed(error.downcast().unwrap_or_else(|other| CommandError::new(format!("{other:#}"))))
}
