//! A child of the daemon that calls `syncfs` for it. A thread in that call can't be killed while its volume is paused. In
//! the daemon it would keep the next daemon from starting, which may be the only one that can end the pause.
//!
//! One process serves all volumes, with a thread for each request. It has no descriptor of the daemon's but its end of
//! a socket pair, and ends when the other end is closed.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use thermidor_volume::file_system::FileSystem;
use thermidor_volume::loop_device::VolumePaths;
use tokio::sync::oneshot;
use tracing::warn;

/// The process starts with the first request, and again with the first one after its end.
static CONNECTION: Mutex<Option<Connection>> = Mutex::new(None);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Task {
    WriteBack,
    /// Takes as long as a program's write and fsync would, but changes nothing.
    TestWriting,
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    id: u64,
    volume_dir: PathBuf,
    task: Task,
}

#[derive(Debug, Serialize, Deserialize)]
struct Response {
    id: u64,
    error: Option<String>,
}

/// Has the process do a task on a volume. A volume that is not mounted has nothing in memory, and is skipped.
pub(super) async fn request(volume: VolumePaths, task: Task) -> io::Result<()> {
    let send = move || -> io::Result<_> {
        if FileSystem::open(&volume)?.is_none() {
            return Ok(None);
        }

        let mut known = CONNECTION.lock();
        let connection = match known.take().filter(Connection::is_open) {
            Some(open) => open,
            None => start()?,
        };
        known.insert(connection).send(volume.dir, task).map(Some)
    };

    match tokio::task::spawn_blocking(send).await?? {
        Some(response) => outcome(response).await,
        None => Ok(()),
    }
}

async fn outcome(response: oneshot::Receiver<Response>) -> io::Result<()> {
    let response = response.await.map_err(|_| process_ended_error())?;
    match response.error {
        Some(error) => Err(io::Error::other(error)),
        None => Ok(()),
    }
}

fn process_ended_error() -> io::Error {
    io::Error::other("the write-back process has ended")
}

fn start() -> io::Result<Connection> {
    let (ours, theirs) = UnixStream::pair()?;
    let mut child = Command::new("/proc/self/exe")
        .arg0("thermidor")
        .arg("write-back-process")
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    Connection::new(ours, move || match child.wait() {
        Ok(status) => warn!("the write-back process has ended: {status}"),
        Err(e) => warn!("can't wait for the write-back process: {e}"),
    })
}

/// The callers that wait for a response, by the request's id, or `None` if the process has ended.
type Waiting = Option<BTreeMap<u64, oneshot::Sender<Response>>>;

/// The daemon's end of the socket pair.
struct Connection {
    socket: UnixStream,
    waiting: Arc<Mutex<Waiting>>,
    last_id: u64,
}

impl Connection {
    fn new(socket: UnixStream, at_end: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let waiting = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let responses = socket.try_clone()?;
        let shared = waiting.clone();
        std::thread::Builder::new().name("write-back".into()).spawn(move || {
            if let Err(e) = deliver_responses(&responses, &shared).and(responses.shutdown(Shutdown::Both)) {
                warn!("can't read the answers of the write-back process: {e}");
            }
            *shared.lock() = None;
            at_end();
        })?;
        Ok(Self { socket, waiting, last_id: 0 })
    }

    fn is_open(&self) -> bool {
        self.waiting.lock().is_some()
    }

    fn send(&mut self, volume_dir: PathBuf, task: Task) -> io::Result<oneshot::Receiver<Response>> {
        self.last_id += 1;
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().as_mut().ok_or_else(process_ended_error)?.insert(self.last_id, sender);
        write_line(&self.socket, &Request { id: self.last_id, volume_dir, task })?;
        Ok(receiver)
    }
}

fn deliver_responses(socket: &UnixStream, waiting: &Mutex<Waiting>) -> io::Result<()> {
    for line in BufReader::new(socket).lines() {
        let response: Response = serde_json::from_str(&line?)?;
        if let Some(sender) = waiting.lock().as_mut().and_then(|waiting| waiting.remove(&response.id)) {
            // The caller may have stopped waiting.
            let _ = sender.send(response);
        }
    }
    Ok(())
}

fn write_line(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

/// The process itself. Its standard input is the socket.
pub fn run() -> io::Result<()> {
    serve(&UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?), carry_out)
}

/// Returns when the daemon has ended, without waiting for the requests that are under way.
fn serve(socket: &UnixStream, carry_out: fn(Request) -> io::Result<()>) -> io::Result<()> {
    let responses = Arc::new(Mutex::new(socket.try_clone()?));
    for line in BufReader::new(socket).lines() {
        let request: Request = serde_json::from_str(&line?)?;
        let responses = responses.clone();
        // An answer can't be written only if the daemon has ended, which ends this loop too.
        std::thread::Builder::new().spawn(move || {
            let response =
                Response { id: request.id, error: carry_out(request).err().map(|e| e.to_string()) };
            write_line(&responses.lock(), &response)
        })?;
    }
    Ok(())
}

fn carry_out(request: Request) -> io::Result<()> {
    let Some(file_system) = FileSystem::open(&VolumePaths { dir: request.volume_dir })? else {
        return Ok(());
    };
    if matches!(request.task, Task::TestWriting) {
        file_system.wait_until_writable()?;
    }
    file_system.write_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hang_fail_or_succeed(request: Request) -> io::Result<()> {
        while request.volume_dir.ends_with("paused") {
            std::thread::park();
        }
        if request.volume_dir.ends_with("broken") { Err(io::Error::other("no disk")) } else { Ok(()) }
    }

    #[tokio::test]
    async fn a_volume_that_hangs_delays_neither_other_answers_nor_the_end() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let process = std::thread::spawn(move || serve(&theirs, hang_fail_or_succeed));
        let mut connection = Connection::new(ours, || {}).unwrap();
        let [paused, broken, sound] =
            ["paused", "broken", "sound"].map(|dir| connection.send(dir.into(), Task::WriteBack).unwrap());
        outcome(sound).await.unwrap();
        assert_eq!(outcome(broken).await.unwrap_err().to_string(), "no disk");

        connection.socket.shutdown(Shutdown::Both).unwrap();
        process.join().unwrap().unwrap();
        assert_eq!(outcome(paused).await.unwrap_err().to_string(), process_ended_error().to_string());
        assert!(!connection.is_open());
    }
}
