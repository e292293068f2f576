//! A session between the primary and one secondary: frames over the home's mutual TLS, on threads of its own. A change
//! of thread costs a flush more than its bytes do, so a small frame is written at once by the thread that sends it. The
//! session's writer thread sends large frames, frames that must first be read from the disk, and whatever the
//! connection does not accept at once. Small writes are held back until another frame follows: they count only with
//! their flush, and together they wake the replica once. At the latest a ping takes them along.

use super::framing::{Outgoing, decode, encode};
use super::image::Image;
use super::image::queued_copies::{QueuedCopies, QueuedCopy};
use bytes::{Bytes, BytesMut};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{SendAncillaryBuffer, SendFlags, send, sendmsg};
use std::collections::VecDeque;
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::NodeId;
use thermidor_replication::{EXTENT_BYTES, Frame};
use tokio::sync::oneshot;
use tokio_rustls::TlsStream;

/// The longest queue of frames; the protocol's window limits their bytes.
const QUEUE_MAX: usize = 16_384;
/// Frames with payloads up to this size are written by the thread that sends them. So much may be held back, too.
const SMALL_PAYLOAD_BYTES: usize = 48 << 10;
/// How much the writer encrypts at once. The reader never waits for more.
const CHUNK_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 128 << 10;

/// A connection is given up after this time without an acknowledgement from the peer's kernel.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a replica may take to send an extent that the writer needs.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the writer checks meanwhile whether the session has ended.
const FETCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Sets the socket options for a session.
pub fn set_socket_options(stream: &tokio::net::TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, ACK_TIMEOUT.as_millis() as u32)?)
}

/// Receives the events of a session. Its reader thread calls these functions in this order.
pub trait FrameHandler: Send + 'static {
    /// The replica at the other end, if this end is the primary.
    fn replica(&self) -> Option<NodeId> {
        None
    }
    /// The session is open, with its sending end. Returns false if nobody needs it any longer.
    fn opened(&mut self, session: Session) -> bool;
    /// A frame arrived. Returns false if nobody needs the session any longer.
    fn frame(&mut self, frame: Frame, payload: Bytes) -> bool;
    /// The session has ended.
    fn closed(&mut self);
}

/// The sending end of a session. Dropping it ends the session after the queued frames were sent.
#[derive(Debug)]
pub struct Session {
    wire: Arc<Wire>,
}

impl Session {
    /// Sends or queues a frame. Returns false if the session has ended, or is so far behind that it must end.
    pub fn send(&self, outgoing: Outgoing) -> bool {
        self.wire.send(outgoing)
    }

    /// Sends the writes that are held back for their flush.
    pub fn send_held(&self) {
        self.wire.send_held(self.wire.queue.lock());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.wire.queue.lock().closing = true;
        self.wire.has_work.notify_one();
    }
}

/// A handle to wait for the end of a session, for whatever reason it ends. Dropping the handle ends the session.
pub struct SessionHandle {
    wire: Arc<Wire>,
    ended: oneshot::Receiver<io::Result<()>>,
}

impl SessionHandle {
    /// Waits until the session has ended.
    pub async fn ended(mut self) -> io::Result<()> {
        (&mut self.ended).await.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionReset.into()))
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        self.wire.end(Ok(()));
    }
}

/// A frame that waits for the writer.
#[derive(Debug)]
struct UnsentFrame {
    outgoing: Outgoing,
    copy: Option<Arc<QueuedCopy>>,
}

/// The queue of frames to send.
#[derive(Debug, Default)]
struct SendQueue {
    /// Encoded writes that wait for their flush. They come before `frames`, and there are none while the writer has a
    /// frame.
    held: Vec<u8>,
    frames: VecDeque<UnsentFrame>,
    /// Whether the writer is busy, so that new frames are queued.
    busy: bool,
    closing: bool,
    ended: bool,
    end_sender: Option<oneshot::Sender<io::Result<()>>>,
}

/// The connection, which the session's threads and handles share.
#[derive(Debug)]
struct Wire {
    socket: TcpStream,
    /// If both are needed, `queue` is locked first.
    tls: Mutex<rustls::Connection>,
    queue: Mutex<SendQueue>,
    has_work: Condvar,
    replica: Option<NodeId>,
    copies: QueuedCopies,
    /// The extent that the writer waits for, and its bytes once they have arrived.
    fetched: Mutex<Option<(u64, Option<Bytes>)>>,
    fetch_arrived: Condvar,
}

