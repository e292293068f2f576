//! Signs of life below whole frames: on a slow line, a large one is on its way for seconds.

use crate::rpc::frame::Frame;
use bytes::{Bytes, BytesMut};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

/// How often a member answers with a pong while a long frame arrives.
const PONG_INTERVAL: Duration = Duration::from_millis(100);

/// When the other end of a connection last showed that bytes pass.
pub(crate) struct Flow {
    opened: Instant,
    /// The time of the last sign of life, in milliseconds since `opened`.
    last: AtomicU64,
}

impl Flow {
    fn record(&self) {
        let now = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last.store(now, Ordering::Relaxed);
    }

    pub(crate) fn last(&self) -> Instant {
        self.opened + Duration::from_millis(self.last.load(Ordering::Relaxed))
    }
}

/// A stream that records when bytes pass, in either direction.
pub(crate) struct MonitoredStream<S> {
    stream: S,
    /// The last write had to wait until the other end had acknowledged earlier bytes.
    was_full: bool,
    flow: Arc<Flow>,
}

impl<S> MonitoredStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        let flow = Arc::new(Flow { opened: Instant::now(), last: AtomicU64::new(0) });
        Self { stream, was_full: false, flow }
    }

    pub(crate) fn flow(&self) -> Arc<Flow> {
        self.flow.clone()
    }

    /// Records a write as a sign of life only if the buffer was full before. Otherwise the system takes bytes whether
    /// or not the other end receives them.
    fn record_write(&mut self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if self.was_full && matches!(result, Poll::Ready(Ok(_))) {
            self.flow.record();
        }
        self.was_full = result.is_pending();
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MonitoredStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            self.flow.record();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MonitoredStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Separates frames, and sends pongs while a long one arrives: pings wait behind it, so its sender would take the
/// connection for a broken one.
pub(crate) struct FrameReader {
    frames: LengthDelimitedCodec,
    /// Where pongs are sent. It is `None` for a joining machine, which expects nothing but its response.
    pongs: Option<mpsc::Sender<Bytes>>,
    /// When a pong was last sent, or else when the connection was made.
    last_pong_at: Instant,
}

impl FrameReader {
    pub(crate) fn new(frames: LengthDelimitedCodec, pongs: Option<mpsc::Sender<Bytes>>) -> Self {
        Self { frames, pongs, last_pong_at: Instant::now() }
    }
}

impl Decoder for FrameReader {
    type Item = BytesMut;
    type Error = io::Error;

    /// Called whenever bytes have arrived.
    fn decode(&mut self, bytes: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let frame = self.frames.decode(bytes)?;
        if frame.is_none()
            && !bytes.is_empty()
            && self.last_pong_at.elapsed() >= PONG_INTERVAL
            && let Some(pongs) = &self.pongs
        {
            self.last_pong_at = Instant::now();
            if pongs.try_send(Frame::Pong.encode()).is_err() {
                tracing::debug!("many answers wait to be sent: no pong sent");
            }
        }
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::frame::{FRAME_MAX, framing};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{sleep, timeout};

    #[tokio::test]
    async fn only_bytes_that_the_other_end_took_or_sent_are_a_sign_of_life() {
        const DELAY: Duration = Duration::from_millis(5);
        let (near, mut far) = tokio::io::duplex(10);
        let mut near = MonitoredStream::new(near);
        let flow = near.flow();

        sleep(DELAY).await;
        near.write_all(&[0; 10]).await.unwrap();
        assert_eq!(flow.last(), flow.opened, "the buffer had room");
        assert!(timeout(DELAY, near.write_all(&[0; 5])).await.is_err());
        assert_eq!(flow.last(), flow.opened, "the buffer is full");

        far.read_exact(&mut [0; 10]).await.unwrap();
        near.write_all(&[0; 5]).await.unwrap();
        let taken = flow.last();
        assert!(taken > flow.opened);

        sleep(DELAY).await;
        far.write_all(&[0; 5]).await.unwrap();
        near.read_exact(&mut [0; 5]).await.unwrap();
        assert!(flow.last() > taken);
    }

    #[test]
    fn a_frame_that_arrives_slowly_is_answered_with_pongs() {
        let (pongs, mut sent_pongs) = mpsc::channel(10);
        let mut arrivals = FrameReader::new(framing(FRAME_MAX), Some(pongs));
        let mut decode = |bytes: &mut BytesMut| {
            arrivals.last_pong_at = Instant::now() - PONG_INTERVAL;
            arrivals.decode(bytes).unwrap()
        };

        let mut bytes = BytesMut::from(&[0, 0, 0, 3, 7][..]);
        for _ in 0..2 {
            assert_eq!(decode(&mut bytes), None);
            assert_eq!(sent_pongs.try_recv().map(Frame::decode), Ok(Ok(Frame::Pong)));
            bytes.extend_from_slice(&[7]);
        }

        assert_eq!(decode(&mut bytes).unwrap(), &[7; 3][..]);
        assert_eq!(decode(&mut bytes), None);
        assert!(sent_pongs.try_recv().is_err(), "no frame is on its way");
    }
}
