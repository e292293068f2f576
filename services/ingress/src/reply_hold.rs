//! Holds an app's replies until its earlier writes are on the replicas, so that a client is never told of something
//! that a power cut could undo. A connection that has only requested downloads is exempt.

use super::reply_locks::ReplyLock;
use super::routes::{HeldVolume, Routes};
use super::session_registry::SessionLease;
use super::shared::Shared;
use super::write_barrier::RoundEnd;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::time::Instant;
use tokio::net::TcpStream;

/// What a client has sent so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Requests {
    #[default]
    Nothing,
    OnlyDownloads,
    /// This is final: the ingress does not follow the protocol, so it can't tell where the next request begins.
    Other,
}

#[derive(Default)]
struct HoldState {
    requests: Requests,
    /// How many of the app's next bytes had arrived before the last round began. The end of the stream counts as one.
    cleared: usize,
    locks: Vec<ReplyLock>,
}

/// The hold of one session with a container on this radiator.
pub struct ReplyHold<'a> {
    shared: &'a Shared,
    lease: &'a SessionLease,
    began: Instant,
    state: Mutex<HoldState>,
}

impl<'a> ReplyHold<'a> {
    /// Returns `None` if this radiator holds no replies of that session.
    pub fn of(shared: &'a Shared, lease: &'a SessionLease) -> Option<Self> {
        let is_held = lease.needs_lease && shared.table.borrow().held_volumes.contains_key(&lease.service);
        is_held.then(|| Self { shared, lease, began: Instant::now(), state: Mutex::default() })
    }

    /// Records a client's chunk before the app gets it. `chunk` is `None` if it is spliced, and so can't be read.
    pub fn record_request(&self, chunk: Option<&[u8]>) {
        let mut state = self.state.lock();
        if state.requests == Requests::Other {
            return;
        }
        if chunk.is_some_and(is_download_request) {
            state.requests = Requests::OnlyDownloads;
            return;
        }

        state.requests = Requests::Other;
        let routes = self.shared.routes();
        let volumes = routes.held_volumes.get(&self.lease.service).into_iter().flatten();
        for volume in volumes.filter(|volume| volume.is_required) {
            match ReplyLock::take(&self.shared.run_dir, volume.name.as_str()) {
                Ok(lock) => state.locks.push(lock),
                Err(e) => tracing::debug!(error = %e, "a move will not wait for the replies of a session"),
            }
        }
    }

    /// Releases the locks once all of the app's output has been passed on. Its volumes may be detached now.
    pub fn finish(&self) {
        self.state.lock().locks.clear();
    }

    /// Counts `length` bytes of the app, or with 0 the end of its stream. Returns whether they must
    /// [`wait`](Self::wait).
    pub fn holds(&self, length: usize) -> bool {
        let mut state = self.state.lock();
        let still_cleared = state.cleared.checked_sub(length.max(1));
        state.cleared = still_cleared.unwrap_or(0);
        still_cleared.is_none() && state.requests != Requests::OnlyDownloads
    }

    /// Returns once the replicas have all that the app has written by now. That also clears what waits at its socket.
    pub async fn wait(&self, app: Option<&TcpStream>) -> io::Result<()> {
        let arrived = match app {
            Some(socket) => arrived_bytes(socket)?,
            None => 0,
        };
        let routes = self.shared.routes();
        let volumes = self.volumes(&routes)?;

        // The rounds of all volumes run side by side.
        let mut rounds = Vec::with_capacity(volumes.len());
        for volume in volumes {
            rounds.push((volume, self.shared.barriers.join_next_round(&volume.mountpoint)?));
        }
        for (HeldVolume { mountpoint, is_required, .. }, round) in rounds {
            match round.await {
                Ok(RoundEnd::Written) => {}
                Ok(RoundEnd::NotMounted) if !is_required => {}
                // A neighbour that had failed already takes no writes, so this session has lost none there.
                Ok(RoundEnd::Failed)
                    if !is_required && self.shared.barriers.has_failed_before(mountpoint, self.began) => {}
                _ => return Err(io::Error::other("a volume could not be written back")),
            }
        }

        self.state.lock().cleared = arrived;
        Ok(())
    }

    /// The volumes are looked up each time, because a proxy's session may outlast changes of the apps behind it.
    fn volumes<'r>(&self, routes: &'r Routes) -> io::Result<&'r [HeldVolume]> {
        let SessionLease { service, epoch, .. } = self.lease;
        if routes.service(service).is_none_or(|route| route.epoch != *epoch) {
            return Err(io::Error::other("the session's epoch is over"));
        }
        Ok(routes.held_volumes.get(service).map(Vec::as_slice).unwrap_or_default())
    }
}

/// Returns how many bytes wait at a socket, or `usize::MAX` if everything has arrived, including the end of the
/// stream.
fn arrived_bytes(socket: &TcpStream) -> io::Result<usize> {
    let mut ended = [PollFd::new(socket, PollFlags::RDHUP)];
    rustix::io::retry_on_intr(|| poll(&mut ended, Some(&Timespec::default())))?;
    if ended[0].revents().contains(PollFlags::RDHUP) {
        return Ok(usize::MAX);
    }
    Ok(rustix::io::ioctl_fionread(socket)? as usize)
}

/// Whether a chunk is exactly one complete head of a GET or HEAD request.
fn is_download_request(chunk: &[u8]) -> bool {
    let Some(head) = chunk.strip_suffix(b"\r\n\r\n") else { return false };
    if !head.starts_with(b"GET ") && !head.starts_with(b"HEAD ") {
        return false;
    }

    // Servers also take a bare line feed for the end of a line.
    let mut lines = head.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let is_http =
        lines.next().is_some_and(|line| line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0"));
    is_http && lines.all(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_complete_get_or_head_is_a_download() {
        for (chunk, wanted) in [
            ("GET /a.jpg HTTP/1.1\r\nHost: photos.lan\r\nRange: bytes=5-\r\n\r\n", true),
            ("HEAD / HTTP/1.0\r\n\r\n", true),
            ("PUT /a HTTP/1.1\r\nContent-Length: 0\r\n\r\n", false),
            ("GET / HTTP/1.1\r\nHost: a\r\n", false),
            ("GET / HTTP/1.1\r\n\r\nDELETE /a HTTP/1.1\r\n\r\n", false),
            ("GET / HTTP/1.1\n\nDELETE /a HTTP/1.1\r\n\r\n", false),
            ("GET / HTTP/1.1\r\nContent-Length: 1\r\n\r\nx", false),
            ("GET key\r\nSET key 1\r\n\r\n", false),
            ("PRI * HTTP/2.0\r\n\r\n", false),
            ("SSH-2.0-OpenSSH_9.2\r\n", false),
        ] {
            assert_eq!(is_download_request(chunk.as_bytes()), wanted, "{chunk:?}");
        }
    }
}
