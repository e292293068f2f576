//! HTTP to one friend's vault, for files and lists. Connections are used again. An upload may take any time while bytes
//! move, and a download while it keeps up a minimal rate.

use crate::vault::download::V2;
use bytes::buf::Chain;
use bytes::{Buf, Bytes};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use thermidor_model::name::HomeName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// How long no byte may move during a request.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The same for an upload, whose last megabytes leave the buffers of a slow line unseen.
const UPLOAD_SILENCE_MAX: Duration = Duration::from_secs(600);
/// Bytes per second below which a download is given up, so that a friend can't hold a task by trickling.
const RATE_MIN: u32 = 2048;
/// Bytes of a refusal's text that are read.
const REASON_MAX: usize = 500;

#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    #[error("does not answer ({0})")]
    Silent(String),
    #[error("answers {0}: {1}")]
    Refused(StatusCode, String),
    #[error("sends more than it was asked for")]
    TooLong,
}

impl CallError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused(StatusCode::NOT_FOUND, _))
    }

    fn silent(why: impl ToString) -> Self {
        Self::Silent(why.to_string())
    }
}

#[derive(Clone)]
pub struct Call {
    method: Method,
    /// Below this home's name.
    path: String,
    range: Option<Range<u64>>,
    body: (Bytes, Bytes),
    answer_max: u64,
}

impl Call {
    pub fn get(path: String, answer_max: u64) -> Self {
        Self { method: Method::GET, path, range: None, body: Default::default(), answer_max }
    }

    pub fn get_range(path: String, range: Range<u64>) -> Self {
        Self { range: Some(range.clone()), ..Self::get(path, range.end - range.start) }
    }

    /// The body has two parts, so that a share's block need not be copied behind its header.
    pub fn post(path: String, body: (Bytes, Bytes)) -> Self {
        Self { method: Method::POST, body, ..Self::get(path, REASON_MAX as u64) }
    }

    pub fn delete(path: String) -> Self {
        Self { method: Method::DELETE, ..Self::get(path, REASON_MAX as u64) }
    }
}

pub struct VaultLine {
    at: SocketAddr,
    home: HomeName,
    /// How far a download may fall behind [`RATE_MIN`].
    lag_max: Duration,
    idle: Mutex<Vec<WatchedConnection>>,
}

struct WatchedConnection {
    send: SendRequest<Full<Chain<Bytes, Bytes>>>,
    moved: Arc<Mutex<Instant>>,
}

impl VaultLine {
    pub fn new(at: SocketAddr, home: HomeName) -> Self {
        Self { at, home, lag_max: SILENCE_MAX, idle: Mutex::default() }
    }

    /// Returns the answer's body. A broken connection is replaced once: the vault closes idle ones.
    pub async fn ask(&self, call: &Call) -> Result<Bytes, CallError> {
        let patience = if call.body.1.is_empty() { SILENCE_MAX } else { UPLOAD_SILENCE_MAX };
        let mut idle = self.idle.lock().pop();
        let mut may_repeat = true;
        loop {
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let moved = connection.moved.clone();
            let received = AtomicU64::new(0);
            let answer = tokio::select! {
                answer = self.exchange(&mut connection, call, &received) => answer,
                () = lag(&received, self.lag_max), if call.method == Method::GET => {
                    return Err(CallError::silent(format!("it sends less than {RATE_MIN} bytes a second")));
                }
                () = silence(&moved, patience) => {
                    return Err(CallError::silent(format!("nothing has moved for {} s", patience.as_secs())));
                }
            };
            match answer {
                Err(CallError::Silent(_)) if std::mem::take(&mut may_repeat) => {}
                Err(error @ (CallError::Silent(_) | CallError::TooLong)) => return Err(error),
                answer => {
                    self.idle.lock().push(connection);
                    return answer;
                }
            }
        }
    }

