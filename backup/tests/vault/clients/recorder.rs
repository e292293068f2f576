//! An HTTP proxy in front of a vault that records each request with its response, and can spoil the upload of a pack.

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// A request and its response.
#[derive(Debug, Clone)]
pub struct Exchange {
    pub method: String,
    pub path: String,
    pub is_chunked: bool,
    pub status: u16,
    pub response_type: Option<String>,
    pub response_length: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadFault {
    ChangedByte,
    LostAnswer,
}

#[derive(Default)]
struct Recording {
    exchanges: Vec<Exchange>,
    fault: Option<UploadFault>,
}

pub struct Recorder {
    pub at: SocketAddr,
    recording: Arc<Mutex<Recording>>,
    task: JoinHandle<()>,
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Recorder {
    pub async fn before(vault: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let recording = Arc::new(Mutex::new(Recording::default()));
        Self { at, task: tokio::spawn(accept(listener, vault, recording.clone())), recording }
    }

    /// Makes the next upload of a pack suffer this fault.
    pub fn spoil(&self, fault: UploadFault) {
        self.recording.lock().fault = Some(fault);
    }

    pub fn clear(&self) {
        self.recording.lock().exchanges.clear();
    }

    /// The requests with this method whose path contains `part`, in the order of their answers.
    pub fn seen(&self, method: &str, part: &str) -> Vec<Exchange> {
        let recording = self.recording.lock();
        recording.exchanges.iter().filter(|e| e.method == method && e.path.contains(part)).cloned().collect()
    }

    /// The response statuses of the requests with this method whose path contains `part`.
    pub fn statuses(&self, method: &str, part: &str) -> Vec<u16> {
        self.seen(method, part).iter().map(|exchange| exchange.status).collect()
    }
}

async fn accept(listener: TcpListener, vault: SocketAddr, recording: Arc<Mutex<Recording>>) {
    let mut served = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let recording = recording.clone();
        let service = service_fn(move |request| forward(request, vault, recording.clone()));
        served.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

/// Forwards a request to the vault and records the exchange. An error closes the client's connection.
async fn forward(
    request: Request<Incoming>,
    vault: SocketAddr,
    recording: Arc<Mutex<Recording>>,
) -> std::io::Result<Response<Incoming>> {
    let (parts, body) = request.into_parts();
    let method = parts.method.to_string();
    let path = parts.uri.to_string();
    let is_chunked = parts.headers.contains_key(TRANSFER_ENCODING);

    let is_pack = method == "POST" && path.contains("/data/");
    let fault = if is_pack { recording.lock().fault.take() } else { None };
    let body: Either<Incoming, Full<Bytes>> = if fault == Some(UploadFault::ChangedByte) {
        let mut content = body.collect().await.map_err(std::io::Error::other)?.to_bytes().to_vec();
        content[0] ^= 1;
        Either::Right(Full::new(Bytes::from(content)))
    } else {
        Either::Left(body)
    };

    let stream = TokioIo::new(TcpStream::connect(vault).await?);
    let (mut sender, connection) = handshake(stream).await.map_err(std::io::Error::other)?;
    tokio::spawn(connection);
    let response =
        sender.send_request(Request::from_parts(parts, body)).await.map_err(std::io::Error::other)?;

    let header = |name| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
    let response_type = header(CONTENT_TYPE);
    let length = header(CONTENT_LENGTH);
    let status = response.status().as_u16();
    let response_length = length.map(|length| length.parse().unwrap());
    let exchange = Exchange { method, path, is_chunked, status, response_type, response_length };
    recording.lock().exchanges.push(exchange);

    if fault == Some(UploadFault::LostAnswer) {
        return Err(std::io::Error::other("the answer is lost"));
    }
    Ok(response)
}
