//! The member's only listener. It does the TLS handshake, identifies the caller, reads requests and writes answers.
//! Invalid input closes that connection and has no other effect.

use crate::node::Node;
use crate::rpc::connection::{RequestError, write_frames};
use crate::rpc::connection_pool::{LARGE_REQUEST_BYTES, LEASE};
use crate::rpc::dial::tune_socket;
use crate::rpc::dispatch;
use crate::rpc::dispatch::{LEADER, Requester};
use crate::rpc::flow::FrameReader;
use crate::rpc::frame::{FRAME_MAX, Frame, STRANGER_FRAME_MAX, framing};
use crate::rpc::versioned_verb;
use bytes::Bytes;
use futures::StreamExt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::NodeId;
use thermidor_tls::UnfinishedHandshakes;
use tokio::io::ReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::codec::FramedRead;

/// The most connections of members at once. Further ones are closed.
const CONNECTIONS_MAX: usize = 512;
/// The most connections without a certificate at once (joining machines, port scanners). Further ones are closed.
const STRANGERS_MAX: usize = 16;
/// The most requests that are handled at once on one connection. The next is read when one of these is finished.
const REQUESTS_MAX: usize = 1024;
/// The most responses that wait to be written on one connection.
const RESPONSES_MAX: usize = 1024;

/// The longest that a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection without a certificate may last.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest that handling a request may take, even if its deadline is later.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after a failed accept, as when no file descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The limits of connections. Each kind has its own, so that no caller without a certificate takes a member's permit.
struct ConnectionLimits {
    handshakes: UnfinishedHandshakes,
    members: Semaphore,
    strangers: Semaphore,
}