/// Starts the reader and writer threads of a session.
pub fn start(
    stream: TlsStream<tokio::net::TcpStream>,
    image: Arc<Image>,
    handler: impl FrameHandler,
) -> io::Result<SessionHandle> {
    let (socket, mut tls) = match stream {
        TlsStream::Client(stream) => {
            let (socket, tls) = stream.into_inner();
            (socket, rustls::Connection::Client(tls))
        }
        TlsStream::Server(stream) => {
            let (socket, tls) = stream.into_inner();
            (socket, rustls::Connection::Server(tls))
        }
    };

    // No limit is needed: everything put in is sent before more is added.
    tls.set_buffer_limit(None);
    let socket = socket.into_std()?;
    socket.set_nonblocking(false)?;

    let (end_sender, ended) = oneshot::channel();
    let queue = Mutex::new(SendQueue { end_sender: Some(end_sender), ..SendQueue::default() });
    let wire = Arc::new(Wire {
        socket,
        tls: Mutex::new(tls),
        queue,
        has_work: Condvar::new(),
        replica: handler.replica(),
        copies: image.queued_copies().clone(),
        fetched: Mutex::default(),
        fetch_arrived: Condvar::new(),
    });
    let handle = SessionHandle { wire: wire.clone(), ended };

    let thread = |name: &str| std::thread::Builder::new().name(name.into());
    let writer = wire.clone();
    thread("volume-send").spawn(move || {
        let result = writer.write_all(&image);
        writer.end(result);
    })?;
    thread("volume-hear").spawn(move || {
        let mut handler = handler;
        if handler.opened(Session { wire: wire.clone() }) {
            let result = wire.read_all(&mut handler);
            wire.end(result);
        }
        wire.end(Ok(()));
        handler.closed();
    })?;
    Ok(handle)
}

impl Wire {
    fn end(&self, result: io::Result<()>) {
        let mut queue = self.queue.lock();
        queue.ended = true;
        queue.held.clear();
        queue.frames.clear();
        if let Some(end_sender) = queue.end_sender.take() {
            // Fails if nobody waits for the end.
            end_sender.send(result).ok();
        }

        drop(queue);
        self.has_work.notify_one();
        if let Err(e) = self.socket.shutdown(Shutdown::Both) {
            tracing::trace!(error = %e, "the connection had already ended");
        }
    }

    fn send(&self, outgoing: Outgoing) -> bool {
        let mut queue = self.queue.lock();
        if queue.ended {
            return false;
        }

        let is_small = outgoing.payload.len() <= SMALL_PAYLOAD_BYTES && !is_read_first(&outgoing.frame);
        if queue.busy || !queue.frames.is_empty() || !is_small {
            if queue.frames.len() >= QUEUE_MAX {
                return false;
            }
            let copy = match outgoing.frame {
                Frame::Copy { offset, .. } => Some(self.copies.queue(offset / EXTENT_BYTES)),
                _ => None,
            };
            queue.frames.push_back(UnsentFrame { outgoing, copy });
            self.has_work.notify_one();
            return true;
        }

        if let Err(e) = encode(&outgoing.frame, &mut queue.held) {
            drop(queue);
            self.end(Err(e));
            return false;
        }
        queue.held.extend_from_slice(payload_of(&outgoing.frame, &outgoing.payload));
        let may_wait = matches!(outgoing.frame, Frame::Op { .. }) && queue.held.len() < SMALL_PAYLOAD_BYTES;
        may_wait || self.send_held(queue)
    }

    /// Sends the writes that are held back. Returns false if that ended the session.
    fn send_held(&self, mut queue: MutexGuard<'_, SendQueue>) -> bool {
        if queue.held.is_empty() {
            return true;
        }

        let sent = self.put(&queue.held);
        queue.held.clear();
        match sent {
            Ok(true) => {}
            Ok(false) => {
                queue.busy = true;
                self.has_work.notify_one();
            }
            Err(e) => {
                drop(queue);
                self.end(Err(e));
                return false;
            }
        }
        true
    }