    async fn connect(&self) -> Result<WatchedConnection, CallError> {
        let stream = TcpStream::connect(self.at).await.map_err(CallError::silent)?;
        stream.set_nodelay(true).map_err(CallError::silent)?;
        let moved = Arc::new(Mutex::new(Instant::now()));
        let watched = TokioIo::new(WatchedStream { stream, moved: moved.clone() });
        let (send, connection) = handshake(watched).await.map_err(CallError::silent)?;
        // Its errors are those of the requests.
        tokio::spawn(connection);
        Ok(WatchedConnection { send, moved })
    }

    async fn exchange(
        &self,
        connection: &mut WatchedConnection,
        call: &Call,
        received: &AtomicU64,
    ) -> Result<Bytes, CallError> {
        let mut request = Request::builder()
            .method(&call.method)
            .uri(format!("/{}/{}", self.home, call.path))
            .header(header::HOST, self.home.as_str())
            .header(header::ACCEPT, V2);
        if let Some(Range { start, end }) = call.range {
            request = request.header(header::RANGE, format!("bytes={start}-{}", end - 1));
        }
        let (first, second) = call.body.clone();
        if call.method == Method::POST {
            request = request.header(header::CONTENT_LENGTH, first.len() + second.len());
        }
        let request = request.body(Full::new(first.chain(second))).map_err(CallError::silent)?;
        connection.send.ready().await.map_err(CallError::silent)?;
        let (parts, mut body) =
            connection.send.send_request(request).await.map_err(CallError::silent)?.into_parts();
        let most = if parts.status.is_success() { call.answer_max } else { 4 * REASON_MAX as u64 };
        let mut content =
            super::buffer::with_capacity(hyper::body::Body::size_hint(&body).lower().min(most) as usize);
        while let Some(frame) = body.frame().await {
            let piece = frame.map_err(CallError::silent)?.into_data().unwrap_or_default();
            if (content.len() + piece.len()) as u64 > most {
                return Err(CallError::TooLong);
            }
            content.extend_from_slice(&piece);
            received.store(content.len() as u64, Ordering::Relaxed);
        }
        if parts.status.is_success() {
            return Ok(content.into());
        }
        let reason = String::from_utf8_lossy(&content);
        Err(CallError::Refused(
            parts.status,
            reason.chars().filter(|c| !c.is_control()).take(REASON_MAX).collect(),
        ))
    }
}

/// Ends when nothing has moved for that long.
async fn silence(moved: &Mutex<Instant>, patience: Duration) {
    let mut since = Instant::now();
    while since.elapsed() < patience {
        tokio::time::sleep_until(since + patience).await;
        since = since.max(*moved.lock());
    }
}

/// Ends when a download is that far behind [`RATE_MIN`].
async fn lag(received: &AtomicU64, most: Duration) {
    let begun = Instant::now();
    let end = || begun + most + Duration::from_secs(received.load(Ordering::Relaxed)) / RATE_MIN;
    while Instant::now() < end() {
        tokio::time::sleep_until(end()).await;
    }
}

/// Records when it was last read or written.
struct WatchedStream {
    stream: TcpStream,
    moved: Arc<Mutex<Instant>>,
}

impl WatchedStream {
    fn noted<T>(&self, result: Poll<T>) -> Poll<T> {
        if result.is_ready() {
            *self.moved.lock() = Instant::now();
        }
        result
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, to);
        self.noted(result)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.noted(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        self.noted(result)
    }

    /// Otherwise hyper would copy each share into a buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_download_that_trickles_is_given_up() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let line = VaultLine::new(listener.local_addr().unwrap(), HomeName::new("bob").unwrap());
        let line = VaultLine { lag_max: Duration::from_millis(200), ..line };
        tokio::spawn(async move {
            let mut stream = listener.accept().await.unwrap().0;
            stream.read_u8().await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 200\r\n\r\n").await.unwrap();
            while stream.write_all(b"x").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let error = line.ask(&Call::get("config".into(), 200)).await.unwrap_err();
        assert_eq!(error.to_string(), "does not answer (it sends less than 2048 bytes a second)");
    }
}
