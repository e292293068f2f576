//! A connection between a client and a server on this machine that can be cut, or stop transferring, after some bytes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

#[derive(Default)]
struct State {
    sent: AtomicU64,
    max: AtomicU64,
    cuts: AtomicBool,
    hits: AtomicU64,
}

pub struct LossyLink {
    pub at: SocketAddr,
    state: Arc<State>,
    task: JoinHandle<()>,
}

impl Drop for LossyLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LossyLink {
    /// Counts and limits what the client sends.
    pub async fn to(server: SocketAddr) -> Self {
        Self::open(server, false).await
    }

    /// Counts and limits what the server sends.
    pub async fn for_downloads_from(server: SocketAddr) -> Self {
        Self::open(server, true).await
    }

    async fn open(server: SocketAddr, for_downloads: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let state = Arc::new(State { max: AtomicU64::new(u64::MAX), ..State::default() });
        let shared = state.clone();

        let task = tokio::spawn(async move {
            let mut all = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.unwrap();
                let shared = shared.clone();
                all.spawn(async move {
                    let server = TcpStream::connect(server).await.unwrap();
                    let (from_client, to_client) = client.into_split();
                    let (from_server, to_server) = server.into_split();
                    let unlimited = State { max: AtomicU64::new(u64::MAX), ..State::default() };
                    let (up, down) =
                        if for_downloads { (&unlimited, &*shared) } else { (&*shared, &unlimited) };
                    // Whichever side ends first closes the other.
                    tokio::select! {
                        () = forward(from_client, to_server, up) => {}
                        () = forward(from_server, to_client, down) => {}
                    }
                });
            }
        });
        Self { at, state, task }
    }

    /// Makes the link fail after `bytes` more bytes: it is cut if `cuts` is set, and stalls otherwise.
    pub fn fail_after(&self, bytes: u64, cuts: bool) {
        self.state.cuts.store(cuts, Ordering::SeqCst);
        self.state.max.store(self.sent() + bytes, Ordering::SeqCst);
    }

    pub fn repair(&self) {
        self.state.max.store(u64::MAX, Ordering::SeqCst);
    }

    /// Bytes that were sent in the counted direction.
    pub fn sent(&self) -> u64 {
        self.state.sent.load(Ordering::SeqCst)
    }

    /// How many chunks have run into the limit.
    pub fn hits(&self) -> u64 {
        self.state.hits.load(Ordering::SeqCst)
    }
}

async fn forward(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    state: &State,
) {
    let mut chunk = vec![0; 16 << 10];
    loop {
        let Ok(count @ 1..) = from.read(&mut chunk).await else { return };
        let sent = state.sent.fetch_add(count as u64, Ordering::SeqCst) + count as u64;
        if sent > state.max.load(Ordering::SeqCst) {
            state.hits.fetch_add(1, Ordering::SeqCst);
        }

        while sent > state.max.load(Ordering::SeqCst) {
            if state.cuts.load(Ordering::SeqCst) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        if to.write_all(&chunk[..count]).await.is_err() {
            return;
        }
    }
}
