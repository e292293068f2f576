//! Decides where a datagram goes that comes from a client or from another member.

use super::flows::{Flows, PublishedSockets, ViaMember};
use super::frames::{DatagramHead, FlowEnds, FrameQueue, drop_late_frames, exchange};
use super::member_links::MemberLinks;
use super::packet_info::{self, ClientDatagram};
use crate::client_sources::ClientSources;
use crate::outsiders::is_refused;
use crate::routes::{Route, Routes};
use crate::session_registry::{Leases, SessionRegistry};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_model::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// Pause after a failed receive.
const RECEIVE_PAUSE: Duration = Duration::from_millis(50);

pub struct UdpRelay {
    link: PeerTls,
    leases: Leases,
    table: watch::Receiver<Arc<Routes>>,
    published: PublishedSockets,
    flows: Arc<Flows>,
    links: Arc<MemberLinks>,
}

impl UdpRelay {
    pub fn new(
        link: PeerTls,
        leases: Leases,
        cuts: SessionRegistry,
        table: watch::Receiver<Arc<Routes>>,
        sources: Arc<ClientSources>,
        ending: CancellationToken,
    ) -> Arc<Self> {
        let published = PublishedSockets::default();
        let flows = Flows::new(leases.clone(), cuts, sources, published.clone(), ending.clone());
        let links = MemberLinks::new(link.clone(), leases.clone(), table.clone(), published.clone(), ending);
        Arc::new(Self { link, leases, table, published, flows, links })
    }

    /// Serves a published port. Never returns.
    pub async fn serve_port(self: Arc<Self>, socket: Arc<UdpSocket>, at: SocketAddr) {
        let _open_for_replies = self.published.enter(at, socket.clone());
        loop {
            match packet_info::receive(&socket).await {
                Ok(Some(received)) => self.take_from_client(received, at.port()),
                Ok(None) => {}
                Err(e) => {
                    tracing::warn!(address = %at, error = %e, "can't receive a datagram");
                    tokio::time::sleep(RECEIVE_PAUSE).await;
                }
            }
        }
    }

    /// Serves a member that has opened a link, until that ends or the member is refused.
    pub async fn serve_member(self: Arc<Self>, mut tls: TlsStream<TcpStream>, node: NodeId) {
        let shown = tls.get_ref().1.peer_certificates().map(|shown| shown.to_vec());
        let (replies, queued) = FrameQueue::open();
        let via = ViaMember { node, replies: Arc::new(replies) };
        let serving = async {
            drop_late_frames(tls.get_ref().0)?;
            tls.write_u8(0).await?;
            tls.flush().await?;
            let arrived = |head: DatagramHead, payload: &[u8]| self.take_from_member(&via, head, payload);
            exchange(tls, queued, &self.leases, arrived).await
        };
        let ended: io::Result<()> = tokio::select! {
            ended = serving => ended,
            () = self.link.wait_until_refused(shown.as_deref()) => Ok(()),
        };
        tracing::debug!(node, ?ended, "a member's link for datagrams has ended");
    }

    fn serves(&self, route: &Route) -> bool {
        route.active == Some(self.link.node) && self.leases.hold(&route.name, route.epoch)
    }

    fn take_from_client(&self, received: ClientDatagram, published: u16) {
        let ClientDatagram { payload, client, asked, is_broadcast } = received;
        let routes = self.table.borrow().clone();
        let Some((route, part)) = routes.by_udp_port(published) else { return };
        if is_refused(&routes, &route.name, published, client.ip()) {
            return tracing::debug!(%client, published, "dropped a datagram from outside the house");
        }
        let ends = FlowEnds { client, server: SocketAddr::new(asked, published) };
        match (self.serves(route), part) {
            (true, Some(part)) => {
                let is_web_server = routes.web_server == Some(part.plain.ip());
                self.flows.pass(route, part, is_web_server, ends, (payload, None));
            }
            (false, _) if !is_broadcast => {
                let head =
                    DatagramHead { service: route.name.clone(), epoch: route.epoch, ends, has_moved: false };
                self.links.pass(&routes, route, &head, &payload);
            }
            _ => {}
        }
    }

    fn take_from_member(&self, via: &ViaMember, head: DatagramHead, payload: &[u8]) {
        let routes = self.table.borrow().clone();
        let found = routes.by_udp_port(head.ends.server.port());
        let Some((route, part)) = found.filter(|(route, _)| route.name == head.service) else { return };
        if route.epoch > head.epoch && route.active != Some(self.link.node) {
            via.replies.push(&DatagramHead { has_moved: true, ..head }, &[], None);
        } else if let Some(part) = part.filter(|_| route.epoch >= head.epoch && self.serves(route)) {
            let is_web_server = routes.web_server == Some(part.plain.ip());
            self.flows.pass(route, part, is_web_server, head.ends, (payload.to_vec(), Some(via.clone())));
        }
    }
}
