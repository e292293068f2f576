//! One connection to an SFTP server. Each request has an id, so any number of tasks can use it at the same time.

use super::packet::{INIT, Operation, Request, SftpResponse, malformed};
use super::ssh::{self, Ssh, SshLogin};
use crate::place::error::{PlaceError, with_timeout};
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

/// How long a server may owe a response before the connection is given up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(100);
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How many writes of all uploads may be on their way. Every other request waits behind them.
const CONCURRENT_WRITES_MAX: usize = 32;
/// The largest packet that is accepted, in bytes. OpenSSH sends a quarter of that at most.
const PACKET_MAX: u32 = 1 << 20;

pub(super) struct SftpConnection {
    /// Ends `ssh` when it is dropped.
    _task: JoinSet<()>,
    /// The packets to send. The queue is bounded by the callers, who wait for their responses.
    outgoing: mpsc::UnboundedSender<Vec<u8>>,
    requests: Arc<Mutex<OpenRequests>>,
    write_permits: Arc<Semaphore>,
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
    sender: oneshot::Sender<SftpResponse>,
    _write_permit: Option<OwnedSemaphorePermit>,
}

/// A request that was sent. Its response is ignored if this is dropped.
pub(super) struct PendingResponse(oneshot::Receiver<SftpResponse>);

/// A file or a folder that is open at the server. It is closed when the handle is dropped.
pub(super) struct Handle {
    pub connection: Arc<SftpConnection>,
    name: Bytes,
    is_closed: bool,
}

impl SftpConnection {
    pub async fn open(login: &SshLogin) -> Result<Self, PlaceError> {
        let mut ssh =
            login.start().map_err(|error| PlaceError::Failed(format!("can't start ssh: {error}")))?;
        let Some(mut input) = ssh.process.stdin.take() else { return Err(no_pipes()) };
        let Some(output) = ssh.process.stdout.take() else { return Err(no_pipes()) };
        let Some(log) = ssh.process.stderr.take() else { return Err(no_pipes()) };
        let mut output = BufReader::new(output);

        // The server's first packet lists its extensions.
        let greeting = with_timeout(RESPONSE_TIMEOUT, async {
            input.write_all(&INIT).await.map_err(connection_lost)?;
            read_packet(&mut output).await
        });
        let mut version = match greeting.await {
            Err(PlaceError::Unreachable(_)) => return Err(exit_reason(log).await),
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
        let write_permits = Arc::new(Semaphore::new(CONCURRENT_WRITES_MAX));
        Ok(Self { _task: JoinSet::from_iter([task]), outgoing, requests, write_permits, extensions })
    }

    pub fn is_open(&self) -> bool {
        self.requests.lock().ended.is_none() && !self.outgoing.is_closed()
    }

    pub fn offers(&self, extension: &str) -> bool {
        self.extensions.iter().any(|name| name == extension)
    }

    pub async fn call(&self, request: Request) -> Result<SftpResponse, PlaceError> {
        self.call_for_more(request).await?.ok_or_else(malformed)
    }

    /// Sends a request that reads from a file or a folder. Returns `None` at its end.
    pub async fn call_for_more(&self, request: Request) -> Result<Option<SftpResponse>, PlaceError> {
        self.wait_for(self.send(request, None)).await
    }

    /// Sends a write once it is this upload's turn.
    pub async fn send_write(&self, request: Request) -> Result<PendingResponse, PlaceError> {
        let permit = self.write_permits.clone().acquire_owned().await.map_err(PlaceError::failed)?;
        Ok(self.send(request, Some(permit)))
    }

    pub async fn wait_for(
        &self,
        PendingResponse(receiver): PendingResponse,
    ) -> Result<Option<SftpResponse>, PlaceError> {
        match receiver.await {
            Ok(response) => response.checked(),
            Err(_) => Err(self.requests.lock().ended.clone().unwrap_or_else(malformed)),
        }
    }

    fn send(&self, request: Request, write_permit: Option<OwnedSemaphorePermit>) -> PendingResponse {
        let (sender, receiver) = oneshot::channel();
        let mut requests = self.requests.lock();
        let id = requests.last_id.wrapping_add(1);
        requests.last_id = id;

        // On a connection that has ended, the sender is dropped, which notifies the caller.
        if requests.ended.is_none() && self.outgoing.send(request.into_packet(id)).is_ok() {
            requests.waiting.insert(id, Waiter { sender, _write_permit: write_permit });
        }
        PendingResponse(receiver)
    }

    /// Sends a request that opens a file or a folder.
    pub async fn handle(self: &Arc<Self>, request: Request) -> Result<Handle, PlaceError> {
        let name = self.call(request).await?.string()?;
        Ok(Handle { connection: self.clone(), name, is_closed: false })
    }
}

impl Handle {
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Begins a request about this file or folder.
    pub fn request(&self, operation: Operation) -> Request {
        Request::new(operation).string(&self.name)
    }

    /// Closes the handle. A server may report only now that it could not write.
    pub async fn close(mut self) -> Result<(), PlaceError> {
        self.is_closed = true;
        self.connection.call(self.request(Operation::Close)).await.map(drop)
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
            input.write_all(&packet).await.map_err(connection_lost)?;
        }
        Ok(())
    };
    // ssh would block on a full pipe.
    let emptying_log =
        async { tokio::io::copy(&mut log, &mut tokio::io::sink()).await.map_err(connection_lost) };
    let ended = tokio::try_join!(sending, emptying_log, deliver_responses(&mut output, &requests));

    let mut requests = requests.lock();
    requests.ended = ended.err();
    requests.waiting.clear();
}

/// Passes each response to the task that waits for it. Returns only with an error.
async fn deliver_responses(
    output: &mut BufReader<ChildStdout>,
    requests: &Mutex<OpenRequests>,
) -> Result<(), PlaceError> {
    let mut owed_since = Instant::now();
    loop {
        if timeout(TIMEOUT_CHECK_INTERVAL, output.fill_buf()).await.is_ok() {
            let response = with_timeout(RESPONSE_TIMEOUT, read_packet(output)).await?;
            let waiter = requests.lock().waiting.remove(&response.id).ok_or_else(malformed)?;
            let _nobody_waits = waiter.sender.send(response);
            owed_since = Instant::now();
        } else if requests.lock().waiting.is_empty() {
            owed_since = Instant::now();
        } else if owed_since.elapsed() >= RESPONSE_TIMEOUT {
            return Err(PlaceError::Silent(RESPONSE_TIMEOUT.as_secs()));
        }
    }
}

async fn read_packet(output: &mut BufReader<ChildStdout>) -> Result<SftpResponse, PlaceError> {
    let length = output.read_u32().await.map_err(connection_lost)?;
    if length > PACKET_MAX {
        return Err(malformed());
    }

    let mut packet = vec![0; length as usize];
    output.read_exact(&mut packet).await.map_err(connection_lost)?;
    SftpResponse::parse(packet.into())
}

fn connection_lost(_: std::io::Error) -> PlaceError {
    PlaceError::Unreachable("connection lost".into())
}

fn no_pipes() -> PlaceError {
    PlaceError::failed("ssh has no pipes")
}

/// Returns why an `ssh` that has closed its pipes has not connected.
async fn exit_reason(log: ChildStderr) -> PlaceError {
    let mut printed = Vec::new();
    let mut log = log.take(PACKET_MAX.into());
    let read = with_timeout(RESPONSE_TIMEOUT, async {
        log.read_to_end(&mut printed).await.map_err(connection_lost)
    })
    .await;
    match read {
        Ok(_) => ssh::explain(&String::from_utf8_lossy(&printed)),
        Err(error) => error,
    }
}
