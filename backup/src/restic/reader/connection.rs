//! Downloads and uploads for a thread that may block. A broken connection is opened again, and a download continues at
//! the byte where it stopped.

use crate::restic::error::ResticError;
use crate::restic::repository::Repository;
use crate::restic::stall_detector::ResticTimeouts;
use crate::vault::BlobName;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use std::ops::Range;
use std::time::{Duration, Instant};
use thermidor_model::Backoff;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// A connection that delivers nothing for this long is opened again: after a change of address nobody closes it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// The first and the longest delay before another attempt.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(100, 10_000);

/// The longest list that is read, in bytes: half a million names.
const LIST_MAX: usize = 64 << 20;

/// A file of a repository.
#[derive(Deserialize)]
struct StoredFile {
    name: BlobName,
    size: u64,
}

/// What a thread needs to download.
#[derive(Clone)]
pub(super) struct Route {
    pub repository: Repository,
    pub timeouts: ResticTimeouts,
    pub runtime: Handle,
    /// Closed when the result is no longer needed.
    pub wanted: watch::Receiver<()>,
}

impl Route {
    pub fn ensure_wanted(&self) -> Result<(), ResticError> {
        self.wanted.has_changed().map(drop).map_err(|_| ResticError::Cancelled)
    }

    /// Blocks until `work` is done, unless the result is no longer needed.
    fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, ResticError> {
        let mut wanted = self.wanted.clone();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = wanted.changed() => Err(ResticError::Cancelled),
                result = work => Ok(result),
            }
        })
    }

    /// Repeats a step while the vault can't be reached, until the timeout for repeated errors has passed.
    fn with_retries<T>(
        &self,
        mut step: impl AsyncFnMut() -> Result<T, ResticError>,
    ) -> Result<T, ResticError> {
        let started = Instant::now();
        let mut delay = RETRY_BACKOFF.first;
        // The server of a spread backup is on this machine, and answers only when it has the whole range.
        let longest = if self.repository.folder.is_spread() { Duration::MAX } else { SILENCE_TIMEOUT };
        let silence = self.timeouts.silence.min(longest);

        loop {
            let reason = match self.wait(async { tokio::time::timeout(silence, step()).await })? {
                Ok(Err(ResticError::Unreachable(reason))) => reason,
                Ok(result) => return result,
                Err(_) => format!("it has sent nothing for {} s", silence.as_secs()),
            };

            if started.elapsed() + delay >= self.timeouts.retrying {
                return Err(ResticError::Unreachable(reason));
            }

            tracing::debug!(reason, "a download from a vault is tried again");
            self.wait(async { tokio::time::sleep(delay).await })?;
            delay = RETRY_BACKOFF.after(delay);
        }
    }
}

/// One connection, which is opened when it is needed.
#[derive(Default)]
pub(super) struct Connection(Option<SendRequest<Full<Bytes>>>);

impl Connection {
    /// The names and sizes of the index files.
    pub fn list_index(&mut self, route: &Route) -> Result<Vec<(BlobName, u64)>, ResticError> {
        let files: Vec<StoredFile> = serde_json::from_slice(&self.read_whole(route, "index/")?)
            .map_err(|e| ResticError::Damaged(format!("the list of its index files is invalid: {e}")))?;
        Ok(files.into_iter().map(|file| (file.name, file.size)).collect())
    }

    /// Downloads a list or a small file at a path below the repository.
    pub fn read_whole(&mut self, route: &Route, path: &str) -> Result<Bytes, ResticError> {
        let content = route.with_retries(async || {
            let body = self.get(&route.repository, path, None).await?;
            Limited::new(body, LIST_MAX).collect().await.map_err(unreachable)
        })?;
        Ok(content.to_bytes())
    }

    /// Begins to download a range of the file at a path below the repository.
    pub fn download<'a>(&'a mut self, route: &'a Route, path: String, range: Range<u64>) -> Download<'a> {
        Download { connection: self, route, path, missing: range, body: None, received: BytesMut::new() }
    }

