//! The flows to containers on this radiator: a socket for each client and address that it has asked, for as long as
//! datagrams pass and the lease has not ended. During a pause a flow stays, and drops its datagrams.

use super::byte_queue::{ByteQueue, ByteQueueReceiver, byte_queue};
use super::frames::{DatagramHead, FlowEnds, FrameQueue};
use super::packet_info;
use super::packet_info::receive_reply;
use crate::client_sources::{ClientSources, open_udp};
use crate::outsiders::is_outsider;
use crate::rare_event::rare_event;
use crate::routes::{PartAddress, Route};
use crate::session_registry::{Leases, SessionGuard, SessionLease, SessionRegistry};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use thermidor_fence::lease_page::Standing;
use thermidor_model::NodeId;
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

const FLOWS_MAX: usize = 4096;
/// A flow that was evicted keeps its task and its socket until it notices.
const TASKS_MAX: usize = FLOWS_MAX + FLOWS_MAX / 8;
/// How many bytes may wait for all flows together.
const QUEUED_MAX: usize = 4 << 20;

/// A flow is short until its client has sent more datagrams than this: a resolver asks for both families.
const SHORT_MAX: u64 = 2;
/// How long a short flow and a lasting flow may be silent: as long as the kernel tracks them.
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const LASTING_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// After so long without a reply it is checked whether replies to the client's address still come back.
const UNANSWERED_TIMEOUT: Duration = Duration::from_secs(3);

/// How many bytes, and how many datagrams, of a client are sent again if IPv6 is refused.
const KEPT_BYTES_MAX: usize = 4096;
const KEPT_MAX: usize = 8;

/// The link over which a datagram came, and its replies go back.
#[derive(Clone)]
pub struct ViaMember {
    pub node: NodeId,
    pub replies: Arc<FrameQueue>,
}

/// Identifies a flow, which stays the same when the floating address moves. The member is set only for a loopback
/// client, because that address is a different one on each radiator.
type FlowKey = (FlowEnds, Option<NodeId>);

/// A client's datagram.
type ToPart = (Vec<u8>, Option<ViaMember>);

struct FlowEntry {
    queue: ByteQueue<ToPart>,
    epoch: u64,
    backend: SocketAddr,
    datagrams: u64,
    last_used: Instant,
}

pub struct Flows {
    leases: Leases,
    registry: SessionRegistry,
    sources: Arc<ClientSources>,
    published: PublishedSockets,
    ending: CancellationToken,
    open: Mutex<HashMap<FlowKey, FlowEntry>>,
    room: Arc<Semaphore>,
    tasks: Arc<Semaphore>,
    short_idle: Duration,
}

impl Flows {
    pub fn new(
        leases: Leases,
        registry: SessionRegistry,
        sources: Arc<ClientSources>,
        published: PublishedSockets,
        ending: CancellationToken,
    ) -> Arc<Self> {
        let room = Arc::new(Semaphore::new(QUEUED_MAX));
        Arc::new(Self {
            leases,
            registry,
            sources,
            published,
            ending,
            open: Mutex::default(),
            room,
            tasks: Arc::new(Semaphore::new(TASKS_MAX)),
            short_idle: SHORT_IDLE_TIMEOUT,
        })
    }

    /// Passes a datagram to its flow, which begins if there is none.
    pub fn pass(
        self: &Arc<Self>,
        route: &Route,
        part: PartAddress,
        is_web_server: bool,
        ends: FlowEnds,
        datagram: ToPart,
    ) {
        let key = match &datagram.1 {
            Some(via) if ends.client.ip().is_loopback() => (ends, Some(via.node)),
            _ => (ends, None),
        };

        let mut open = self.open.lock();
        let fits = |flow: &FlowEntry| {
            flow.epoch == route.epoch && flow.backend == part.plain && !flow.queue.is_closed()
        };
        if !open.get(&key).is_some_and(fits) {
            open.remove(&key);
            make_room(&mut open);
            match self.begin(route, part, is_web_server, key) {
                Ok(flow) => open.insert(key, flow),
                Err(e) => return tracing::debug!(service = %route.name, error = %e, "can't begin a flow"),
            };
        }

        if let Some(flow) = open.get_mut(&key) {
            flow.datagrams += 1;
            flow.last_used = Instant::now();
            let bytes = datagram.0.len();
            flow.queue.push(datagram, bytes);
        }
    }

