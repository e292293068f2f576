//! Passes bytes both ways between two streams, half-closed ones included, as far as their [`Checkpoint`]s allow.

use super::checkpoint::{CUT, Checkpoint};
use super::client_mute::ClientMute;
use super::connection::ByteStream;
use super::rare_event::rare_event;
use super::reply_hold::ReplyHold;
use super::session_registry::SessionGuard;
use super::shared::Shared;
use super::splice_pipes::SplicePipes;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

/// The most bytes that are copied at once between plain sockets; more are spliced.
const CHUNK_BYTES: usize = 16 << 10;
/// The most bytes that are copied at once with TLS. Each write passes the whole network stack, so it should fill the
/// kernel's largest packet.
const TLS_CHUNK_BYTES: usize = 64 << 10;

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEnd {
    /// Both sides have finished, or one broke off.
    Closed,
    /// The lease ended, a newer epoch began, or a volume failed.
    Cut,
}

/// The connection to a client, or to the radiator or gateway that has passed it on.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin {
    fn tcp(&self) -> &TcpStream;
}

impl ClientStream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl ClientStream for tokio_rustls::server::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

impl ClientStream for tokio_rustls::client::TlsStream<TcpStream> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// Copies until both directions are done or the session is cut. `upstream` is a container or a tunnel.
pub async fn copy_both_ways<C: ClientStream>(
    client: &mut C,
    upstream: &mut dyn ByteStream,
    session: &SessionGuard,
    shared: &Shared,
) -> SessionEnd {
    let hold = ReplyHold::of(shared, session.lease());
    let [requests, replies] = Checkpoint::both_ways(session, &shared.leases, hold.as_ref());
    let mute = ClientMute::of(client.tcp());
    let (client_read, client_write) = tokio::io::split(client);

    if let Some(container) = upstream.plain() {
        let (read, write) = container.split();
        let passing =
            pin!(until_cut(session, flow(client_read, write, requests), flow(read, client_write, replies)));
        return mute.during(session, &shared.leases, passing).await;
    }

    let (read, write) = tokio::io::split(upstream);
    let passing =
        pin!(until_cut(session, flow(client_read, write, requests), flow(read, client_write, replies)));
    mute.during(session, &shared.leases, passing).await
}

/// Like [`copy_both_ways`], between two sockets without TLS, where bulk data is spliced. The caller must close both
/// afterwards: only that passes on the end of the direction that finishes last.
pub async fn splice_both_ways(
    client: &mut TcpStream,
    container: &mut TcpStream,
    session: &SessionGuard,
    shared: &Shared,
) -> SessionEnd {
    let hold = ReplyHold::of(shared, session.lease());
    let [requests, replies] = Checkpoint::both_ways(session, &shared.leases, hold.as_ref());
    let mute = ClientMute::of(client);
    let (client_read, client_write) = client.split();
    let (container_read, container_write) = container.split();

    let is_half_closed = AtomicBool::new(false);
    let forth = flow_with_pipes(client_read, container_write, &shared.pipes, &is_half_closed, requests);
    let back = flow_with_pipes(container_read, client_write, &shared.pipes, &is_half_closed, replies);
    let passing = pin!(until_cut(session, forth, back));
    mute.during(session, &shared.leases, passing).await
}

