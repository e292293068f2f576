//! One connection to an SFTP server. Each request has an id, so any number of tasks can use it at the same time.

use super::packet::{INIT, Operation, Request, SftpAnswer, malformed};
use super::ssh::{self, Ssh, SshLogin};
use crate::place::error::{PlaceError, within};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long a server may owe an answer before the connection is given up.
const SILENCE_MAX: Duration = Duration::from_secs(100);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How many writes of all uploads may be on their way. Every other request waits behind them.
const WRITES_AT_ONCE: usize = 32;
/// In bytes; OpenSSH sends a quarter of that at most.
const PACKET_MAX: u32 = 1 << 20;

pub(super) struct SftpConnection {
    /// Ends `ssh` when it is dropped.
    _task: JoinSet<()>,
    /// It is bounded by the callers, who wait for their answers.
    outgoing: mpsc::UnboundedSender<Vec<u8>>,
    requests: Arc<Mutex<OpenRequests>>,
    write_slots: Arc<Semaphore>,
    extensions: Vec<Bytes>,
}

#[derive(Default)]
struct OpenRequests {
    last_id: u32,
    waiting: HashMap<u32, Waiter>,
    /// Why the connection has ended.
    ended: Option<PlaceError>,
}

struct Waiter {
    answer: oneshot::Sender<SftpAnswer>,
    _write_slot: Option<OwnedSemaphorePermit>,
}

/// A request that was sent. Its answer is ignored if this is dropped.
pub(super) struct Sent(oneshot::Receiver<SftpAnswer>);

/// A file or a folder that is open at the server. Dropping it closes that.
pub(super) struct Handle {
    pub connection: Arc<SftpConnection>,
    name: Bytes,
    is_closed: bool,
}

impl SftpConnection {
    pub async fn open(login: &SshLogin) -> Result<Self, PlaceError> {
        let mut ssh =
            login.start().map_err(|error| PlaceError::Failed(format!("can't start ssh: {error}")))?;
        let (Some(mut input), Some(output), Some(log)) =
            (ssh.process.stdin.take(), ssh.process.stdout.take(), ssh.process.stderr.take())
        else {
            return Err(PlaceError::failed("ssh has no pipes"));
        };
        let mut output = BufReader::new(output);

        // The server's first packet lists its extensions.
        let greeting = within(SILENCE_MAX, async {
            input.write_all(&INIT).await.map_err(lost)?;
            read_packet(&mut output).await
        });
        let mut version = match greeting.await {
            Err(PlaceError::Unreachable(_)) => return Err(last_words(log).await),
            greeting => greeting?,
        };
        let mut extensions = Vec::new();
        while !version.is_at_end() {
            extensions.push(version.string()?);
            version.string()?;
        }

        let (outgoing, packets) = mpsc::unbounded_channel();
        let requests = Arc::<Mutex<OpenRequests>>::default();
        let task = carry(ssh, (input, output, log), packets, requests.clone());
        let write_slots = Arc::new(Semaphore::new(WRITES_AT_ONCE));
        Ok(Self { _task: JoinSet::from_iter([task]), outgoing, requests, write_slots, extensions })
    }

    pub fn is_open(&self) -> bool {
        self.requests.lock().ended.is_none() && !self.outgoing.is_closed()
    }

    pub fn offers(&self, extension: &str) -> bool {
        self.extensions.iter().any(|name| name == extension)
    }

    pub async fn ask(&self, request: Request) -> Result<SftpAnswer, PlaceError> {
        self.ask_for_more(request).await?.ok_or_else(malformed)
    }

    /// `None` is the end of a file or a folder.
    pub async fn ask_for_more(&self, request: Request) -> Result<Option<SftpAnswer>, PlaceError> {
        self.answer(self.send(request, None)).await
    }

    /// Sends a write once it is this upload's turn.
    pub async fn send_write(&self, request: Request) -> Result<Sent, PlaceError> {
        let slot = self.write_slots.clone().acquire_owned().await.map_err(PlaceError::failed)?;
        Ok(self.send(request, Some(slot)))
    }

