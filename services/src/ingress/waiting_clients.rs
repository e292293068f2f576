//! The clients that have not exchanged a byte with their service yet. They lose nothing by waiting, so the next ingress
//! can take them over, and the floating address stays until they are served.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

#[derive(Default)]
struct Waiting {
    next_number: u64,
    /// The address that each client has reached, and since when it waits; the oldest first.
    clients: BTreeMap<u64, (IpAddr, Instant)>,
    passed_on: Vec<TcpStream>,
}

/// Clones are the same.
#[derive(Clone, Default)]
pub struct WaitingClients(Arc<Mutex<Waiting>>);

/// Counts a client as waiting until it is dropped.
pub struct WaitingClient(WaitingClients, u64);

impl WaitingClients {
    pub fn enter(&self, reached: IpAddr) -> WaitingClient {
        let mut waiting = self.0.lock();
        let number = waiting.next_number;
        waiting.next_number += 1;
        waiting.clients.insert(number, (reached, Instant::now()));
        WaitingClient(self.clone(), number)
    }

    /// The sockets for the next ingress; `None`: some client still waits here.
    pub fn take_passed_on(&self) -> Option<Vec<TcpStream>> {
        let mut waiting = self.0.lock();
        if waiting.clients.is_empty() { Some(std::mem::take(&mut waiting.passed_on)) } else { None }
    }

    /// How long the first client at an address has waited; `None`: nobody waits there.
    pub fn longest_wait(&self, at: IpAddr) -> Option<Duration> {
        self.0.lock().clients.values().find(|(reached, _)| *reached == at).map(|(_, since)| since.elapsed())
    }
}

impl WaitingClient {
    /// Keeps the client's socket for the next ingress.
    pub fn pass_on(self, client: TcpStream) {
        let WaitingClient(all, _) = &self;
        all.0.lock().passed_on.push(client);
    }
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        let WaitingClient(all, number) = &*self;
        all.0.lock().clients.remove(number);
    }
}
