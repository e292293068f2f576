//! Passes bytes both ways between two streams, half-closed ones included, while the session's lease is held.

use super::rare_event::rare_event;
use super::session_registry::{Leases, SessionGuard};
use super::splice_pipes::SplicePipes;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

/// The most bytes that are copied at once between plain sockets; more are spliced.
const CHUNK: usize = 16 << 10;
/// The same with TLS. Each write passes the whole network stack, so it should fill the kernel's largest packet.
const TLS_CHUNK: usize = 64 << 10;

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
    let check = || check_open(seat, leases);
    let forth = flow(&mut a_read, &mut b_write, &check);
    let back = flow(&mut b_read, &mut a_write, &check);
    until_cut(seat, forth, back).await
}

/// The same between two sockets without TLS, where bulk data is spliced. The caller must close both afterwards: only
/// that passes on the end of the direction that finishes last.
pub async fn splice_both_ways(
    a: &mut TcpStream,
    b: &mut TcpStream,
    seat: &SessionGuard,
    leases: &Leases,
    pipes: &SplicePipes,
) -> SessionEnd {
    let ((a_read, a_write), (b_read, b_write)) = (a.split(), b.split());
    let check = || check_open(seat, leases);
    let is_half_closed = AtomicBool::new(false);
    let forth = flow_with_pipes(a_read, b_write, pipes, &is_half_closed, &check);
    let back = flow_with_pipes(b_read, a_write, pipes, &is_half_closed, &check);
    until_cut(seat, forth, back).await
}

fn check_open(seat: &SessionGuard, leases: &Leases) -> io::Result<()> {
    if seat.open(leases) { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}

async fn until_cut(
    seat: &SessionGuard,
    forth: impl Future<Output = io::Result<()>>,
    back: impl Future<Output = io::Result<()>>,
) -> SessionEnd {
    let both = async { tokio::try_join!(forth, back) };
    tokio::select! {
        biased;
        () = rare_event(seat.wait_for_cut()) => SessionEnd::Cut,
        done = both => match done {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => SessionEnd::Cut,
            Ok(_) | Err(_) => SessionEnd::Closed,
        },
    }
}

async fn flow<R, W>(from: &mut R, to: &mut W, check: &impl Fn() -> io::Result<()>) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    while copy_chunk::<TLS_CHUNK, _, _>(from, to, check).await? > 0 {}
    to.shutdown().await
}

/// Splices for as long as chunks are large. Small ones are copied, which takes fewer system calls.
async fn flow_with_pipes(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    pipes: &SplicePipes,
    is_half_closed: &AtomicBool,
    check: &impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    loop {
        let mut length = copy_chunk::<CHUNK, _, _>(&mut from, &mut to, check).await?;
        if length == 0 {
            let is_last = is_half_closed.swap(true, Ordering::Relaxed);
            return if is_last { Ok(()) } else { to.shutdown().await };
        }
        while length >= CHUNK {
            let Some(chunk) = pipes.receive(from.as_ref()).await? else { break };
            length = pipes.send(chunk, to.as_ref(), check).await?;
        }
    }
}

/// Passes one chunk on and returns its length; 0: the stream has ended, and that may be passed on.
async fn copy_chunk<const MAX: usize, R, W>(
    from: &mut R,
    to: &mut W,
    check: &impl Fn() -> io::Result<()>,
) -> io::Result<usize>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let chunk = read_chunk::<MAX, R>(from).await?;
    check()?;
    if !chunk.is_empty() {
        to.write_all(&chunk).await?;
        to.flush().await?;
    }
    Ok(chunk.len())
}

