//! Members announce themselves in the local network and look for the others there (DNS-SD over multicast, RFC 6762 and
//! 6763). So a home finds itself again when all of its addresses have changed at once, as with a new router.

use crate::membership::machine_address::is_local_address;
use crate::node::Node;
use mdns_sd::{IfKind, IfPredicate, ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use thermidor_model::NodeId;
use tokio::time::{sleep, timeout};

const SERVICE: &str = "_thermidor._tcp.local.";
/// Letters of the home's identifier.
const ID_LETTERS: usize = 16;
/// How often to check whether the home's keys were replaced, or this machine has lost its address.
const LOOK_EVERY: Duration = Duration::from_secs(10);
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
pub async fn nearby(time: Duration) -> Result<Vec<NearbyHome>, String> {
    let responder = Responder::new().map_err(|e| e.to_string())?;
    let found = responder.0.browse(SERVICE).map_err(|e| e.to_string())?;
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

/// Runs until the member stops.
pub(crate) async fn follow(node: Node, port: u16) {
    loop {
        let id = id(&node);
        match announce(&node, port, &id) {
            Ok((_responder, found)) => listen(&node, &id, &found).await,
            Err(e) => {
                tracing::warn!(error = %e, "can't announce this member in the local network: if all addresses change at once, the members won't find one another");
                return;
            }
        }
    }
}

/// Takes what the other members announce, until the home's keys are replaced. It also ends now and then while this
/// machine lacks its address: what was heard in the old network stays valid for minutes, and hides the new addresses.
async fn listen(node: &Node, own_id: &str, found: &mdns_sd::Receiver<ServiceEvent>) {
    let began = Instant::now();
    while id(node) == own_id && (began.elapsed() < LOOK_EVERY || is_local_address(node.address().ip())) {
        let service = match timeout(LOOK_EVERY, found.recv_async()).await {
            Ok(Ok(ServiceEvent::ServiceResolved(service))) => service,
            Ok(Err(_)) => return sleep(LOOK_EVERY).await,
            _ => continue,
        };
        let Some((member, mut addresses)) = member(&service, own_id) else { continue };
        // The floating address is another radiator's at any time.
        let floating = node.state().borrow().spec().and_then(|spec| spec.address).map(|address| address.ip);
        addresses.retain(|address| Some(address.ip()) != floating);
        if member != node.id() && node.pool().addresses.add_candidates(member, addresses.clone()) {
            tracing::info!(member, ?addresses, "found a member at another address");
        }
    }
}

fn announce(
    node: &Node,
    port: u16,
    id: &str,
) -> Result<(Responder, mdns_sd::Receiver<ServiceEvent>), mdns_sd::Error> {
    let responder = Responder::new()?;
    let (home, member) = (node.identity().own.home.to_string(), node.id().to_string());
    let name = format!("{home}-{member}-{id}");
    let properties = [("home", home.as_str()), ("member", member.as_str()), ("id", id)];
    let info =
        ServiceInfo::new(SERVICE, &name, &format!("thermidor-{name}.local."), "", port, &properties[..])?;
    responder.0.register(info.enable_addr_auto())?;
    let found = responder.0.browse(SERVICE)?;
    Ok((responder, found))
}

/// The member of this home that announces itself, and its addresses. Whether it is the member is proven when it is
/// connected to.
fn member(service: &ResolvedService, id: &str) -> Option<(NodeId, Vec<SocketAddr>)> {
    if service.get_property_val_str("id") != Some(id) {
        return None;
    }
    Some((service.get_property_val_str("member")?.parse().ok()?, addresses(service)))
}

fn addresses(service: &ResolvedService) -> Vec<SocketAddr> {
    let mut ips: Vec<IpAddr> = service.get_addresses().iter().map(|ip| ip.to_ip_addr()).collect();
    // An IPv6 address of one link can't be stored: it means something else on each machine.
    ips.retain(|ip| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    ips.sort();
    ips.into_iter().map(|ip| SocketAddr::new(ip, service.get_port())).collect()
}