    /// Encrypts data and sends as much as the connection accepts. Returns whether that was all.
    fn put(&self, plain: &[u8]) -> io::Result<bool> {
        let mut tls = self.tls.lock();
        tls.writer().write_all(plain)?;
        self.drain(&mut tls)
    }

    fn drain(&self, tls: &mut rustls::Connection) -> io::Result<bool> {
        while tls.wants_write() {
            match tls.write_tls(&mut NonBlockingWriter(&self.socket)) {
                Ok(_) => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(e) => return Err(e),
            }
        }
        Ok(true)
    }

    /// Sends all encrypted data, waiting for the connection.
    fn drain_all(&self) -> io::Result<()> {
        loop {
            if self.drain(&mut self.tls.lock())? {
                return Ok(());
            }
            let mut fds = [PollFd::new(&self.socket, PollFlags::OUT)];
            match poll(&mut fds, None) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(e) => return Err(e.into()),
            }
        }
    }

    /// The writer thread: sends frames until the session is closed, and then the rest of the queue.
    fn write_all(&self, image: &Image) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(CHUNK_BYTES + SMALL_PAYLOAD_BYTES);
        loop {
            self.drain_all()?;

            let mut queue = self.queue.lock();
            queue.busy = self.tls.lock().wants_write();
            let next = loop {
                if queue.ended {
                    return Ok(());
                }
                match queue.frames.pop_front() {
                    Some(next) => break Some(next),
                    None if queue.closing => break None,
                    // Part of a frame that another thread wrote is still unsent.
                    None if queue.busy => break None,
                    None => self.has_work.wait(&mut queue),
                }
            };

            let Some(mut next) = next else {
                if queue.busy {
                    continue;
                }
                self.put(&std::mem::take(&mut queue.held))?;
                drop(queue);
                self.tls.lock().send_close_notify();
                return self.drain_all();
            };

            queue.busy = true;
            buffer.append(&mut queue.held);
            drop(queue);

            // Frames that are already queued are encrypted together.
            loop {
                self.write(next, image, &mut buffer)?;
                if buffer.len() >= CHUNK_BYTES {
                    break;
                }
                match self.queue.lock().frames.pop_front() {
                    Some(another) => next = another,
                    None => break,
                }
            }
            self.put(&buffer)?;
            buffer.clear();
        }
    }

    /// Adds a frame to the buffer; large payloads are sent in chunks.
    fn write(&self, queued: UnsentFrame, image: &Image, buffer: &mut Vec<u8>) -> io::Result<()> {
        let UnsentFrame { outgoing: Outgoing { mut frame, mut payload }, copy } = queued;
        let to_read = match &mut frame {
            Frame::Copy { offset, len, hole, .. } => Some((*offset, *len, hole)),
            Frame::Extent { extent, len, hole } => Some((*extent * EXTENT_BYTES, *len, hole)),
            _ => None,
        };
        if let Some((offset, len, hole)) = to_read {
            let extent = offset / EXTENT_BYTES;
            let mut bytes = match self.replica {
                Some(replica) => self.extent_for(replica, extent, image, buffer)?,
                None => image.extent_to_send(extent)?,
            };
            if let Some(copy) = copy {
                bytes = copy.as_queued(bytes);
            }
            // While a device grows, the image may be shorter or longer than the state machine expects; new space is
            // zero.
            let start = (offset % EXTENT_BYTES) as usize;
            bytes.resize(start + len as usize, 0);
            payload = Bytes::from(bytes).slice(start..);
            *hole = payload.iter().all(|b| *b == 0);
        }

        encode(&frame, buffer)?;
        let payload = payload_of(&frame, &payload);
        if payload.len() <= SMALL_PAYLOAD_BYTES {
            buffer.extend_from_slice(payload);
            return Ok(());
        }

        self.put(buffer)?;
        buffer.clear();
        for chunk in payload.chunks(CHUNK_BYTES) {
            self.put(chunk)?;
            self.drain_all()?;
        }
        Ok(())
    }

    /// Reads an extent for a replica. Parts that this disk cannot read, and that no in-sync replica has, keep the
    /// replica's own bytes, which may still be right.
    fn extent_for(
        &self,
        replica: NodeId,
        extent: u64,
        image: &Image,
        buffer: &mut Vec<u8>,
    ) -> io::Result<Vec<u8>> {
        let readable = image.extent_to_copy(extent)?;
        if readable.is_whole() {
            return Ok(readable.filled_from(&[]));
        }
        let theirs = self.fetch(extent, buffer)?;
        image.record_incomplete_copy(extent, replica);
        Ok(readable.filled_from(&theirs))
    }

    /// Fetches an extent as the replica has it, after everything that was sent before.
    fn fetch(&self, extent: u64, buffer: &mut Vec<u8>) -> io::Result<Bytes> {
        *self.fetched.lock() = Some((extent, None));
        encode(&Frame::Fetch { extent }, buffer)?;
        self.put(buffer)?;
        buffer.clear();
        self.drain_all()?;

        let since = Instant::now();
        let mut fetched = self.fetched.lock();
        loop {
            if let Some((_, Some(bytes))) = fetched.take_if(|(_, bytes)| bytes.is_some()) {
                return Ok(bytes);
            }
            if since.elapsed() > FETCH_TIMEOUT || self.queue.lock().ended {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.fetch_arrived.wait_for(&mut fetched, FETCH_POLL_INTERVAL);
        }
    }

    /// Hands the writer the extent that it waits for. Returns false for any other frame.
    fn deliver_fetched(&self, frame: &Frame, payload: &Bytes) -> bool {
        let Frame::Extent { extent, .. } = frame else { return false };
        match &mut *self.fetched.lock() {
            Some((awaited, bytes @ None)) if awaited == extent => *bytes = Some(payload.clone()),
            _ => return false,
        }
        self.fetch_arrived.notify_one();
        true
    }

    fn read_all(&self, handler: &mut impl FrameHandler) -> io::Result<()> {
        let mut raw = vec![0; READ_BYTES];
        let mut received = BytesMut::with_capacity(READ_BYTES);
        let mut encrypted: &[u8] = &[];
        loop {
            // The handshake may already have received some data.
            let closed = self.decrypt(&mut encrypted, &mut received)?;
            if encrypted.is_empty() {
                while let Some((frame, payload)) = decode(&mut received)? {
                    // An idle session would keep the room for its largest frames.
                    if matches!(frame, Frame::Ping) && received.is_empty() {
                        received = BytesMut::new();
                    }
                    if !self.deliver_fetched(&frame, &payload) && !handler.frame(frame, payload) {
                        return Ok(());
                    }
                }

                let length = if closed { 0 } else { self.read(&mut raw)? };
                if length == 0 {
                    return if received.is_empty() {
                        Ok(())
                    } else {
                        Err(io::ErrorKind::UnexpectedEof.into())
                    };
                }
                encrypted = &raw[..length];
            }
        }
    }

    fn read(&self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            match (&self.socket).read(into) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }

    /// Decrypts some of `encrypted`. Returns whether the peer has closed the session.
    fn decrypt(&self, encrypted: &mut &[u8], received: &mut BytesMut) -> io::Result<bool> {
        let mut tls = self.tls.lock();
        if !encrypted.is_empty() {
            tls.read_tls(encrypted)?;
        }

        let state = tls.process_new_packets().map_err(io::Error::other)?;
        let mut remaining = state.plaintext_bytes_to_read();
        while remaining > 0 {
            let mut reader = tls.reader();
            let bytes = reader.fill_buf()?;
            received.extend_from_slice(bytes);
            let taken = bytes.len();
            remaining = remaining.saturating_sub(taken);
            reader.consume(taken);
        }

        let wants_write = tls.wants_write();
        drop(tls);
        if wants_write {
            let mut queue = self.queue.lock();
            queue.busy = true;
            self.has_work.notify_one();
        }
        Ok(state.peer_has_closed())
    }
}

fn is_read_first(frame: &Frame) -> bool {
    matches!(frame, Frame::Copy { .. } | Frame::Extent { .. })
}

fn payload_of<'a>(frame: &Frame, payload: &'a [u8]) -> &'a [u8] {
    if frame.payload() == 0 { &[] } else { payload }
}

/// Sends only what the connection accepts without waiting.
struct NonBlockingWriter<'a>(&'a TcpStream);

const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

impl Write for NonBlockingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(send(self.0, bytes, SEND_FLAGS)?)
    }

    /// Otherwise each record of 16 KiB would be a system call.
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(sendmsg(self.0, slices, &mut SendAncillaryBuffer::default(), SEND_FLAGS)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
