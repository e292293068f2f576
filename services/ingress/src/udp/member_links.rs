//! The links over which this radiator passes datagrams to other members. The first datagram opens one, and it stays
//! open.

use super::flows::PublishedSockets;
use super::frames::{DatagramHead, FrameQueue, LINK_OPENING, drop_late_frames, exchange};
use crate::dial::{ConnectError, PEER_TIMEOUT, dial_member};
use crate::routes::{Route, Routes};
use crate::session_registry::Leases;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::slowness;
use thermidor_model::{NodeId, ServiceName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

/// The delay after a link could not be opened. Datagrams for it are dropped meanwhile.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Default)]
struct KnownLinks {
    queues: BTreeMap<NodeId, (SocketAddr, FrameQueue)>,
    /// Members to which the last link could not be opened.
    unreached: BTreeSet<NodeId>,
    /// For each app, an epoch that a member has reported to be over.
    outdated: BTreeMap<ServiceName, u64>,
}

pub struct MemberLinks {
    link: PeerTls,
    leases: Leases,
    table: watch::Receiver<Arc<Routes>>,
    published: PublishedSockets,
    ending: CancellationToken,
    known: Mutex<KnownLinks>,
}

impl MemberLinks {
    pub fn new(
        link: PeerTls,
        leases: Leases,
        table: watch::Receiver<Arc<Routes>>,
        published: PublishedSockets,
        ending: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self { link, leases, table, published, ending, known: Mutex::default() })
    }

    /// Passes a datagram to the active radiator. If the table may be outdated, all members get it: only the one that
    /// holds the lease takes it.
    pub fn pass(self: &Arc<Self>, routes: &Routes, route: &Route, head: &DatagramHead, payload: &[u8]) {
        let mut known = self.known.lock();
        let is_outdated = known.outdated.get(&route.name) == Some(&route.epoch);
        let is_reached = |node: &NodeId| *node != self.link.node && !known.unreached.contains(node);
        let trusted = route.active.filter(|node| is_reached(node) && !is_outdated);

        for (&node, &address) in &routes.members {
            if node == self.link.node || trusted.is_some_and(|active| active != node) {
                continue;
            }
            if known.queues.get(&node).is_none_or(|(at, queue)| *at != address || queue.is_closed()) {
                known.queues.insert(node, (address, self.begin(node, address)));
            }
            known.queues[&node].1.push(head, payload, None);
        }
    }

    fn begin(self: &Arc<Self>, node: NodeId, address: SocketAddr) -> FrameQueue {
        let (queue, queued) = FrameQueue::open();
        let links = self.clone();
        let run = async move {
            let opened =
                tokio::time::timeout(slowness::stretched(PEER_TIMEOUT), links.open(node, address)).await;
            match opened.unwrap_or(Err(ConnectError::Silent { node })) {
                Ok(tls) => {
                    links.known.lock().unreached.remove(&node);
                    let on_frame =
                        |head: DatagramHead, payload: &[u8]| links.handle_reply(node, head, payload);
                    let ended = exchange(tls, queued, &links.leases, on_frame).await;
                    tracing::debug!(node, ?ended, "the link for datagrams has ended");
                }
                Err(reason) => {
                    links.known.lock().unreached.insert(node);
                    tracing::debug!(%reason, "can't open a link for datagrams");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };

        tokio::spawn(self.ending.clone().run_until_cancelled_owned(run));
        queue
    }

    async fn open(&self, node: NodeId, address: SocketAddr) -> Result<TlsStream<TcpStream>, ConnectError> {
        let mut tls = dial_member(&self.link, node, address).await?;
        let accepted = async {
            drop_late_frames(tls.get_ref().0)?;
            tls.write_all(&LINK_OPENING).await?;
            tls.flush().await?;
            tls.read_u8().await
        };
        accepted.await.map_err(|e| ConnectError::tunnel(node, &e))?;
        Ok(tls)
    }

    /// A reply from an older epoch than the table's is dropped.
    fn handle_reply(&self, node: NodeId, head: DatagramHead, payload: &[u8]) {
        let routes = self.table.borrow().clone();
        let is_current = routes
            .by_udp_port(head.ends.server.port())
            .is_some_and(|(route, _)| route.name == head.service && route.epoch <= head.epoch);
        if !is_current || !routes.members.contains_key(&node) {
            return;
        }

        if head.has_moved {
            self.known.lock().outdated.insert(head.service, head.epoch);
        } else {
            self.published.reply(head.ends, payload);
        }
    }
}