    /// Stores a file at a path below the repository.
    pub fn upload(&mut self, route: &Route, path: &str, content: Bytes) -> Result<(), ResticError> {
        let repository = &route.repository;
        route.with_retries(async || {
            let request = Request::post(format!("{}{path}", repository.path()));
            let (_, response) = self.send(repository, request, content.clone()).await?;
            match response.status() {
                StatusCode::OK => Ok(()),
                StatusCode::INSUFFICIENT_STORAGE => Err(ResticError::NoRoom),
                status if status.is_server_error() => Err(unreachable(status)),
                status => Err(ResticError::Refused(format!("{status} for {path}"))),
            }
        })
    }

    /// Sends a request on the open connection, or on a new one. The caller puts the connection back if it can be used
    /// again.
    async fn send(
        &mut self,
        repository: &Repository,
        request: request::Builder,
        body: Bytes,
    ) -> Result<(SendRequest<Full<Bytes>>, hyper::Response<Incoming>), ResticError> {
        let request = request.header(header::HOST, repository.home.as_str()).body(Full::new(body));
        let request = request.map_err(|e| ResticError::Failed(e.to_string()))?;

        let mut sender = match self.0.take().filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => {
                let stream = TcpStream::connect(repository.at).await.map_err(unreachable)?;
                let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(unreachable)?;
                tokio::spawn(connection);
                sender
            }
        };

        sender.ready().await.map_err(unreachable)?;
        let response = sender.send_request(request).await.map_err(unreachable)?;
        Ok((sender, response))
    }

    async fn get(
        &mut self,
        repository: &Repository,
        path: &str,
        range: Option<&Range<u64>>,
    ) -> Result<Incoming, ResticError> {
        let mut request = Request::get(format!("{}{path}", repository.path()))
            .header(header::ACCEPT, "application/vnd.x.restic.rest.v2");
        if let Some(Range { start, end }) = range {
            request = request.header(header::RANGE, format!("bytes={start}-{}", end - 1));
        }

        let (sender, response) = self.send(repository, request, Bytes::new()).await?;
        let expected = if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        match response.status() {
            status if status == expected => {
                self.0 = Some(sender);
                Ok(response.into_body())
            }
            StatusCode::NOT_FOUND => Err(ResticError::Damaged(format!("{path} is missing"))),
            StatusCode::RANGE_NOT_SATISFIABLE => Err(ResticError::Damaged(format!("{path} is too short"))),
            StatusCode::UNAUTHORIZED => Err(ResticError::Credentials),
            StatusCode::INTERNAL_SERVER_ERROR => Err(ResticError::Damaged(format!("it can't read {path}"))),
            status if status.is_server_error() => Err(unreachable(status)),
            status => Err(ResticError::Refused(format!("{status} for {path}"))),
        }
    }
}

/// A range of a file that is being downloaded.
pub(super) struct Download<'a> {
    connection: &'a mut Connection,
    route: &'a Route,
    path: String,
    /// The part of the range that has not arrived yet.
    missing: Range<u64>,
    body: Option<Incoming>,
    /// The bytes that have arrived and were not taken yet.
    received: BytesMut,
}

impl Download<'_> {
    /// The next bytes of the range.
    pub fn take(&mut self, length: usize) -> Result<BytesMut, ResticError> {
        let route = self.route;
        while self.received.len() < length {
            route.with_retries(async || self.receive().await)?;
        }
        Ok(self.received.split_to(length))
    }

    /// Receives at least one byte. If this fails or its future is dropped, the connection is dropped too.
    async fn receive(&mut self) -> Result<(), ResticError> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => self.connection.get(&self.route.repository, &self.path, Some(&self.missing)).await?,
        };

        let sender = self.connection.0.take();
        let frame = body.frame().await.transpose().map_err(unreachable)?;
        let data = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
        if data.is_empty() || data.len() as u64 > self.missing.end - self.missing.start {
            return Err(ResticError::Damaged(format!(
                "{} has another length than its index says",
                self.path
            )));
        }

        self.missing.start += data.len() as u64;
        self.received.extend_from_slice(&data);
        self.connection.0 = sender;
        self.body = Some(body);
        Ok(())
    }
}

impl Drop for Download<'_> {
    fn drop(&mut self) {
        // The rest of the response is still on its way, so the connection can't be used again.
        if !self.missing.is_empty() {
            self.connection.0 = None;
        }
    }
}

fn unreachable(reason: impl ToString) -> ResticError {
    ResticError::Unreachable(reason.to_string())
}
