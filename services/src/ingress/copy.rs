//! Copies bytes both ways between two streams, half-closed ones included, while the session's lease is held.

use super::session_registry::{Leases, SessionGuard};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Size of a chunk, bytes: what is in flight per direction and session.
const CHUNK: usize = 16 << 10;

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEnd {
    /// Both sides have finished, or one broke off.
    Closed,
    /// The lease ended, or a newer epoch began.
    Cut,
}

/// Copies until both directions are done or the session is cut.
pub async fn copy_both_ways<A, B>(a: &mut A, b: &mut B, seat: &SessionGuard, leases: &Leases) -> SessionEnd
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let (mut a_read, mut a_write) = tokio::io::split(a);
    let (mut b_read, mut b_write) = tokio::io::split(b);
    let forth = flow(&mut a_read, &mut b_write, seat, leases);
    let back = flow(&mut b_read, &mut a_write, seat, leases);
    let both = async { tokio::try_join!(forth, back) };
    tokio::select! {
        biased;
        () = seat.wait_for_cut() => SessionEnd::Cut,
        done = both => match done {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => SessionEnd::Cut,
            Ok(_) | Err(_) => SessionEnd::Closed,
        },
    }
}

async fn flow<R, W>(from: &mut R, to: &mut W, seat: &SessionGuard, leases: &Leases) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut chunk = vec![0; CHUNK];
    loop {
        let count = from.read(&mut chunk).await?;
        if !seat.open(leases) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&chunk[..count]).await?;
        to.flush().await?;
    }
}