/// Accepts until the member stops.
pub(crate) async fn serve(listener: TcpListener, node: Node) {
    let acceptor = match node.identity().server_config(true) {
        Ok(config) => TlsAcceptor::from(config),
        Err(e) => {
            tracing::error!(error = %e, "can't set up TLS: other members can't reach this one");
            return;
        }
    };

    let limits = Arc::new(ConnectionLimits {
        handshakes: UnfinishedHandshakes::default(),
        members: Semaphore::new(CONNECTIONS_MAX),
        strangers: Semaphore::new(STRANGERS_MAX),
    });

    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let acceptor = acceptor.clone();
                let limits = limits.clone();
                let serving = node.clone();
                node.spawn(async move {
                    if let Err(reason) = accept_connection(stream, acceptor, serving, &limits).await {
                        tracing::debug!(%from, reason, "a connection was closed");
                    }
                });
            }
            Err(e) => {
                tracing::warn!(error = %e, "can't accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn accept_connection(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    node: Node,
    limits: &Arc<ConnectionLimits>,
) -> Result<(), String> {
    tune_socket(&stream).map_err(|e| e.to_string())?;
    let from = stream.peer_addr().map_err(|e| e.to_string())?;

    // Anyone in the network can ask for handshakes, which take more computing than anything else here.
    let shared = limits.clone();
    let handshake = node.spawn_on_daemon(async move {
        timeout(slowness::stretched(HANDSHAKE_TIMEOUT), shared.handshakes.run(acceptor.accept(stream))).await
    });
    let stream = handshake
        .await
        .map_err(|e| e.to_string())?
        .ok_or("this member is shutting down")?
        .map_err(|_| "the handshake takes too long")?
        .ok_or("too many newer handshakes are under way")?
        .map_err(|e| format!("the handshake failed: {e}"))?;

    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    match certificate.map(|certificate| node.identity().credentials().read(certificate)) {
        Some(None) => Err("its certificate names no member".into()),
        Some(Some(peer)) => {
            record_generation(&node, from.ip().to_canonical(), peer.member, peer.generation);
            let _permit = limits.members.try_acquire().map_err(|_| "too many connections of members")?;
            serve_requests(stream, FRAME_MAX, node, Requester::Member(Arc::new(peer)), from).await
        }
        None => {
            let _permit =
                limits.strangers.try_acquire().map_err(|_| "too many connections without a certificate")?;
            let serving = serve_requests(stream, STRANGER_FRAME_MAX, node, Requester::Stranger, from);
            timeout(STRANGER_TIMEOUT, serving)
                .await
                .map_err(|_| "a connection without a certificate lasted too long")?
        }
    }
}

/// Records whether the caller is of an earlier generation. Such a caller hangs up after the handshake.
fn record_generation(node: &Node, ip: IpAddr, member: NodeId, generation: u64) {
    // After a rescue this machine's own guard may still have the old certificate.
    let is_outdated = generation < node.identity().generation && member != node.id();
    let mut callers = node.0.outdated_callers.lock();
    if is_outdated {
        callers.insert(ip, Instant::now());
    } else {
        callers.remove(&ip);
    }
}

async fn serve_requests(
    stream: TlsStream<TcpStream>,
    frame_max: usize,
    node: Node,
    asker: Requester,
    from: SocketAddr,
) -> Result<(), String> {
    let (read, write) = tokio::io::split(stream);
    let (responses, outgoing) = mpsc::channel::<Bytes>(RESPONSES_MAX);
    let pongs = matches!(asker, Requester::Member(_)).then(|| responses.clone());
    let frames = FramedRead::new(read, FrameReader::new(framing(frame_max), pongs));

    tokio::select! {
        written = write_frames(write, outgoing) => written.map_err(|e| e.to_string()),
        read = read_requests(frames, node, asker.clone(), responses) => {
            if let Err(reason) = &read {
                tracing::warn!(%from, ?asker, reason, "closed a connection after invalid input");
            }
            read
        }
    }
}

type Frames = FramedRead<ReadHalf<TlsStream<TcpStream>>, FrameReader>;

async fn read_requests(
    mut frames: Frames,
    node: Node,
    asker: Requester,
    responses: mpsc::Sender<Bytes>,
) -> Result<(), String> {
    let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
    while let Some(bytes) = frames.next().await {
        let bytes = match bytes {
            Ok(bytes) => bytes.freeze(),
            // A frame that is too long is invalid input; other errors are a broken network or a crash of the other end.
            Err(e) if e.kind() == std::io::ErrorKind::InvalidData => return Err(e.to_string()),
            Err(e) => {
                tracing::debug!(?asker, error = %e, "a connection broke");
                return Ok(());
            }
        };

        match Frame::decode(bytes).map_err(|e| e.to_string())? {
            Frame::Ping => {
                if responses.send(Frame::Pong.encode()).await.is_err() {
                    return Ok(());
                }
            }
            Frame::Request { id, deadline_ms, verb, body } => {
                let Ok(permit) = permits.clone().acquire_owned().await else { return Ok(()) };
                let time_limit = Duration::from_millis(u64::from(deadline_ms)).min(REQUEST_TIMEOUT);
                let deadline = Instant::now() + time_limit;
                let stays = stays_with_consensus(versioned_verb::plain(&verb), body.len());
                let request = Request {
                    node: node.clone(),
                    asker: asker.clone(),
                    id,
                    verb,
                    body,
                    deadline,
                    responses: responses.clone(),
                    permit,
                };

                if stays {
                    // The task ends with this thread, so it need not watch for the member's stop.
                    tokio::spawn(request.respond());
                } else {
                    node.spawn_on_daemon(request.respond());
                }
            }
            _ => return Err("the other end sent an answer instead of a request".into()),
        }
    }
    Ok(())
}

/// A request that was read and is not answered yet.
struct Request {
    node: Node,
    asker: Requester,
    id: u64,
    verb: String,
    body: Bytes,
    deadline: Instant,
    responses: mpsc::Sender<Bytes>,
    permit: OwnedSemaphorePermit,
}

impl Request {
    async fn respond(self) {
        let result = dispatch::serve(&self.node, &self.asker, &self.verb, self.body, self.deadline).await;
        let frame = frame_of(self.id, result).encode();
        // An error means that the connection has closed meanwhile. The other end counts the response as lost.
        drop(self.responses.send(frame).await);
        drop(self.permit);
    }
}

/// Whether a request is handled on the thread of consensus. That is so for the frequent requests, which neither block
/// nor compute for long.
fn stays_with_consensus(verb: &str, bytes: usize) -> bool {
    bytes <= LARGE_REQUEST_BYTES
        && (verb.starts_with("raft/") || ["home/propose", LEADER, LEASE, "lead/report"].contains(&verb))
}

fn frame_of(id: u64, result: Result<Bytes, RequestError>) -> Frame {
    match result {
        Ok(body) => Frame::Response { id, body },
        Err(RequestError::NotLeader(leader)) => Frame::NotLeader { id, leader },
        Err(RequestError::Expelled) => Frame::Expelled { id },
        Err(RequestError::Failed(text)) => Frame::Failure { id, text },
        Err(RequestError::Refused(problem)) => Frame::Refusal { id, problem },
        Err(e @ (RequestError::NotSent(_) | RequestError::Lost(_))) => {
            Frame::Failure { id, text: e.to_string() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_of_a_request_is_small_since_spawning_copies_it() {
        fn size_of_result<F>(_: impl Fn(Request) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size_of_result(Request::respond);
        assert!(bytes < 2048, "{bytes} bytes");
    }

    #[test]
    fn large_requests_and_the_daemons_handlers_stay_off_the_thread_of_consensus() {
        assert!(stays_with_consensus("raft/append", LARGE_REQUEST_BYTES) && stays_with_consensus(LEASE, 100));
        assert!(!stays_with_consensus("raft/append", LARGE_REQUEST_BYTES + 1));
        assert!(!stays_with_consensus("app/logs", 100) && !stays_with_consensus("home/join", 100));
    }
}