/// Reads up to `MAX` bytes; none at the end of the stream.
pub async fn read_chunk<const MAX: usize, R: AsyncRead + Unpin>(from: &mut R) -> io::Result<Vec<u8>> {
    // Into the thread's stack, so that a silent session has no buffer.
    let read = poll_fn(|context| {
        let mut space = [const { MaybeUninit::<u8>::uninit() }; MAX];
        let mut buffer = ReadBuf::uninit(&mut space);
        let read = Pin::new(&mut *from).poll_read(context, &mut buffer);
        read.map_ok(|()| buffer.filled().to_vec())
    });
    read.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};

    /// Two chunks and a little: it fits into a socket that nobody reads yet.
    const SENT: usize = 2 * CHUNK + 100;

    async fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_send_buffer_size(1 << 20).unwrap();
        let near = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    /// A socket at which these bytes have arrived, and its other end.
    async fn arrived(bytes: &[u8]) -> (TcpStream, TcpStream) {
        let (mut sender, from) = connected().await;
        sender.write_all(bytes).await.unwrap();
        while from.peek(&mut vec![0; bytes.len()]).await.unwrap() < bytes.len() {
            tokio::task::yield_now().await;
        }
        (from, sender)
    }

    /// What comes out of a flow whose lease ends after so many checks, and how many checks it made.
    async fn pass(mut from: TcpStream, pipes: &SplicePipes, allowed: usize) -> (Vec<u8>, usize) {
        let (mut to, mut receiver) = connected().await;
        let (checks, mut received) = (Cell::new(0), Vec::new());
        let check = || {
            checks.set(checks.get() + 1);
            if checks.get() <= allowed { Ok(()) } else { Err(io::Error::other("the lease has ended")) }
        };
        let flowing = async {
            let is_half_closed = AtomicBool::new(false);
            let flowed = flow_with_pipes(from.split().0, to.split().1, pipes, &is_half_closed, &check).await;
            assert_eq!(flowed.is_ok(), checks.get() <= allowed, "{flowed:?}");
            drop(to);
        };
        let ((), read) = tokio::join!(flowing, receiver.read_to_end(&mut received));
        read.unwrap();
        (received, checks.get())
    }

    #[tokio::test]
    async fn bulk_data_is_spliced_in_larger_chunks_and_copied_when_no_pipe_is_free() {
        let sent: Vec<u8> = (0..SENT).map(|n| (n % 251) as u8).collect();
        // The end of the stream is checked too.
        for (pipes, checks) in [(1, 3), (0, 4)] {
            let (from, _) = arrived(&sent).await;
            assert_eq!(pass(from, &SplicePipes::new(pipes), usize::MAX).await, (sent.clone(), checks));
        }
    }

    #[tokio::test]
    async fn what_a_cut_session_leaves_in_a_pipe_reaches_nobody() {
        let pipes = SplicePipes::new(1);
        let (from, _) = arrived(&[1; SENT]).await;
        assert_eq!(pass(from, &pipes, 1).await, (vec![1; CHUNK], 2));
        let (from, _) = arrived(&[2; SENT]).await;
        assert_eq!(pass(from, &pipes, usize::MAX).await, (vec![2; SENT], 3), "through a new pipe");
    }

    #[tokio::test]
    async fn an_urgent_byte_does_not_end_a_spliced_stream() {
        let (from, mut sender) = arrived(&[1; SENT]).await;
        socket2::SockRef::from(&sender).send_out_of_band(b"!").unwrap();
        sender.write_all(b"more").await.unwrap();
        sender.shutdown().await.unwrap();
        let (received, _) = pass(from, &SplicePipes::new(1), usize::MAX).await;
        assert_eq!(&received[SENT..], b"more");
    }

    #[tokio::test]
    async fn a_stream_that_fills_the_sockets_arrives_whole() {
        let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(40_000);
        let ((mut sender, from), pipes) = (connected().await, SplicePipes::new(1));
        let sending = async {
            sender.write_all(&sent).await.unwrap();
            sender.shutdown().await.unwrap();
        };
        let ((), (received, _)) = tokio::join!(sending, pass(from, &pipes, usize::MAX));
        assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    }
}
