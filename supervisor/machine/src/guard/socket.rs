//! The guard's socket: reads calls, passes them to the owner loop, writes the replies.

use super::protocol::{Call, GuardReply, LINE_MAX};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::durable_file::remove_if_there;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// The most connections at once: the daemon's, and a few for people.
const CONNECTIONS_MAX: usize = 16;

/// A connection that is silent for this long is closed: the daemon sends something several times a second, and must
/// always be able to connect.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the caller may take to accept a reply.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// A call, and the channel for its reply.
pub type PendingCall = (Call, oneshot::Sender<GuardReply>);

/// Listens on a socket that only root may use. Replaces the socket of an earlier guard.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    remove_if_there(path)?;
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Accepts connections until the owner loop is gone.
pub async fn accept(listener: UnixListener, calls: mpsc::Sender<PendingCall>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => {
                let calls = calls.clone();
                tokio::spawn(async move {
                    if let Err(e) = serve(stream, &calls).await {
                        tracing::debug!(error = %e, "a connection to the guard was lost");
                    }
                    drop(permit);
                });
            }
            Err(e) => {
                tracing::warn!(error = %e, "can't accept a connection on the guard's socket");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve(stream: UnixStream, calls: &mpsc::Sender<PendingCall>) -> io::Result<()> {
    let (read, mut write) = stream.into_split();
    let mut read = BufReader::new(read);
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut read).take(LINE_MAX);
        let count = timeout(IDLE_TIMEOUT, limited.read_until(b'\n', &mut line)).await??;
        if count == 0 {
            return Ok(());
        }

        let is_complete = line.last() == Some(&b'\n');
        let reply = match serde_json::from_slice::<Call>(&line) {
            Ok(call) => {
                let (send, receive) = oneshot::channel();
                let sent = calls.send((call, send)).await;
                sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
                receive.await.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?
            }
            Err(e) => GuardReply::Refused { reason: format!("invalid request: {e}") },
        };

        let mut encoded = serde_json::to_vec(&reply)?;
        encoded.push(b'\n');
        timeout(WRITE_TIMEOUT, write.write_all(&encoded)).await??;

        // The rest of a line that is too long would be read as calls.
        if !is_complete {
            return Ok(());
        }
    }
}
