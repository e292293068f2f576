//! Sends one HTTP request over a connection that the caller has opened. The caller also sets the time limit.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use thermidor_host::error_chain::chain;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that the status line and the header fields of a response may have.
const HEAD_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("it closed the connection")]
    Closed,
    #[error("{}", chain(.0.as_ref()))]
    Broken(Box<dyn std::error::Error + Send + Sync>),
    #[error("it is not an HTTP answer: {0}")]
    NotHttp(hyper::Error),
    #[error("its answer has more than {0} bytes")]
    TooLong(usize),
}

impl From<hyper::Error> for HttpError {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() {
            Self::NotHttp(error)
        } else if error.is_incomplete_message() {
            Self::Closed
        } else {
            Self::Broken(error.into())
        }
    }
}

/// Sends the request and returns the status of the response. The body is not read, so it need not end.
pub async fn status(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
) -> Result<StatusCode, HttpError> {
    exchange(stream, request, |response| std::future::ready(Ok(response.status()))).await
}

/// Sends the request and returns the whole response. Reading stops once the body has more than `body_max` bytes.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    body_max: usize,
) -> Result<Response<Bytes>, HttpError> {
    exchange(stream, request, |response| read_whole(response, body_max)).await
}

async fn read_whole(response: Response<Incoming>, body_max: usize) -> Result<Response<Bytes>, HttpError> {
    let (head, body) = response.into_parts();
    match Limited::new(body, body_max).collect().await {
        Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
        Err(e) if e.is::<LengthLimitError>() => Err(HttpError::TooLong(body_max)),
        Err(e) => Err(HttpError::Broken(e)),
    }
}

/// Sends the request and passes the response to `read`. No task is spawned, so the connection is closed when the
/// caller stops waiting.
async fn exchange<T, F: Future<Output = Result<T, HttpError>>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, HttpError> {
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(WritesFirst { stream, has_written: false }))
        .await?;

    let request_and_read = async { read(sender.send_request(request.map(Full::new)).await?).await };
    let drive_connection = async {
        // An error that spoils the response also reaches its reader.
        if let Err(e) = connection.await {
            tracing::trace!("an HTTP connection has ended: {}", chain(&e));
        }
        std::future::pending().await
    };
    tokio::select! {
        result = request_and_read => result,
        never = drive_connection => never,
    }
}

/// A stream that is not read before it is written to. Simple servers respond without waiting for the request, and
/// hyper refuses a response that comes first.
struct WritesFirst<S> {
    stream: S,
    has_written: bool,
}

impl<S: AsyncRead + Unpin> AsyncRead for WritesFirst<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_written { Pin::new(&mut self.stream).poll_read(cx, to) } else { Poll::Pending }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WritesFirst<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        if !std::mem::replace(&mut self.has_written, true) {
            // The task that writes is also the one that waits to read.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(written)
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
    use tokio::io::{AsyncReadExt, join, repeat, sink};

    /// Reads the body from a server that has sent its response before it gets the request.
    async fn body_from(server: impl AsyncRead + Unpin) -> Result<Bytes, HttpError> {
        Ok(send(join(server, sink()), Request::default(), 100).await?.into_body())
    }

    #[tokio::test]
    async fn a_body_ends_with_its_length_its_last_chunk_or_the_connection() {
        for response in [
            "HTTP/1.0 200 OK\r\n\r\nwarm",
            "HTTP/1.0 200\nServer : odd\nno colon\n\nwarm",
            "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nwarmer",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nwarm\r\n0\r\n\r\n",
        ] {
            assert_eq!(body_from(response.as_bytes()).await.unwrap(), "warm", "{response:?}");
        }
    }

    #[tokio::test]
    async fn an_answer_that_is_missing_cut_off_or_no_http_is_an_error() {
        assert!(matches!(body_from(&b""[..]).await, Err(HttpError::Closed)));
        assert!(matches!(body_from(&b"HTTP/1.1 200 OK\r\n"[..]).await, Err(HttpError::Closed)));
        assert!(matches!(body_from(&b"SSH-2.0\r\n\r\n"[..]).await, Err(HttpError::NotHttp(_))));
        let half = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nwa";
        assert!(matches!(body_from(&half[..]).await, Err(HttpError::Broken(_))));
    }

    #[tokio::test]
    async fn an_answer_that_never_ends_is_read_only_up_to_a_limit() {
        let endless = |start: &'static str| start.as_bytes().chain(repeat(b'a'));
        let page = || endless("HTTP/1.0 200 OK\r\n\r\n");
        assert!(matches!(body_from(page()).await, Err(HttpError::TooLong(100))));
        assert_eq!(status(join(page(), sink()), Request::default()).await.unwrap(), StatusCode::OK);
        assert!(matches!(body_from(endless("HTTP/1.0 200 OK\r\nX: ")).await, Err(HttpError::NotHttp(_))));
    }
}