    fn begin(
        self: &Arc<Self>,
        route: &Route,
        part: PartAddress,
        is_web_server: bool,
        key: FlowKey,
    ) -> io::Result<FlowEntry> {
        let task = self.tasks.clone().try_acquire_owned().map_err(io::Error::other)?;
        let service = route.name.clone();
        let epoch = route.epoch;
        let lease = SessionLease { service: service.clone(), epoch, needs_lease: true, address: None };
        let session = Arc::new(self.registry.enter(lease)?);
        let (queue, queued) = byte_queue(self.room.clone());
        let head = DatagramHead { service, epoch, ends: key.0, has_moved: false };

        let flows = self.clone();
        tokio::spawn(async move {
            let _permit = task;
            let flow = OpenFlow { flows: &flows, head, part, is_web_server, session: session.clone() };
            tokio::select! {
                biased;
                () = rare_event(flows.ending.cancelled()) => {}
                () = rare_event(session.wait_for_cut()) => {}
                ended = flow.run(queued) => if let Err(e) = ended {
                    tracing::debug!(client = %key.0.client, backend = %part.plain, error = %e, "a flow has ended");
                },
            }

            let mut open = flows.open.lock();
            if open.get(&key).is_some_and(|flow| flow.queue.is_closed()) {
                open.remove(&key);
            }
        });
        Ok(FlowEntry { queue, epoch, backend: part.plain, datagrams: 0, last_used: Instant::now() })
    }
}

/// Ends an eighth of the flows when the table is full: short ones first, and of them the oldest. So a flood of queries
/// neither keeps new clients out nor ends a call.
fn make_room(open: &mut HashMap<FlowKey, FlowEntry>) {
    if open.len() < FLOWS_MAX {
        return;
    }

    let mut ranked: Vec<_> =
        open.iter().map(|(key, flow)| ((flow.datagrams > SHORT_MAX, flow.last_used), *key)).collect();
    ranked.sort_unstable_by_key(|(rank, _)| *rank);
    for (_, key) in &ranked[..FLOWS_MAX / 8] {
        open.remove(key);
    }
}

struct OpenFlow<'a> {
    flows: &'a Flows,
    head: DatagramHead,
    part: PartAddress,
    is_web_server: bool,
    session: Arc<SessionGuard>,
}

/// A flow's socket, and where it leads if it has the client's address.
struct FlowSocket {
    socket: UdpSocket,
    as_client: Option<SocketAddr>,
}

impl FlowSocket {
    fn is_ipv6(&self) -> bool {
        self.as_client.is_some_and(|backend| backend.is_ipv6())
    }
}

impl OpenFlow<'_> {
    async fn run(&self, mut queued: ByteQueueReceiver<ToPart>) -> io::Result<()> {
        let mut upstream = self.open(self.backend_as_client().await)?;
        let mut via: Option<ViaMember> = None;
        let mut datagrams: u64 = 0;
        let mut unanswered: Vec<Vec<u8>> = Vec::new();
        let mut last_used = Instant::now();
        let mut last_checked = Instant::now();
        let mut idle = std::pin::pin!(sleep_until(last_used + self.flows.short_idle));

        loop {
            let passed = tokio::select! {
                next = queued.next() => {
                    let Some((payload, from)) = next else { return Ok(()) };
                    via = from;
                    datagrams += 1;
                    last_used = Instant::now();
                    if upstream.as_client.is_some() && last_used - last_checked > UNANSWERED_TIMEOUT {
                        last_checked = last_used;
                        if self.backend_as_client().await.is_none() {
                            upstream = self.open(None)?;
                        }
                    }
                    let sent = self.send(&upstream, &payload);
                    let bytes = payload.len() + unanswered.iter().map(Vec::len).sum::<usize>();
                    if upstream.is_ipv6() && bytes <= KEPT_BYTES_MAX && unanswered.len() < KEPT_MAX {
                        unanswered.push(payload);
                    }
                    sent
                }
                reply = receive_reply(&upstream.socket) => reply.and_then(|payload| {
                    unanswered.clear();
                    last_used = Instant::now();
                    last_checked = Instant::now();
                    self.reply(via.as_ref(), &payload)
                }),
                () = &mut idle => {
                    if self.session.is_paused(&self.flows.leases) {
                        last_used = Instant::now();
                    }
                    let idle_timeout = if datagrams > SHORT_MAX { LASTING_IDLE_TIMEOUT } else { self.flows.short_idle };
                    let end = last_used + idle_timeout;
                    if end <= Instant::now() {
                        return Ok(());
                    }
                    idle.as_mut().reset(end);
                    Ok(())
                }
            };

            let Err(e) = passed else { continue };
            if e.kind() != io::ErrorKind::ConnectionRefused {
                return Err(e);
            }

            // If IPv4 is refused too, the app does not listen yet.
            self.flows.sources.record_ipv6_refusal(self.part, upstream.is_ipv6());
            if !upstream.is_ipv6() {
                return Err(e);
            }

            upstream = self.open(None)?;
            for payload in std::mem::take(&mut unanswered) {
                self.send(&upstream, &payload)?;
            }
        }
    }

    async fn backend_as_client(&self) -> Option<SocketAddr> {
        self.flows.sources.udp_backend(self.part, self.head.ends.client.ip()).await
    }

    fn open(&self, as_client: Option<SocketAddr>) -> io::Result<FlowSocket> {
        if as_client.is_none() && self.is_web_server && is_outsider(self.head.ends.client.ip()) {
            // The client's browser goes on over TCP.
            return Err(io::Error::other("the web server would take it for a client of the LAN"));
        }
        let socket =
            open_udp(as_client.map(|_| self.head.ends.client), as_client.unwrap_or(self.part.plain))?;
        Ok(FlowSocket { socket, as_client })
    }

    /// Whether a datagram may pass. An error ends the flow.
    fn may_pass(&self) -> io::Result<bool> {
        match self.session.standing(&self.flows.leases) {
            Standing::Held { .. } => Ok(true),
            Standing::Paused { .. } => Ok(false),
            Standing::Ended => Err(io::Error::other("its lease has ended")),
        }
    }

    fn send(&self, upstream: &FlowSocket, payload: &[u8]) -> io::Result<()> {
        if !self.may_pass()? {
            return Ok(());
        }
        match socket2::SockRef::from(&upstream.socket).send(payload) {
            // A full buffer loses this datagram only.
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(()),
            sent => sent.map(drop),
        }
    }

    fn reply(&self, via: Option<&ViaMember>, payload: &[u8]) -> io::Result<()> {
        if !self.may_pass()? {
            return Ok(());
        }
        match via {
            Some(via) => via.replies.push(&self.head, payload, Some(self.session.clone())),
            None => self.flows.published.reply(self.head.ends, payload),
        }
        Ok(())
    }
}

