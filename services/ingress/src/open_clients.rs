//! The clients that are connected to this ingress. Those that have not exchanged a byte with their service yet lose
//! nothing by waiting, so the floating address stays until they are served.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionEnds {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientStage {
    Waiting,
    /// The client was parked and reached its service at this time. Neither side has sent anything yet.
    Reached(Instant),
    /// Data has passed since that time.
    Served(Instant),
}

#[derive(Debug, Clone, Copy)]
pub struct KnownClient {
    pub ends: ConnectionEnds,
    pub accepted: Instant,
    pub stage: ClientStage,
}

impl KnownClient {
    pub fn is_served(&self) -> bool {
        matches!(self.stage, ClientStage::Served(_))
    }
}

#[derive(Default)]
struct ClientTable {
    next_number: u64,
    clients: BTreeMap<u64, KnownClient>,
}

#[derive(Default)]
pub struct OpenClients {
    known: Mutex<ClientTable>,
    changed: Notify,
}

/// Counts a client as connected until it is dropped.
pub struct OpenClient(Arc<OpenClients>, u64);

impl OpenClients {
    pub fn enter(self: &Arc<Self>, ends: ConnectionEnds) -> OpenClient {
        let mut known = self.known.lock();
        let number = known.next_number;
        known.next_number += 1;

        let client = KnownClient { ends, accepted: Instant::now(), stage: ClientStage::Waiting };
        known.clients.insert(number, client);
        self.changed.notify_one();
        OpenClient(self.clone(), number)
    }

    /// The clients that have connected to an address.
    pub fn at(&self, ip: IpAddr) -> Vec<KnownClient> {
        self.known.lock().clients.values().filter(|client| client.ends.server.ip() == ip).copied().collect()
    }

    pub fn ends_at(&self, ip: IpAddr) -> BTreeSet<ConnectionEnds> {
        self.at(ip).into_iter().map(|client| client.ends).collect()
    }

    /// Returns once a client has come or gone since the last call. Only one task may wait.
    pub async fn wait_for_change(&self) {
        self.changed.notified().await;
    }
}

impl OpenClient {
    pub fn set_stage(&self, stage: ClientStage) {
        let OpenClient(all, number) = self;
        if let Some(client) = all.known.lock().clients.get_mut(number) {
            client.stage = stage;
        }
    }
}

impl Drop for OpenClient {
    fn drop(&mut self) {
        let OpenClient(all, number) = &*self;
        all.known.lock().clients.remove(number);
        all.changed.notify_one();
    }
}
