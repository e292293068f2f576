//! A short pause of a container, for a backup for example. The guard freezes it for as long as a connection to its
//! socket stays open, and until a time limit at most: a daemon that dies must not leave a service paused.
//!
//! The client sends one line with the limit in ms and the cgroup. The guard answers [`DONE`] or an error, and [`DONE`]
//! again if the client ends its side of the connection in time.

use super::check_path;
use super::freezer::stands_still;
use super::freezer_keeper::SharedReasons;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::slowness::stretched;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

/// The socket in the run folder.
pub(crate) const SOCKET_FILE: &str = "pause.sock";

const DONE: &str = "done\n";
const LINE_MAX: u64 = 8 << 10;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the processes may take to stand still: each first finishes what it does in the kernel.
const STILL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A paused container. It goes on when this is dropped, unless it has another reason to stand still.
pub struct PausedCgroup {
    cgroup: PathBuf,
    line: BufReader<UnixStream>,
}

impl PausedCgroup {
    /// Returns once every process in the cgroup stands still. They go on after `limit` at the latest.
    ///
    /// `guard_dir` is the guard's run folder. It is `None` for containers that no guard watches, which this process
    /// then freezes itself.
    pub async fn begin(guard_dir: Option<&Path>, cgroup: &Path, limit: Duration) -> io::Result<Self> {
        let mut pause = Self { cgroup: cgroup.to_owned(), line: BufReader::new(connect(guard_dir).await?) };
        let request = format!("{} {}\n", limit.as_millis(), cgroup.display());
        pause.line.write_all(request.as_bytes()).await?;
        match read_line(&mut pause.line).await?.as_str() {
            DONE => {}
            "" => return Err(io::Error::other("the guard has ended")),
            message => return Err(io::Error::other(message.trim_end())),
        }

        let still = async {
            while !stands_still(cgroup) {
                if !cgroup.exists() {
                    return false;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            true
        };
        if timeout(STILL_TIMEOUT, still).await != Ok(true) {
            pause.end().await?;
            return Err(io::Error::other("its processes could not be paused"));
        }
        Ok(pause)
    }

    /// Lets the container go on. Returns whether it was paused until now.
    pub async fn end(mut self) -> io::Result<bool> {
        // A container that was killed and started again is not frozen.
        let is_still = stands_still(&self.cgroup);
        self.line.shutdown().await?;
        Ok(read_line(&mut self.line).await? == DONE && is_still)
    }
}

async fn connect(guard_dir: Option<&Path>) -> io::Result<UnixStream> {
    let Some(dir) = guard_dir else {
        let (client, server) = UnixStream::pair()?;
        tokio::spawn(serve(server, SharedReasons::default()));
        return Ok(client);
    };
    let connected = UnixStream::connect(dir.join(SOCKET_FILE)).await;
    connected.map_err(|e| io::Error::other(format!("the guard does not answer: {e}")))
}

/// Returns an empty text if the other side has closed the connection.
async fn read_line(stream: &mut BufReader<UnixStream>) -> io::Result<String> {
    let mut line = String::new();
    timeout(stretched(RESPONSE_TIMEOUT), stream.take(LINE_MAX).read_line(&mut line)).await??;
    Ok(line)
}

/// Serves requests for pauses. This is the guard's side.
pub(crate) async fn accept(listener: UnixListener, reasons: SharedReasons) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(serve(stream, reasons.clone()))),
            Err(e) => {
                tracing::warn!("can't accept a request to pause a container: {e}");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn serve(stream: UnixStream, reasons: SharedReasons) {
    let mut stream = BufReader::new(stream);
    let response = match hold(&mut stream, &reasons).await {
        Ok(()) => DONE.to_owned(),
        Err(e) => format!("{e}\n"),
    };
    if let Err(e) = stream.write_all(response.as_bytes()).await {
        tracing::debug!("nobody waits for the end of a pause: {e}");
    }
}

/// Reads a request, and keeps its cgroup frozen until the client closes its side or the limit is reached.
async fn hold(stream: &mut BufReader<UnixStream>, reasons: &SharedReasons) -> io::Result<()> {
    let request = read_line(stream).await?;
    let (limit_ms, cgroup) = request.trim_end().split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    let limit = Duration::from_millis(limit_ms.parse().map_err(io::Error::other)?);
    let cgroup = Path::new(cgroup);
    check_path(cgroup).map_err(io::Error::other)?;

    reasons.lock().hold(cgroup)?;
    let until_closed = async {
        stream.write_all(DONE.as_bytes()).await?;
        stream.read(&mut [0]).await.map(drop)
    };
    let closed = timeout(limit, until_closed).await;
    reasons.lock().release(cgroup);
    closed?
}
