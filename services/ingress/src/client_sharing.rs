//! A client that only listens can't tell that the holder of the floating address has lost its power. So the holder
//! tells the other ingresses who is connected, and the next holder [tickles](super::tickle) those clients.
//!
//! The holder keeps a link to each other member's tunnel port. The member answers its opening with all clients of
//! earlier holders that it knows; then the holder sends its whole list whenever that has changed.

use super::dial::{ConnectError, PEER_TIMEOUT, dial_member};
use super::open_clients::{ConnectionEnds, OpenClients};
use super::routes::Routes;
use super::{tcp, tickle};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use thermidor_fence::peer_tls::PeerTls;
use thermidor_host::slowness;
use thermidor_model::{Backoff, NodeId};
use thermidor_network::floating_address::RemovedAddresses;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::{client, server};

/// The bytes that are sent in place of a tunnel's opening frame. They identify the version of the lists.
pub const SHARING_OPENING: [u8; 6] = *b"TMC1\0\0";

/// The length of the longest list, in bytes. 4096 clients over IPv6 take 160 KiB.
const LIST_MAX: u32 = 4 << 20;
/// The shortest time between two lists. A client that connects within it before a power cut stays unknown.
const LIST_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before a link is opened again. It doubles while the member refuses.
const BACKOFF: Backoff = Backoff::from_secs(1, 64);
/// How soon the kernel notices that a member has restarted or gone, and so has lost its list.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// How many times a client is tickled. Its answer may still go to the old holder, or be lost.
const TICKLES: u32 = 5;
const TICKLE_INTERVAL: Duration = Duration::from_secs(1);
/// How many responses of members may wait for the next round of tickles.
const RESPONSES_MAX: usize = 8;

type ClientList = BTreeSet<ConnectionEnds>;

/// The last list of a member, and whether its link is still open.
struct SharedList {
    clients: ClientList,
    link: Weak<()>,
}

/// Shares this radiator's clients while it holds the floating address, and keeps the lists of other holders.
pub struct ClientSharing {
    link: PeerTls,
    own: Arc<OpenClients>,
    elsewhere: Mutex<BTreeMap<NodeId, SharedList>>,
}

impl ClientSharing {
    pub fn new(link: PeerTls, own: Arc<OpenClients>) -> Arc<Self> {
        Arc::new(Self { link, own, elsewhere: Mutex::default() })
    }

    /// How many clients of other radiators are known here.
    pub fn count(&self) -> usize {
        self.elsewhere.lock().values().map(|list| list.clients.len()).sum()
    }

    fn known_clients(&self) -> ClientList {
        self.elsewhere.lock().values().flat_map(|list| &list.clients).copied().collect()
    }

    /// Keeps the lists of a holder that has opened a link, until the link ends or the member is refused.
    pub async fn serve_holder(self: Arc<Self>, mut tls: server::TlsStream<TcpStream>, node: NodeId) {
        let certificates = tls.get_ref().1.peer_certificates().map(|certificates| certificates.to_vec());
        tokio::select! {
            Err(e) = self.keep_lists(&mut tls, node) => tracing::debug!(node, error = %e, "a holder's link has ended"),
            () = self.link.wait_until_refused(certificates.as_deref()) => {}
        }
    }

    async fn keep_lists(
        &self,
        tls: &mut server::TlsStream<TcpStream>,
        node: NodeId,
    ) -> io::Result<Infallible> {
        tcp::set_options(tls.get_ref().0)?;
        write_list(tls, &self.known_clients()).await?;

        let link = Arc::new(());
        loop {
            let clients = read_list(tls).await?;
            let mut elsewhere = self.elsewhere.lock();
            // This holder has received the lists of earlier holders, so they can go once their links are closed.
            elsewhere.retain(|_, list| list.link.strong_count() > 0);
            elsewhere.insert(node, SharedList { clients, link: Arc::downgrade(&link) });
        }
    }

    /// Does a holder's part whenever the floating address is here. Returns when the ingress ends.
    pub async fn run(self: Arc<Self>, mut table: watch::Receiver<Arc<Routes>>, addresses: RemovedAddresses) {
        loop {
            let routes = table.borrow_and_update().clone();
            let holding = async {
                let Some(ip) = routes.floating_address else { return std::future::pending().await };
                addresses.clone().wait_for_arrival(ip).await;
                tokio::select! {
                    // The clients that are reset when the address leaves stay on the list: their resets may be lost.
                    biased;
                    () = addresses.clone().wait_for_removal(ip) => {}
                    () = self.hold(ip, &routes.members) => {}
                }
            };

            let differs = |current: &Arc<Routes>| {
                current.floating_address != routes.floating_address || current.members != routes.members
            };
            tokio::select! {
                () = holding => {}
                changed = table.wait_for(differs) => if changed.is_err() { return },
            }
        }
    }

    /// Shares the clients at `ip` with all other members, and tickles the clients of earlier holders. Never returns.
    async fn hold(&self, ip: IpAddr, members: &BTreeMap<NodeId, SocketAddr>) {
        let list = watch::Sender::new(self.own.ends_at(ip));
        let (response_sender, responses) = mpsc::channel(RESPONSES_MAX);

        // The tasks are in a set, so that the links end with this future.
        let mut links = JoinSet::new();
        for (&node, &address) in members.iter().filter(|(node, _)| **node != self.link.node) {
            links.spawn(share_with(
                self.link.clone(),
                node,
                address,
                list.subscribe(),
                response_sender.clone(),
            ));
        }

        let publishing = async {
            loop {
                self.own.wait_for_change().await;
                let current = self.own.ends_at(ip);
                if *list.borrow() != current {
                    list.send_replace(current);
                }
                sleep(slowness::stretched_less(LIST_INTERVAL)).await;
            }
        };
        tokio::join!(publishing, self.tickle_clients(ip, responses));
    }

