//! The checks that each chunk of a session must pass before it is sent. The session's lease must be held, and an app's
//! reply must wait until the app's earlier writes are on the replicas (see [`ReplyHold`]).

use super::reply_hold::ReplyHold;
use super::session_registry::{Leases, SessionGuard};
use std::io;
use thermidor_fence::lease_page::Standing;
use tokio::net::TcpStream;

/// The kind of the errors after which a session is reset.
pub const CUT: io::ErrorKind = io::ErrorKind::PermissionDenied;

/// The checks of one direction of a session.
#[derive(Clone, Copy)]
pub struct Checkpoint<'a> {
    session: &'a SessionGuard,
    leases: &'a Leases,
    role: Role<'a>,
}

#[derive(Clone, Copy)]
enum Role<'a> {
    Unheld,
    Requests(&'a ReplyHold<'a>),
    Replies(&'a ReplyHold<'a>),
}

impl<'a> Checkpoint<'a> {
    /// Returns the checkpoint for the client's bytes, and the checkpoint for the service's bytes.
    pub fn both_ways(
        session: &'a SessionGuard,
        leases: &'a Leases,
        hold: Option<&'a ReplyHold<'a>>,
    ) -> [Self; 2] {
        let roles = match hold {
            Some(hold) => [Role::Requests(hold), Role::Replies(hold)],
            None => [Role::Unheld; 2],
        };
        roles.map(|role| Self { session, leases, role })
    }

    /// Returns once a chunk that has just been read from `source` waits for nothing but the lease. An empty chunk is
    /// the end of the stream.
    pub async fn admit(self, chunk: &[u8], source: Option<&TcpStream>) -> io::Result<()> {
        if let Role::Requests(hold) = self.role
            && !chunk.is_empty()
        {
            hold.record_request(Some(chunk));
        }
        self.hold_reply(chunk.len(), source).await
    }

    /// Like [`admit`](Self::admit), for a chunk that is in a pipe.
    pub async fn admit_spliced(self, length: usize, source: &TcpStream) -> io::Result<()> {
        if let Role::Requests(hold) = self.role {
            hold.record_request(None);
        }
        self.hold_reply(length, Some(source)).await
    }

    async fn hold_reply(self, length: usize, source: Option<&TcpStream>) -> io::Result<()> {
        match self.role {
            Role::Replies(hold) if hold.holds(length) => {
                // Writing back a paused volume would hang, and keep this process from ending.
                self.wait_until_open().await?;
                hold.wait(source).await.map_err(|e| io::Error::new(CUT, e))
            }
            _ => Ok(()),
        }
    }

    /// Whether bytes may be sent at this moment. Returns `false` if the session is paused, and fails if it has ended.
    pub fn is_open(self) -> io::Result<bool> {
        match self.session.standing(self.leases) {
            Standing::Held { .. } => Ok(true),
            Standing::Paused { .. } => Ok(false),
            Standing::Ended => Err(CUT.into()),
        }
    }

    pub async fn wait_until_open(self) -> io::Result<()> {
        while !self.is_open()? {
            // The future is boxed, so that the tasks of all sessions need no room for it.
            Box::pin(self.session.wait_while_paused(self.leases)).await;
        }
        Ok(())
    }

    /// Records that this direction has passed the end of its stream on.
    pub fn finish(self) {
        if let Role::Replies(hold) = self.role {
            hold.finish();
        }
    }
}