    pub async fn answer(&self, Sent(answer): Sent) -> Result<Option<SftpAnswer>, PlaceError> {
        match answer.await {
            Ok(answer) => answer.checked(),
            Err(_) => Err(self.requests.lock().ended.clone().unwrap_or_else(malformed)),
        }
    }

    fn send(&self, request: Request, write_slot: Option<OwnedSemaphorePermit>) -> Sent {
        let (answer, receiver) = oneshot::channel();
        let mut requests = self.requests.lock();
        let id = requests.last_id.wrapping_add(1);
        requests.last_id = id;

        // On a connection that has ended, the dropped sender tells the caller.
        if requests.ended.is_none() && self.outgoing.send(request.into_packet(id)).is_ok() {
            requests.waiting.insert(id, Waiter { answer, _write_slot: write_slot });
        }
        Sent(receiver)
    }

    /// Sends a request that opens a file or a folder.
    pub async fn handle(self: &Arc<Self>, request: Request) -> Result<Handle, PlaceError> {
        let name = self.ask(request).await?.string()?;
        Ok(Handle { connection: self.clone(), name, is_closed: false })
    }
}

impl Handle {
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// The beginning of a request about it.
    pub fn request(&self, operation: Operation) -> Request {
        Request::new(operation).string(&self.name)
    }

    /// A server may report only now that it could not write.
    pub async fn close(mut self) -> Result<(), PlaceError> {
        self.is_closed = true;
        self.connection.ask(self.request(Operation::Close)).await.map(drop)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.is_closed {
            self.connection.send(self.request(Operation::Close), None);
        }
    }
}

/// Carries packets in both directions until the connection ends, and then fails the open requests.
async fn carry(
    _ssh: Ssh,
    (mut input, mut output, mut log): (ChildStdin, BufReader<ChildStdout>, ChildStderr),
    mut packets: mpsc::UnboundedReceiver<Vec<u8>>,
    requests: Arc<Mutex<OpenRequests>>,
) {
    let sending = async {
        while let Some(packet) = packets.recv().await {
            input.write_all(&packet).await.map_err(lost)?;
        }
        Ok(())
    };
    // ssh would block on a full pipe.
    let emptying_log = async { tokio::io::copy(&mut log, &mut tokio::io::sink()).await.map_err(lost) };
    let ended = tokio::try_join!(sending, emptying_log, deliver_answers(&mut output, &requests));

    let mut requests = requests.lock();
    requests.ended = ended.err();
    requests.waiting.clear();
}

/// Returns only with an error.
async fn deliver_answers(
    output: &mut BufReader<ChildStdout>,
    requests: &Mutex<OpenRequests>,
) -> Result<(), PlaceError> {
    let mut owed_since = Instant::now();
    loop {
        if timeout(SILENCE_CHECK_INTERVAL, output.fill_buf()).await.is_ok() {
            let answer = within(SILENCE_MAX, read_packet(output)).await?;
            let waiter = requests.lock().waiting.remove(&answer.id).ok_or_else(malformed)?;
            let _nobody_waits = waiter.answer.send(answer);
            owed_since = Instant::now();
        } else if requests.lock().waiting.is_empty() {
            owed_since = Instant::now();
        } else if owed_since.elapsed() >= SILENCE_MAX {
            return Err(PlaceError::Silent(SILENCE_MAX.as_secs()));
        }
    }
}

async fn read_packet(output: &mut BufReader<ChildStdout>) -> Result<SftpAnswer, PlaceError> {
    let length = output.read_u32().await.map_err(lost)?;
    if length > PACKET_MAX {
        return Err(malformed());
    }

    let mut packet = vec![0; length as usize];
    output.read_exact(&mut packet).await.map_err(lost)?;
    SftpAnswer::parse(packet.into())
}

fn lost(_: std::io::Error) -> PlaceError {
    PlaceError::Unreachable("connection lost".into())
}

/// Why an `ssh` that has closed its pipes has not connected.
async fn last_words(log: ChildStderr) -> PlaceError {
    let mut printed = Vec::new();
    let mut log = log.take(PACKET_MAX.into());
    let read = within(SILENCE_MAX, async { log.read_to_end(&mut printed).await.map_err(lost) }).await;
    read.err().unwrap_or_else(|| ssh::explain(&String::from_utf8_lossy(&printed)))
}
