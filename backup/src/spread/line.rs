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
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long no byte may move during an upload, whose last megabytes leave the buffers of a slow line unseen.
const UPLOAD_SILENCE_TIMEOUT: Duration = Duration::from_secs(600);
/// Bytes per second below which a download is given up, so that a friend can't hold a task by trickling.
const RATE_MIN: u32 = 2048;

/// How much of a refusal's text is kept, in characters.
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

    fn silent(reason: impl ToString) -> Self {
        Self::Silent(reason.to_string())
    }
}

#[derive(Clone)]
pub struct Call {
    method: Method,
    /// The path below this home's name.
    path: String,
    range: Option<Range<u64>>,
    body: (Bytes, Bytes),
    response_max: u64,
}

impl Call {
    pub fn get(path: String, response_max: u64) -> Self {
        Self { method: Method::GET, path, range: None, body: Default::default(), response_max }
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
    last_activity: Arc<Mutex<Instant>>,
}

impl VaultLine {
    pub fn new(at: SocketAddr, home: HomeName) -> Self {
        Self { at, home, lag_max: SILENCE_TIMEOUT, idle: Mutex::default() }
    }

    /// Sends a request, and returns the response's body. A broken connection is replaced once: the vault closes idle
    /// ones.
    pub async fn request(&self, call: &Call) -> Result<Bytes, CallError> {
        let timeout = if call.body.1.is_empty() { SILENCE_TIMEOUT } else { UPLOAD_SILENCE_TIMEOUT };
        let mut idle = self.idle.lock().pop();
        let mut may_repeat = true;
        loop {
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect().await?,
            };

            let last_activity = connection.last_activity.clone();
            let received = AtomicU64::new(0);
            let response = tokio::select! {
                response = self.exchange(&mut connection, call, &received) => response,
                () = wait_for_lag(&received, self.lag_max), if call.method == Method::GET => {
                    return Err(CallError::silent(format!("it sends less than {RATE_MIN} bytes a second")));
                }
                () = wait_for_silence(&last_activity, timeout) => {
                    return Err(CallError::silent(format!("nothing has moved for {} s", timeout.as_secs())));
                }
            };

            match response {
                Err(CallError::Silent(_)) if std::mem::take(&mut may_repeat) => {}
                Err(error @ (CallError::Silent(_) | CallError::TooLong)) => return Err(error),
                response => {
                    self.idle.lock().push(connection);
                    return response;
                }
            }
        }
    }

    async fn connect(&self) -> Result<WatchedConnection, CallError> {
        let stream = TcpStream::connect(self.at).await.map_err(CallError::silent)?;
        stream.set_nodelay(true).map_err(CallError::silent)?;
        let last_activity = Arc::new(Mutex::new(Instant::now()));
        let watched = TokioIo::new(WatchedStream { stream, last_activity: last_activity.clone() });
        let (send, connection) = handshake(watched).await.map_err(CallError::silent)?;
        // The connection's errors show in its requests.
        tokio::spawn(connection);
        Ok(WatchedConnection { send, last_activity })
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

        let length_max = if parts.status.is_success() { call.response_max } else { 4 * REASON_MAX as u64 };
        let mut content = super::buffer::with_capacity(
            hyper::body::Body::size_hint(&body).lower().min(length_max) as usize,
        );
        while let Some(frame) = body.frame().await {
            let chunk = frame.map_err(CallError::silent)?.into_data().unwrap_or_default();
            if (content.len() + chunk.len()) as u64 > length_max {
                return Err(CallError::TooLong);
            }
            content.extend_from_slice(&chunk);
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

/// Ends when nothing has moved for the time `timeout`.
async fn wait_for_silence(last_activity: &Mutex<Instant>, timeout: Duration) {
    let mut since = Instant::now();
    while since.elapsed() < timeout {
        tokio::time::sleep_until(since + timeout).await;
        since = since.max(*last_activity.lock());
    }
}

/// Ends when a download is `lag_max` behind [`RATE_MIN`].
async fn wait_for_lag(received: &AtomicU64, lag_max: Duration) {
    let started = Instant::now();
    let end = || started + lag_max + Duration::from_secs(received.load(Ordering::Relaxed)) / RATE_MIN;
    while Instant::now() < end() {
        tokio::time::sleep_until(end()).await;
    }
}

/// A stream that records when it was last read or written.
struct WatchedStream {
    stream: TcpStream,
    last_activity: Arc<Mutex<Instant>>,
}

impl WatchedStream {
    fn record_activity<T>(&self, result: Poll<T>) -> Poll<T> {
        if result.is_ready() {
            *self.last_activity.lock() = Instant::now();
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
        self.record_activity(result)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record_activity(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        chunks: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, chunks);
        self.record_activity(result)
    }

    /// Without vectored writes, hyper would copy each share into a buffer.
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

        let error = line.request(&Call::get("config".into(), 200)).await.unwrap_err();
        assert_eq!(error.to_string(), "does not answer (it sends less than 2048 bytes a second)");
    }
}