    /// Tickles the clients of earlier holders: those that are known here, and those that other members name.
    async fn tickle_clients(&self, ip: IpAddr, mut responses: mpsc::Receiver<ClientList>) {
        let mut to_tickle = self.known_clients();
        let mut has_warned = false;
        let mut tickles_left: BTreeMap<ConnectionEnds, u32> = BTreeMap::new();
        loop {
            while let Ok(more) = responses.try_recv() {
                to_tickle.extend(more);
            }
            for ends in std::mem::take(&mut to_tickle) {
                tickles_left.entry(ends).or_insert(TICKLES);
            }

            let open = self.own.ends_at(ip);
            tickles_left.retain(|ends, left| *left > 0 && ends.server.ip() == ip && !open.contains(ends));
            if tickles_left.is_empty() {
                let Some(more) = responses.recv().await else { return };
                to_tickle = more;
                continue;
            }

            for (ends, left) in &mut tickles_left {
                *left -= 1;
                if let Err(e) = tickle::send(*ends)
                    && !std::mem::replace(&mut has_warned, true)
                {
                    tracing::warn!(client = %ends.client, error = %e, "can't tell a client of the floating address's last holder that its connection has ended");
                }
                tokio::task::yield_now().await;
            }
            sleep(TICKLE_INTERVAL).await;
        }
    }
}

/// Keeps one member's copy of the client list up to date.
async fn share_with(
    link: PeerTls,
    node: NodeId,
    address: SocketAddr,
    mut list: watch::Receiver<ClientList>,
    response_sender: mpsc::Sender<ClientList>,
) {
    let mut delay = BACKOFF.first;
    loop {
        let opened = timeout(slowness::stretched(PEER_TIMEOUT), open(&link, node, address)).await;
        match opened.unwrap_or(Err(ConnectError::Silent { node })) {
            Ok((tls, known_clients)) => {
                if response_sender.send(known_clients).await.is_err() {
                    return;
                }
                let ended = send_lists(tls, &mut list).await;
                tracing::debug!(node, ?ended, "the link for sharing clients has ended");
                delay = BACKOFF.first;
            }
            Err(reason) => {
                tracing::debug!(%reason, "can't open a link for sharing clients");
                let is_away = matches!(reason, ConnectError::Unreached { .. } | ConnectError::Silent { .. });
                delay = if is_away { BACKOFF.first } else { BACKOFF.after(delay) };
            }
        }

        sleep(delay).await;
        if list.wait_for(|clients| !clients.is_empty()).await.is_err() {
            return;
        }
    }
}

/// Returns the link, and the clients that the member knows.
async fn open(
    link: &PeerTls,
    node: NodeId,
    address: SocketAddr,
) -> Result<(client::TlsStream<TcpStream>, ClientList), ConnectError> {
    let mut tls = dial_member(link, node, address).await?;

    let handshake = async {
        let silence_timeout = slowness::stretched(SILENCE_TIMEOUT);
        let keepalive = TcpKeepalive::new().with_time(silence_timeout).with_interval(BACKOFF.first);
        SockRef::from(tls.get_ref().0).set_tcp_keepalive(&keepalive)?;
        SockRef::from(tls.get_ref().0).set_tcp_user_timeout(Some(silence_timeout))?;
        tls.write_all(&SHARING_OPENING).await?;
        tls.flush().await?;
        read_list(&mut tls).await
    };
    let known_clients = handshake.await.map_err(|e| ConnectError::tunnel(node, &e))?;
    Ok((tls, known_clients))
}

/// Sends the list whenever it changes. Returns when the link ends.
async fn send_lists(
    mut tls: client::TlsStream<TcpStream>,
    list: &mut watch::Receiver<ClientList>,
) -> io::Result<()> {
    loop {
        let clients = list.borrow_and_update().clone();
        write_list(&mut tls, &clients).await?;
        tokio::select! {
            changed = list.changed() => changed.map_err(io::Error::other)?,
            // The member sends nothing more.
            read = tls.read_u8() => return read.map(drop),
        }
    }
}

async fn write_list(to: &mut (impl AsyncWrite + Unpin), clients: &ClientList) -> io::Result<()> {
    let body = postcard::to_vec(clients).map_err(io::Error::other)?;
    to.write_all(&[&(body.len() as u32).to_le_bytes()[..], &body].concat()).await?;
    to.flush().await
}

async fn read_list(from: &mut (impl AsyncRead + Unpin)) -> io::Result<ClientList> {
    let length = from.read_u32_le().await?;
    if length > LIST_MAX {
        return Err(io::Error::other(format!("a list of {length} bytes")));
    }

    let mut body = vec![0; length as usize];
    from.read_exact(&mut body).await?;
    postcard::from_bytes(&body).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_longest_list_survives_encoding_and_invalid_ones_end_the_link() {
        let client = |port| SocketAddr::new("2001:db8::9".parse().unwrap(), port);
        let server = "[2001:db8::50]:993".parse().unwrap();
        let clients: ClientList =
            (60_000..64_096).map(|port| ConnectionEnds { client: client(port), server }).collect();

        let mut bytes = Vec::new();
        write_list(&mut bytes, &clients).await.unwrap();
        assert_eq!(read_list(&mut &bytes[..]).await.unwrap(), clients);

        for garbage in [&b"GET / HTTP/1.1"[..], b"\x03\0\0\0\xff\xff\xff", &bytes[..100]] {
            assert!(read_list(&mut &garbage[..]).await.is_err());
        }
    }
}
