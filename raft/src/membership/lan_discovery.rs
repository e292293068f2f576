//! Members announce themselves in the local network and look for the others there (DNS-SD over multicast, RFC 6762 and
//! 6763). So a home finds itself again when all of its addresses have changed at once, as with a new router.

use crate::membership::announcement::{
    AnnouncedAddresses, Announcement, SERVICE, addresses, storable_ips, verify_announcement,
};
use crate::membership::machine_address::is_local_address;
use crate::node::Node;
use mdns_sd::{DaemonStatus, IfKind, IfPredicate, ResolvedService, ServiceDaemon, ServiceEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The length of the home's identifier, in characters.
const ID_LENGTH: usize = 16;

/// How often to check whether the announcement is still true.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before discovery begins again, after a failure or while this machine lacks its address.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// The names of interfaces behind which are only this machine's containers and virtual machines.
const INTERNAL_INTERFACES: [&str; 7] = ["docker", "br-", "veth", "virbr", "podman", "cni", "vnet"];

/// A home that announces itself in the local network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NearbyHome {
    pub name: String,
    /// The addresses of all its members.
    pub addresses: Vec<SocketAddr>,
}

/// Listens for homes in the local network for as long as `time`.
pub async fn nearby(time: Duration) -> Result<Vec<NearbyHome>, mdns_sd::Error> {
    let responder = Responder::new()?;
    let events = responder.0.browse(SERVICE)?;

    // The key is name and identifier, because two homes in one network may have the same name.
    let mut homes: BTreeMap<(String, String), BTreeSet<SocketAddr>> = BTreeMap::new();
    let listen = async {
        while let Ok(event) = events.recv_async().await {
            let ServiceEvent::ServiceResolved(service) = event else { continue };
            let Some(name) = service.get_property_val_str("home") else { continue };
            let id = service.get_property_val_str("id").unwrap_or_default();
            homes.entry((name.to_owned(), id.to_owned())).or_default().extend(addresses(&service));
        }
    };

    // Listening ends with the timeout, or when the mDNS thread ends.
    drop(timeout(time, listen).await);
    let nearby = homes
        .into_iter()
        .map(|((name, _), addresses)| NearbyHome { name, addresses: addresses.into_iter().collect() });
    Ok(nearby.collect())
}

/// The thread that responds to mDNS queries. Dropping this ends it.
struct Responder(ServiceDaemon);

impl Responder {
    /// Starts the thread on all interfaces that lead to other machines.
    fn new() -> Result<Self, mdns_sd::Error> {
        let responder = Self(ServiceDaemon::new()?);
        let is_internal = IfPredicate::new(|interface| {
            INTERNAL_INTERFACES.iter().any(|name| interface.name.starts_with(name))
        });
        let disabled = vec![IfKind::Predicate(is_internal), IfKind::LoopbackV4, IfKind::LoopbackV6];
        responder.0.disable_interface(disabled)?;
        Ok(responder)
    }

    /// Returns this machine's addresses on the enabled interfaces, without the floating one. The list is empty if the
    /// thread does not respond.
    async fn ips(&self, floating: Option<IpAddr>) -> Vec<IpAddr> {
        let Ok(response) = self.0.status() else { return Vec::new() };
        let status = timeout(RESTART_DELAY, response.recv_async()).await;
        let Ok(Ok(DaemonStatus::Running(running))) = status else { return Vec::new() };

        let mut ips = Vec::new();
        for interface in running.enabled_intfs() {
            for family in [interface.ipv4(), interface.ipv6()].into_iter().flatten() {
                ips.extend_from_slice(family.addrs());
            }
        }
        ips.retain(|ip| Some(*ip) != floating);
        storable_ips(ips)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let Err(e) = self.0.shutdown() {
            tracing::debug!(error = %e, "can't end the announcements in the local network");
        }
    }
}

/// Returns the identifier that distinguishes a home from others of the same name. It changes when the home's keys are
/// replaced.
fn home_id(node: &Node) -> String {
    node.identity().fingerprint().chars().take(ID_LENGTH).collect()
}

/// Returns the home's floating address, which may move to another radiator at any time.
fn floating_ip(node: &Node) -> Option<IpAddr> {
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
        sleep(RESTART_DELAY).await;
    }
}

/// Announces this member and records what the others announce, until its addresses or the home's keys change. It also
/// ends now and then while this machine lacks its address: records from the old network stay valid for minutes, and
/// hide the new addresses.
async fn announce_and_listen(node: &Node, port: u16) -> Result<(), mdns_sd::Error> {
    let responder = Responder::new()?;
    let ips = responder.ips(floating_ip(node)).await;
    let home = node.identity().own.home.to_string();
    let own_id = home_id(node);
    let announcement = Announcement { home: &home, id: &own_id, member: node.id(), port, ips: &ips };
    let own = node.identity().credentials().own();
    responder.0.register(announcement.service(&own)?.enable_addr_auto())?;

    let events = responder.0.browse(SERVICE)?;
    let began = Instant::now();
    loop {
        listen(node, &own_id, &events).await;
        let is_lost = began.elapsed() >= RESTART_DELAY && !is_local_address(node.address().ip());
        // A flood of announcements closes the channel.
        if is_lost || events.is_disconnected() || home_id(node) != own_id {
            return Ok(());
        }
        if responder.ips(floating_ip(node)).await != ips {
            return Ok(());
        }
    }
}

/// Records what the other members announce, for as long as [`POLL_INTERVAL`].
async fn listen(node: &Node, own_id: &str, events: &mdns_sd::Receiver<ServiceEvent>) {
    let end = Instant::now() + POLL_INTERVAL;
    while Instant::now() < end {
        match timeout_at(end, events.recv_async()).await {
            Ok(Ok(ServiceEvent::ServiceResolved(service))) => record_announcement(node, own_id, &service),
            Ok(Err(_)) => return sleep(POLL_INTERVAL).await,
            _ => {}
        }
    }
}

fn record_announcement(node: &Node, own_id: &str, service: &ResolvedService) {
    let identity = node.identity();
    let observation =
        verify_announcement(service, own_id, |member| identity.credentials().key_of_member(member));
    let Some(AnnouncedAddresses { member, mut addresses, is_signed }) = observation else { return };
    if member == node.id() {
        return;
    }

    let floating_ip = floating_ip(node);
    addresses.retain(|address| Some(address.ip()) != floating_ip);
    let is_new = if is_signed {
        node.pool().addresses.add_candidates(member, addresses.clone())
    } else {
        node.pool().addresses.set_unsigned(member, addresses.clone())
    };
    if is_new {
        tracing::info!(member, ?addresses, is_signed, "found a member at another address");
    }
}
