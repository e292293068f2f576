//! What all listeners and connections of an ingress share.

use crate::client_sharing::ClientSharing;
use crate::client_sources::ClientSources;
use crate::gateway::GatewayWatch;
use crate::open_clients::OpenClients;
use crate::retry_gate::Gates;
use crate::routes::Routes;
use crate::session_registry::{Leases, SessionRegistry};
use crate::session_threads::SessionThreads;
use crate::splice_pipes::SplicePipes;
use crate::udp::UdpRelay;
use crate::write_barrier::WriteBarriers;
use std::path::Path;
use std::sync::Arc;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_network::floating_address::RemovedAddresses;
use thermidor_tls::UnfinishedHandshakes;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(crate) struct Shared {
    pub run_dir: Arc<Path>,
    pub link: PeerTls,
    pub leases: Leases,
    pub registry: SessionRegistry,
    pub table: watch::Receiver<Arc<Routes>>,
    /// Write each volume back for the replies that wait for it.
    pub barriers: Arc<WriteBarriers>,
    pub threads: Arc<SessionThreads>,
    /// Let only one of the parked connections at each port retry.
    pub gates: Arc<Gates>,
    pub pipes: Arc<SplicePipes>,
    /// Connects to containers from their clients' own addresses.
    pub sources: Arc<ClientSources>,
    pub udp: Arc<UdpRelay>,
    pub clients: Arc<OpenClients>,
    pub sharing: Arc<ClientSharing>,
    pub gateway: GatewayWatch,
    /// Limits how many tunnels are being opened at once.
    pub dials: Arc<Semaphore>,
    /// The unfinished TLS handshakes on the tunnel port.
    pub handshakes: UnfinishedHandshakes,
    pub removed_addresses: RemovedAddresses,
    pub ending: CancellationToken,
}

impl Shared {
    pub fn routes(&self) -> Arc<Routes> {
        self.table.borrow().clone()
    }
}