/// The reading half of a stream.
trait Source: AsyncRead + Unpin {
    /// The socket, if bytes come from it unchanged.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Source for ReadHalf<'_> {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

impl<T: AsyncRead> Source for tokio::io::ReadHalf<T> {}

async fn until_cut(
    session: &SessionGuard,
    forth: impl Future<Output = io::Result<()>>,
    back: impl Future<Output = io::Result<()>>,
) -> SessionEnd {
    let both = async { tokio::try_join!(forth, back) };
    tokio::select! {
        biased;
        () = rare_event(session.wait_for_cut()) => SessionEnd::Cut,
        done = both => match done {
            Err(e) if e.kind() == CUT => SessionEnd::Cut,
            Ok(_) | Err(_) => SessionEnd::Closed,
        },
    }
}

async fn flow<R, W>(mut from: R, mut to: W, checkpoint: Checkpoint<'_>) -> io::Result<()>
where
    R: Source,
    W: AsyncWrite + Unpin,
{
    while copy_chunk::<TLS_CHUNK_BYTES, _, _>(&mut from, &mut to, checkpoint).await? > 0 {}
    to.shutdown().await?;
    checkpoint.finish();
    Ok(())
}

/// Splices for as long as chunks are large. Small ones are copied, which takes fewer system calls.
async fn flow_with_pipes(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    pipes: &SplicePipes,
    is_half_closed: &AtomicBool,
    checkpoint: Checkpoint<'_>,
) -> io::Result<()> {
    loop {
        let mut length = copy_chunk::<CHUNK_BYTES, _, _>(&mut from, &mut to, checkpoint).await?;
        if length == 0 {
            checkpoint.finish();
            let is_last = is_half_closed.swap(true, Ordering::Relaxed);
            return if is_last { Ok(()) } else { to.shutdown().await };
        }

        while length >= CHUNK_BYTES {
            let Some(chunk) = pipes.receive(from.as_ref()).await? else { break };
            length = chunk.filled();
            checkpoint.admit_spliced(length, from.as_ref()).await?;
            pipes.send(chunk, to.as_ref(), checkpoint).await?;
        }
    }
}

/// Passes one chunk on and returns its length. Returns 0 if the stream has ended and its end may be passed on.
async fn copy_chunk<const MAX: usize, R, W>(
    from: &mut R,
    to: &mut W,
    checkpoint: Checkpoint<'_>,
) -> io::Result<usize>
where
    R: Source,
    W: AsyncWrite + Unpin,
{
    let chunk = read_chunk::<MAX, R>(from).await?;
    let socket = from.socket();
    checkpoint.admit(&chunk, socket).await?;

    if chunk.is_empty() {
        checkpoint.wait_until_open().await?;
    } else {
        write_chunk(to, &chunk, checkpoint).await?;
    }
    Ok(chunk.len())
}

/// Checks the lease before each attempt to write, because a slow receiver may make room at any time.
async fn write_chunk<W: AsyncWrite + Unpin>(
    to: &mut W,
    mut rest: &[u8],
    checkpoint: Checkpoint<'_>,
) -> io::Result<()> {
    while !rest.is_empty() {
        let write = poll_fn(|context| match checkpoint.is_open() {
            Ok(true) => Pin::new(&mut *to).poll_write(context, rest).map_ok(Some),
            Ok(false) => Poll::Ready(Ok(None)),
            Err(e) => Poll::Ready(Err(e)),
        });
        let written = write.await?;
        match written {
            Some(0) => return Err(io::ErrorKind::WriteZero.into()),
            Some(length) => rest = &rest[length..],
            None => checkpoint.wait_until_open().await?,
        }
    }
    to.flush().await
}

/// Reads up to `MAX` bytes. The result is empty at the end of the stream.
pub async fn read_chunk<const MAX: usize, R: AsyncRead + Unpin>(from: &mut R) -> io::Result<Vec<u8>> {
    // The read goes to the thread's stack, so that a silent session has no buffer.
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
    use crate::session_registry::{Leases, SessionLease, SessionRegistry};
    use thermidor_fence::lease_page::{LeasePage, PageLease};
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};

    /// Two chunks and a little, which fits into a socket that nobody reads yet.
    const SENT: usize = 2 * CHUNK_BYTES + 100;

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

    /// A session whose lease ends at that time.
    fn open_session(dir: &tempfile::TempDir, until_ns: u64) -> (SessionGuard, Leases) {
        let path = dir.path().join("leases");
        LeasePage::create(&path).unwrap().set("mail", PageLease { epoch: 4, until_ns }).unwrap();
        let lease =
            SessionLease { service: "mail".parse().unwrap(), epoch: 4, needs_lease: true, address: None };
        (SessionRegistry::new(dir.path()).enter(lease).unwrap(), Leases::new(&path))
    }

    /// Returns the bytes that come out of a flow.
    async fn pass(mut from: TcpStream, pipes: &SplicePipes) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let (session, leases) = open_session(&dir, u64::MAX);
        let [checkpoint, _] = Checkpoint::both_ways(&session, &leases, None);
        let (mut to, mut receiver) = connected().await;

        let flowing = async {
            let is_half_closed = AtomicBool::new(false);
            flow_with_pipes(from.split().0, to.split().1, pipes, &is_half_closed, checkpoint).await.unwrap();
            drop(to);
        };
        let mut received = Vec::new();
        let ((), read) = tokio::join!(flowing, receiver.read_to_end(&mut received));
        read.unwrap();
        received
    }

    #[tokio::test]
    async fn bulk_data_is_spliced_and_copied_when_no_pipe_is_free() {
        let sent: Vec<u8> = (0..SENT).map(|n| (n % 251) as u8).collect();
        for count in [1, 0] {
            let (from, _) = arrived(&sent).await;
            let pipes = SplicePipes::new(count);
            assert_eq!(pass(from, &pipes).await, sent);
            assert_eq!(pipes.opened_and_empty(), count);
        }
    }

    #[tokio::test]
    async fn what_a_cut_session_leaves_in_a_pipe_reaches_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let (session, leases) = open_session(&dir, 0);
        let [ended, _] = Checkpoint::both_ways(&session, &leases, None);
        let pipes = SplicePipes::new(1);
        let (from, _) = arrived(&[1; SENT]).await;
        let (to, mut receiver) = connected().await;

        let chunk = pipes.receive(&from).await.unwrap().unwrap();
        assert_eq!(pipes.send(chunk, &to, ended).await.unwrap_err().kind(), CUT);
        drop(to);
        assert_eq!(receiver.read(&mut [0]).await.unwrap(), 0);

        let (from, _) = arrived(&[2; SENT]).await;
        assert_eq!(pass(from, &pipes).await, vec![2; SENT], "through a new pipe");
    }

    #[tokio::test]
    async fn an_urgent_byte_does_not_end_a_spliced_stream() {
        let (from, mut sender) = arrived(&[1; SENT]).await;
        socket2::SockRef::from(&sender).send_out_of_band(b"!").unwrap();
        sender.write_all(b"more").await.unwrap();
        sender.shutdown().await.unwrap();
        let received = pass(from, &SplicePipes::new(1)).await;
        assert_eq!(&received[SENT..], b"more");
    }

    #[tokio::test]
    async fn a_stream_that_fills_the_sockets_arrives_whole() {
        let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(40_000);
        let (mut sender, from) = connected().await;
        let pipes = SplicePipes::new(1);

        let sending = async {
            sender.write_all(&sent).await.unwrap();
            sender.shutdown().await.unwrap();
        };
        let ((), received) = tokio::join!(sending, pass(from, &pipes));
        assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    }
}
