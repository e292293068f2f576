//! What passes over the link between two ingresses. Each frame says whose datagram it is, so a new link goes on where
//! the last one ended.

use super::byte_queue::{ByteQueue, ByteQueueReceiver, byte_queue};
use super::packet_info::DATAGRAM_MAX;
use crate::session_registry::{Leases, SessionGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::ServiceName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// The bytes that are sent in place of a tunnel's opening frame. They identify the version of the frames. The receiver
/// accepts with one byte.
pub const LINK_OPENING: [u8; 6] = *b"TMU1\0\0";

const FRAME_MAX: usize = DATAGRAM_MAX + 256;
/// How many bytes may wait for one link.
const QUEUED_MAX: usize = 2 << 20;
/// A link ends if what was sent is not acknowledged within this time.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FlowEnds {
    pub client: SocketAddr,
    /// The address and the published port to which the client has sent.
    pub server: SocketAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatagramHead {
    pub service: ServiceName,
    /// Towards the app, the epoch that the sender knows. In a reply, the epoch in which the app has answered.
    pub epoch: u64,
    pub ends: FlowEnds,
    /// Whether this is sent back in place of a reply, because `epoch` is over and the app is not here.
    pub has_moved: bool,
}

/// A frame that waits for its link. A reply has the session under whose lease it may leave.
pub struct QueuedFrame(Vec<u8>, Option<Arc<SessionGuard>>);

pub struct FrameQueue(ByteQueue<QueuedFrame>);

impl FrameQueue {
    pub fn open() -> (Self, ByteQueueReceiver<QueuedFrame>) {
        let (queue, end) = byte_queue(Arc::new(Semaphore::new(QUEUED_MAX)));
        (Self(queue), end)
    }

    pub fn push(&self, head: &DatagramHead, payload: &[u8], session: Option<Arc<SessionGuard>>) {
        match encode(head, payload) {
            Ok(frame) => {
                let bytes = frame.len();
                self.0.push(QueuedFrame(frame, session), bytes);
            }
            Err(e) => tracing::debug!(error = %e, "can't encode a datagram"),
        }
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Encodes a frame. The scope is added because postcard leaves out the interface of a link-local address, without
/// which its client gets no reply.
fn encode(head: &DatagramHead, payload: &[u8]) -> io::Result<Vec<u8>> {
    let scope = match head.ends.client {
        SocketAddr::V6(client) => client.scope_id(),
        SocketAddr::V4(_) => 0,
    };
    let mut frame = postcard::to_vec(&(head, scope)).map_err(io::Error::other)?;
    frame.extend_from_slice(payload);
    Ok(frame)
}

fn decode(frame: &[u8]) -> io::Result<(DatagramHead, &[u8])> {
    let ((mut head, scope), payload) =
        postcard::take_from_bytes::<(DatagramHead, u32)>(frame).map_err(io::Error::other)?;
    if let SocketAddr::V6(client) = &mut head.ends.client {
        client.set_scope_id(scope);
    }
    Ok((head, payload))
}

/// Datagrams that hang in a cut network must not arrive long after.
pub fn drop_late_frames(stream: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_user_timeout(Some(slowness::stretched(ACK_TIMEOUT)))?;
    stream.set_zero_linger()
}

/// Sends what is queued and passes on what arrives, until the link fails or nobody can queue more.
pub async fn exchange(
    link: impl AsyncRead + AsyncWrite,
    queued: ByteQueueReceiver<QueuedFrame>,
    leases: &Leases,
    on_frame: impl Fn(DatagramHead, &[u8]),
) -> io::Result<()> {
    let (from, to) = tokio::io::split(link);
    tokio::select! {
        read = read_frames(from, on_frame) => read,
        written = write_frames(to, queued, leases) => written,
    }
}

async fn read_frames(from: impl AsyncRead + Unpin, on_frame: impl Fn(DatagramHead, &[u8])) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut frame = Vec::new();
    loop {
        let length = from.read_u32_le().await? as usize;
        if length > FRAME_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes")));
        }

        frame.resize(length, 0);
        from.read_exact(&mut frame).await?;
        let (head, payload) = decode(&frame)?;
        on_frame(head, payload);
    }
}

async fn write_frames(
    to: impl AsyncWrite + Unpin,
    mut queued: ByteQueueReceiver<QueuedFrame>,
    leases: &Leases,
) -> io::Result<()> {
    let mut to = BufWriter::new(to);
    while let Some(QueuedFrame(frame, session)) = queued.next().await {
        if session.is_none_or(|session| session.is_open(leases)) {
            to.write_u32_le(frame.len() as u32).await?;
            to.write_all(&frame).await?;
        }
        if queued.is_empty() {
            to.flush().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_largest_frame_survives_encoding_and_invalid_ones_end_the_link() {
        let ends = FlowEnds {
            client: "[fe80::1%7]:65535".parse().unwrap(),
            server: "[fe80::2]:65535".parse().unwrap(),
        };
        let service = "a".repeat(40).parse().unwrap();
        let head = DatagramHead { service, epoch: u64::MAX, ends, has_moved: false };
        let payload = vec![7; DATAGRAM_MAX];

        let frame = encode(&head, &payload).unwrap();
        assert!(frame.len() <= FRAME_MAX);
        assert_eq!(decode(&frame).unwrap(), (head, &payload[..]));

        for garbage in [&b"GET / HTTP/1.1"[..], b"\x03\0\0\0\xff\xff\xff"] {
            let error = read_frames(garbage, |head, _| panic!("{head:?}")).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::Other);
        }
    }
}