/// The open UDP ports, through which replies leave. Clones share them.
#[derive(Clone, Default)]
pub struct PublishedSockets(Arc<RwLock<BTreeMap<SocketAddr, Arc<UdpSocket>>>>);

/// Keeps a socket in [`PublishedSockets`] until this is dropped.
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
        if let Some(socket) = socket
            && let Err(e) = packet_info::send(socket, payload, server.ip(), client)
        {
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

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_fence::lease_page::{LeasePage, PageLease};

    #[tokio::test]
    async fn a_silent_short_flow_ends_and_leaves_nothing_while_a_longer_one_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let page = LeasePage::create(&path).unwrap();
        page.set("dns", PageLease { epoch: 1, until_ns: u64::MAX }).unwrap();
        let leases = Leases::new(&path);
        let registry = SessionRegistry::new(dir.path());
        let mut flows = Flows::new(
            leases,
            registry,
            Arc::default(),
            PublishedSockets::default(),
            CancellationToken::new(),
        );
        Arc::get_mut(&mut flows).unwrap().short_idle = Duration::from_millis(50);
        // The third client finds no task.
        Arc::get_mut(&mut flows).unwrap().tasks = Arc::new(Semaphore::new(2));

        let app = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = app.local_addr().unwrap();
        let route = Route {
            name: "dns".parse().unwrap(),
            epoch: 1,
            active: None,
            backend: None,
            ports: vec![],
            park_max_ms: None,
            parts: vec![],
        };

        for port in [1, 1, 1, 2, 2, 3] {
            let ends = FlowEnds { client: SocketAddr::new(server.ip(), port), server };
            flows.pass(&route, PartAddress { plain: server, ipv6: None }, false, ends, (vec![7], None));
        }
        assert_eq!(flows.registry.sessions(), 2);

        let lapsed_ns = thermidor_host::clock::boottime_ns();
        page.set("dns", PageLease { epoch: 1, until_ns: lapsed_ns }).unwrap();
        tokio::time::sleep(4 * flows.short_idle).await;
        assert_eq!(flows.registry.sessions(), 2, "none ends during a pause");
        page.set("dns", PageLease { epoch: 1, until_ns: u64::MAX }).unwrap();

        let one_has_ended = async {
            while flows.registry.sessions() == 2 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(SHORT_IDLE_TIMEOUT, one_has_ended).await.unwrap();
        let left: Vec<u16> = flows.open.lock().keys().map(|(ends, _)| ends.client.port()).collect();
        assert_eq!(left, [1]);
    }

    #[test]
    fn when_all_places_are_taken_the_oldest_short_flows_end() {
        let began = Instant::now();
        let server = SocketAddr::from(([192, 0, 2, 50], 53));
        let key = |port: u16| (FlowEnds { client: SocketAddr::from(([192, 0, 2, 9], port)), server }, None);
        let mut open = HashMap::new();
        for port in 0..=FLOWS_MAX as u16 {
            make_room(&mut open);
            let (queue, _) = byte_queue(Arc::new(Semaphore::new(0)));
            let datagrams = if port == 0 { 9 } else { 1 };
            let last_used = began + Duration::from_millis(port.into());
            open.insert(key(port), FlowEntry { queue, epoch: 1, backend: server, datagrams, last_used });
        }
        assert_eq!(
            [0, 1, 512, 513, 4096].map(|port| open.contains_key(&key(port))),
            [true, false, false, true, true]
        );
    }
}
