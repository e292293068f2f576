//! The open UDP ports, through which replies leave.

use super::frames::FlowEnds;
use super::packet_info;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use tokio::net::UdpSocket;

/// Clones are the same.
#[derive(Clone, Default)]
pub struct PublishedSockets(Arc<RwLock<BTreeMap<SocketAddr, Arc<UdpSocket>>>>);

/// Keeps a socket among them until it is dropped.
pub struct PublishedSocket(PublishedSockets, SocketAddr);

impl PublishedSockets {
    pub fn enter(&self, at: SocketAddr, socket: Arc<UdpSocket>) -> PublishedSocket {
        self.0.write().insert(at, socket);
        PublishedSocket(self.clone(), at)
    }

    pub fn reply(&self, FlowEnds { client, server }: FlowEnds, payload: &[u8]) {
        let all: IpAddr =
            if server.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let sockets = self.0.read();
        let socket = sockets.get(&server).or_else(|| sockets.get(&SocketAddr::new(all, server.port())));
        if let Some(Err(e)) = socket.map(|socket| packet_info::send(socket, payload, server.ip(), client)) {
            tracing::debug!(%client, %server, error = %e, "dropped a reply");
        }
    }
}

impl Drop for PublishedSocket {
    fn drop(&mut self) {
        let PublishedSocket(all, at) = &*self;
        all.0.write().remove(at);
    }
}
