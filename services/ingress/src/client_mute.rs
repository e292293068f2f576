//! Keeps the kernel from sending a session's backlog while its lease is paused: another radiator may serve by then.
//! The client's socket gets a mark, and the firewall drops the data of marked sockets.

use super::copy::SessionEnd;
use super::rare_event::rare_event;
use super::session_registry::{Leases, SessionGuard};
use socket2::SockRef;
use std::convert::Infallible;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use thermidor_network::MUTE_MARK;
use tokio::net::TcpStream;

/// Mutes a client's socket, and must not outlive it. It can't borrow the socket, because TLS and the halves of a
/// stream borrow it exclusively, and a duplicate would double the descriptors of all clients.
pub(super) struct ClientMute {
    socket: RawFd,
    is_muted: bool,
}

impl ClientMute {
    pub fn of(client: &TcpStream) -> Self {
        Self { socket: client.as_raw_fd(), is_muted: false }
    }

    /// Mutes the client during each pause, until `passing` ends.
    pub async fn during(
        mut self,
        session: &SessionGuard,
        leases: &Leases,
        passing: impl Future<Output = SessionEnd>,
    ) -> SessionEnd {
        let end = tokio::select! {
            biased;
            failed = rare_event(self.follow_pauses(session)) => {
                let Err(e) = failed;
                tracing::warn!(error = %e, "cut a session, because its socket can't be paused or resumed");
                SessionEnd::Cut
            }
            end = passing => end,
        };

        // Nobody could change the mark after the socket is closed.
        let may_close = end == SessionEnd::Closed && (!self.is_muted || session.is_open(leases));
        if may_close && self.set_muted(false).is_ok() { SessionEnd::Closed } else { SessionEnd::Cut }
    }

    async fn follow_pauses(&mut self, session: &SessionGuard) -> io::Result<Infallible> {
        let mut pauses = session.pauses();
        loop {
            let is_paused = *pauses.borrow_and_update();
            self.set_muted(is_paused)?;
            if pauses.changed().await.is_err() {
                // The session is being cut.
                return std::future::pending().await;
            }
        }
    }

    fn set_muted(&mut self, is_muted: bool) -> io::Result<()> {
        if is_muted == self.is_muted {
            return Ok(());
        }

        // SAFETY: the functions that make a `ClientMute` borrow its socket for longer than it lives.
        #[allow(unsafe_code)]
        let descriptor = unsafe { BorrowedFd::borrow_raw(self.socket) };
        let socket = SockRef::from(&descriptor);

        socket.set_mark(if is_muted { MUTE_MARK } else { 0 })?;
        self.is_muted = is_muted;

        // This sends the backlog at once. TCP's own timer has backed off, to as much as two minutes.
        if is_muted { Ok(()) } else { socket.set_tcp_nodelay(true) }
    }
}
