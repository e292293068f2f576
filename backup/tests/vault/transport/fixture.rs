//! Alice's side of a connection, and keys of others.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use thermidor_model::name::HomeName;
use thermidor_transport::{
    AcceptedConnection, Acceptor, OwnCertificate, Pins, TransportKeyPair, Welcome, welcome,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use zeroize::Zeroizing;

pub const TIMEOUT: Duration = Duration::from_secs(30);

pub fn home(name: &str) -> HomeName {
    HomeName::new(name).unwrap()
}

pub fn key(n: u8) -> TransportKeyPair {
    TransportKeyPair::from_seed(Zeroizing::new([n; 32])).unwrap()
}

pub fn own(n: u8, generation: u64) -> OwnCertificate {
    OwnCertificate::new(&key(n), generation).unwrap()
}

/// Alice (key 1) listens, accepts bob (key 2) and echoes what he sends, and what pairing homes send.
pub struct Alice {
    pub at: SocketAddr,
    pub pins: Pins,
    /// The reasons for which connections were refused.
    pub refused: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Drop for Alice {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Alice {
    pub async fn start(timeout: Duration) -> Self {
        let pins = Pins::default();
        pins.set([key(2).public()].into());
        let acceptor = Acceptor::new(&[own(1, 7)], pins.clone(), timeout).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let refused: Arc<Mutex<Vec<String>>> = Arc::default();
        let refusals = refused.clone();

        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                let refusals = refusals.clone();
                tokio::spawn(async move {
                    let mut stream = match acceptor.accept(stream).await {
                        Ok(AcceptedConnection::Friend { mut stream, generation, .. }) => {
                            let vault = home("alice");
                            let home = home("bob");
                            let first = Welcome { vault, home, generation, read_only: false };
                            welcome(&mut stream, first).await.unwrap();
                            stream
                        }
                        Ok(AcceptedConnection::Guest(stream)) => stream,
                        Err(error) => return refusals.lock().unwrap().push(error.to_string()),
                    };

                    let mut chunk = [0; 1024];
                    while let Ok(count @ 1..) = stream.read(&mut chunk).await {
                        if stream.write_all(&chunk[..count]).await.is_err() {
                            return;
                        }
                        let _ = stream.flush().await;
                    }
                });
            }
        });
        Self { at, pins, refused, task }
    }

    pub fn addresses(&self) -> Vec<String> {
        vec![self.at.to_string()]
    }

    /// Waits until that many connections were refused.
    pub async fn wait_for_refusals(&self, count: usize) -> Vec<String> {
        for _ in 0..500 {
            let refused = self.refused.lock().unwrap().clone();
            if refused.len() >= count {
                return refused;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{:?}", self.refused.lock().unwrap());
    }
}
