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

/// The delay after a failed receive.
const RECEIVE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Passes each datagram to a flow on this radiator, or over a link to another member.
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
        registry: SessionRegistry,
        table: watch::Receiver<Arc<Routes>>,
        sources: Arc<ClientSources>,
        ending: CancellationToken,
    ) -> Arc<Self> {
        let published = PublishedSockets::default();
        let flows = Flows::new(leases.clone(), registry, sources, published.clone(), ending.clone());
        let links = MemberLinks::new(link.clone(), leases.clone(), table.clone(), published.clone(), ending);
        Arc::new(Self { link, leases, table, published, flows, links })
    }

    /// Serves a published port. Never returns.
    pub async fn serve_port(self: Arc<Self>, socket: Arc<UdpSocket>, at: SocketAddr) {
        let _open_for_replies = self.published.enter(at, socket.clone());
        loop {
            match packet_info::receive(&socket).await {
                Ok(Some(received)) => self.handle_client_datagram(received, at.port()),
                Ok(None) => {}
                Err(e) => {
                    tracing::warn!(address = %at, error = %e, "can't receive a datagram");
                    tokio::time::sleep(RECEIVE_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Serves a member that has opened a link, until the link ends or the member is refused.
    pub async fn serve_member(self: Arc<Self>, mut tls: TlsStream<TcpStream>, node: NodeId) {
        let certificates = tls.get_ref().1.peer_certificates().map(|certificates| certificates.to_vec());
        let (replies, queued) = FrameQueue::open();
        let via = ViaMember { node, replies: Arc::new(replies) };

        let serving = async {
            drop_late_frames(tls.get_ref().0)?;
            tls.write_u8(0).await?;
            tls.flush().await?;
            let on_frame =
                |head: DatagramHead, payload: &[u8]| self.handle_member_datagram(&via, head, payload);
            exchange(tls, queued, &self.leases, on_frame).await
        };

        let ended: io::Result<()> = tokio::select! {
            ended = serving => ended,
            () = self.link.wait_until_refused(certificates.as_deref()) => Ok(()),
        };
        tracing::debug!(node, ?ended, "a member's link for datagrams has ended");
    }

    fn serves(&self, route: &Route) -> bool {
        route.active == Some(self.link.node) && self.leases.holds(&route.name, route.epoch)
    }

    fn handle_client_datagram(&self, received: ClientDatagram, published: u16) {
        let ClientDatagram { payload, client, destination, is_broadcast } = received;
        let routes = self.table.borrow().clone();
        let Some((route, part)) = routes.by_udp_port(published) else { return };
        if is_refused(&routes, &route.name, published, client.ip()) {
            return tracing::debug!(%client, published, "dropped a datagram from outside the house");
        }

        let ends = FlowEnds { client, server: SocketAddr::new(destination, published) };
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

    fn handle_member_datagram(&self, via: &ViaMember, head: DatagramHead, payload: &[u8]) {
        let routes = self.table.borrow().clone();
        let routed = routes.by_udp_port(head.ends.server.port());
        let Some((route, part)) = routed.filter(|(route, _)| route.name == head.service) else { return };

        if route.epoch > head.epoch && route.active != Some(self.link.node) {
            via.replies.push(&DatagramHead { has_moved: true, ..head }, &[], None);
        } else if let Some(part) = part
            && route.epoch >= head.epoch
            && self.serves(route)
        {
            let is_web_server = routes.web_server == Some(part.plain.ip());
            self.flows.pass(route, part, is_web_server, head.ends, (payload.to_vec(), Some(via.clone())));
        }
    }
}
