//! The ingress's sign of life: a file in which it records the time whenever its main loop and its threads have had a
//! turn. The file stays open, so that a beat wakes nobody who watches the run folder.

use super::session_threads::SessionThreads;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::slowness;
use tokio::task::JoinHandle;

const HEARTBEAT_FILE: &str = "ingress.beat";

/// The shortest time between two beats. The main loop has a turn at least every second.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// After so long without a beat, the ingress is reported as silent.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);

/// What `status` and `doctor` show when the heartbeat is overdue.
pub const SILENT_INGRESS: &str = "the ingress does not answer, so clients get no answer here; if this stays, the \
                                  machine is overloaded or its disk hangs";

/// When an ingress last showed that it works, in nanoseconds of CLOCK_BOOTTIME.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastBeat(pub u64);

impl LastBeat {
    /// Reads the last beat of a process. Returns `None` if it has written none, because it has just started.
    pub fn of(run_dir: &Path, pid: i32) -> Option<Self> {
        let text = std::fs::read_to_string(run_dir.join(HEARTBEAT_FILE)).ok()?;
        let (writer, at_ns) = text.trim_end().split_once(' ')?;
        (writer.parse() == Ok(pid)).then_some(Self(at_ns.parse().ok()?))
    }

    pub fn is_overdue(self) -> bool {
        Duration::from_nanos(boottime_ns().saturating_sub(self.0))
            > slowness::stretched_less(HEARTBEAT_TIMEOUT)
    }
}

pub struct Heartbeat {
    path: PathBuf,
    file: Option<File>,
    /// When the threads were last asked to take a turn, and their turns.
    requested_turns: Option<(Instant, Vec<JoinHandle<()>>)>,
    has_warned: bool,
}

impl Heartbeat {
    pub fn new(run_dir: &Path) -> Self {
        Self { path: run_dir.join(HEARTBEAT_FILE), file: None, requested_turns: None, has_warned: false }
    }

    /// Writes the time if every thread has had a turn since the last beat. It waits for none of them.
    pub fn beat(&mut self, threads: &SessionThreads) {
        if let Some((at, turns)) = &self.requested_turns
            && (at.elapsed() < HEARTBEAT_INTERVAL || !turns.iter().all(JoinHandle::is_finished))
        {
            return;
        }

        self.requested_turns = Some((Instant::now(), threads.request_turns()));
        let written = self.write();
        if let Err(e) = &written
            && !self.has_warned
        {
            tracing::warn!(error = %e, "can't write the heartbeat: nobody would notice if this ingress hung");
        }
        self.has_warned = written.is_err();
    }

    fn write(&mut self) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) if self.path.exists() => file,
            stale => {
                drop(stale);
                File::create(&self.path)?
            }
        };

        // All lines have the same length, so that each replaces the last one whole.
        let line = format!("{} {:020}\n", std::process::id(), boottime_ns());
        self.file.insert(file).write_all_at(line.as_bytes(), 0)
    }
}

/// The next program in this process has the same pid, and must not be judged by these beats.
impl Drop for Heartbeat {
    fn drop(&mut self) {
        if let Err(e) = remove_if_there(&self.path) {
            tracing::warn!(error = %e, "can't remove the heartbeat's file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::oneshot;
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn the_beats_stop_while_one_thread_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let ending = CancellationToken::new();
        let threads = SessionThreads::start(2, &ending);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket =
            async || TcpStream::connect(listener.local_addr().unwrap()).await.unwrap().into_std().unwrap();

        let (go_on, waits) = std::sync::mpsc::channel::<()>();
        let (notify, hangs) = oneshot::channel();
        // The first session goes to this thread, the second to the other one.
        threads.spawn(socket().await, |_| std::future::pending());
        threads.spawn(socket().await, |_| async move {
            notify.send(()).unwrap();
            waits.recv().unwrap();
        });
        hangs.await.unwrap();

        let pid = std::process::id() as i32;
        let mut heartbeat = Heartbeat::new(dir.path());
        let mut beat = async || {
            heartbeat.beat(&threads);
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            LastBeat::of(dir.path(), pid).unwrap()
        };
        let first = beat().await;
        assert_eq!([beat().await, beat().await], [first; 2]);

        go_on.send(()).unwrap();
        let next = async { while beat().await == first {} };
        tokio::time::timeout(Duration::from_secs(60), next).await.unwrap();
        assert_eq!(LastBeat::of(dir.path(), pid + 1), None, "it is not that of another process");

        drop(heartbeat);
        assert_eq!(LastBeat::of(dir.path(), pid), None);
        ending.cancel();
    }
}
