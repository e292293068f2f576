//! Members announce themselves in the local network and look for the others there (DNS-SD over multicast, RFC 6762 and
//! 6763). So a home finds itself again when all of its addresses have changed at once, as with a new router.

use crate::membership::announcement::{Announcement, SERVICE, Sighting, addresses, believed, storable};
use crate::membership::machine_address::is_local_address;
use crate::node::Node;
use mdns_sd::{DaemonStatus, IfKind, IfPredicate, ResolvedService, ServiceDaemon, ServiceEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Letters of the home's identifier.
const ID_LETTERS: usize = 16;
/// How often to check whether the announcement is still true.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// When to begin again: after a failure, or while this machine lacks its address.
const AGAIN: Duration = Duration::from_secs(10);
/// The names of interfaces behind which are only this machine's containers and virtual machines.
const INSIDE: [&str; 7] = ["docker", "br-", "veth", "virbr", "podman", "cni", "vnet"];

/// A home that announces itself in the local network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NearbyHome {
    pub name: String,
    /// Those of all its members.
    pub addresses: Vec<SocketAddr>,
}

/// Listens for homes in the local network for as long as `time`.
pub async fn nearby(time: Duration) -> Result<Vec<NearbyHome>, mdns_sd::Error> {
    let responder = Responder::new()?;
    let found = responder.0.browse(SERVICE)?;
    // By name and identifier: two homes in one network may have the same name.
    let mut homes: BTreeMap<(String, String), BTreeSet<SocketAddr>> = BTreeMap::new();
    let listen = async {
        while let Ok(event) = found.recv_async().await {
            let ServiceEvent::ServiceResolved(service) = event else { continue };
            let Some(name) = service.get_property_val_str("home") else { continue };
            let id = service.get_property_val_str("id").unwrap_or_default();
            homes.entry((name.to_owned(), id.to_owned())).or_default().extend(addresses(&service));
        }
    };
    // The time ends it, or the thread that listens does.
    drop(timeout(time, listen).await);
    Ok(homes
        .into_iter()
        .map(|((name, _), found)| NearbyHome { name, addresses: found.into_iter().collect() })
        .collect())
}

/// Ends the thread that answers questions from the network.
struct Responder(ServiceDaemon);

impl Responder {
    /// On all interfaces that lead to other machines.
    fn new() -> Result<Self, mdns_sd::Error> {
        let responder = Self(ServiceDaemon::new()?);
        let is_inside =
            IfPredicate::new(|interface| INSIDE.iter().any(|name| interface.name.starts_with(name)));
        let without = vec![IfKind::Predicate(is_inside), IfKind::LoopbackV4, IfKind::LoopbackV6];
        responder.0.disable_interface(without)?;
        Ok(responder)
    }

    /// This machine's addresses on those interfaces, without the floating one; none if the thread does not answer.
    async fn ips(&self, floating: Option<IpAddr>) -> Vec<IpAddr> {
        let Ok(answer) = self.0.status() else { return Vec::new() };
        let status = timeout(AGAIN, answer.recv_async()).await;
        let Ok(Ok(DaemonStatus::Running(running))) = status else { return Vec::new() };
        let mut ips = Vec::new();
        for interface in running.enabled_intfs() {
            for family in [interface.ipv4(), interface.ipv6()].into_iter().flatten() {
                ips.extend_from_slice(family.addrs());
            }
        }
        ips.retain(|ip| Some(*ip) != floating);
        storable(ips)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let Err(e) = self.0.shutdown() {
            tracing::debug!(error = %e, "can't end the announcements in the local network");
        }
    }
}

/// Tells a home from others of the same name. It changes when the home's keys are replaced.
fn id(node: &Node) -> String {
    node.identity().fingerprint().chars().take(ID_LETTERS).collect()
}

/// The floating address is another radiator's at any time.
fn floating(node: &Node) -> Option<IpAddr> {
    let state = node.state().borrow();
    state.spec().and_then(|spec| spec.address).map(|address| address.ip)
}

/// Runs until the member stops.
pub(crate) async fn follow(node: Node, port: u16) {
    let mut has_warned = false;
    loop {
        let Err(e) = announce_and_listen(&node, port).await else { continue };
        if !has_warned {
            tracing::warn!(error = %e, "can't announce this member in the local network: if all addresses change at once, the members won't find one another");
            has_warned = true;
        }
        sleep(AGAIN).await;
    }
}

/// Announces this member and takes what the others announce, until its addresses or the home's keys change. It also ends
/// now and then while this machine lacks its address: what was heard in the old network stays valid for minutes, and
/// hides the new addresses.
async fn announce_and_listen(node: &Node, port: u16) -> Result<(), mdns_sd::Error> {
    let responder = Responder::new()?;
    let ips = responder.ips(floating(node)).await;
    let home = node.identity().own.home.to_string();
    let own_id = id(node);
    let announcement = Announcement { home: &home, id: &own_id, member: node.id(), port, ips: &ips };
    let own = node.identity().credentials().own();
    responder.0.register(announcement.service(&own)?.enable_addr_auto())?;
    let found = responder.0.browse(SERVICE)?;
    let began = Instant::now();
    loop {
        listen(node, &own_id, &found).await;
        let is_lost = began.elapsed() >= AGAIN && !is_local_address(node.address().ip());
        // A flood of announcements closes the channel.
        if is_lost || found.is_disconnected() || id(node) != own_id {
            return Ok(());
        }
        if responder.ips(floating(node)).await != ips {
            return Ok(());
        }
    }
}

/// Takes what the other members announce, for as long as [`LOOK_EVERY`].
async fn listen(node: &Node, own_id: &str, found: &mdns_sd::Receiver<ServiceEvent>) {
    let end = Instant::now() + LOOK_EVERY;
    while Instant::now() < end {
        match timeout_at(end, found.recv_async()).await {
            Ok(Ok(ServiceEvent::ServiceResolved(service))) => take(node, own_id, &service),
            Ok(Err(_)) => return sleep(LOOK_EVERY).await,
            _ => {}
        }
    }
}

fn take(node: &Node, own_id: &str, service: &ResolvedService) {
    let identity = node.identity();
    let seen = believed(service, own_id, |member| identity.credentials().key_of_member(member));
    let Some(Sighting { member, mut addresses, is_signed }) = seen else { return };
    if member == node.id() {
        return;
    }
    let floating = floating(node);
    addresses.retain(|address| Some(address.ip()) != floating);
    let is_new = if is_signed {
        node.pool().addresses.add_candidates(member, addresses.clone())
    } else {
        node.pool().addresses.set_unsigned(member, addresses.clone())
    };
    if is_new {
        tracing::info!(member, ?addresses, is_signed, "found a member at another address");
    }
}
