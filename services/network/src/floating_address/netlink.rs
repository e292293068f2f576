//! Reads and changes interfaces and their addresses through rtnetlink.

use super::Floating;
use super::gratuitous_arp::Mac;
use futures::{Stream, StreamExt};
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressHeaderFlags, AddressMessage,
};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use rtnetlink::proto::NetlinkProtoError;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::ip_routes::IpRoute;

/// How long the kernel keeps the address unless its lifetime is renewed.
pub const LIFETIME_S: u32 = 2;

/// How many times a list is requested if it changes while it is read.
const DUMP_ATTEMPTS: u32 = 20;
const DUMP_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Why the address cannot be held here.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("no interface has an address in the network of {ip}/{prefix}")]
    NoInterface { ip: IpAddr, prefix: u8 },
    #[error("there is no interface {0}: `ip link` lists the interfaces")]
    Missing(String),
    /// Without an Ethernet address it cannot be announced to neighbours.
    #[error(
        "interface {0} has no Ethernet address, so it can't carry the floating address, which needs a LAN"
    )]
    NoLan(String),
    #[error("{0} is this radiator's own address")]
    Own(IpAddr),
    #[error("can't {what}: {reason}")]
    Kernel { what: &'static str, reason: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub index: u32,
    pub name: String,
    /// The Ethernet address. Loopback and tunnels have none.
    pub mac: Option<Mac>,
    pub addresses: Vec<Assigned>,
}

/// An address of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assigned {
    pub ip: IpAddr,
    /// The prefix length of the address's network.
    pub prefix: u8,
    /// Whether this is the machine's own address, set by hand or given by the router, which is never removed here. The
    /// addresses that [`Netlink::add`] adds are known by their prefix and their short lifetime.
    pub is_own: bool,
}

fn kernel_error(what: &'static str) -> impl Fn(rtnetlink::Error) -> AddressError {
    move |e| AddressError::Kernel { what, reason: e.to_string() }
}

/// Reads a whole list from the kernel, and starts again if it has changed meanwhile, as it does when containers start.
async fn dump<T, S: Stream<Item = Result<T, rtnetlink::Error>>>(
    what: &'static str,
    request: impl Fn() -> S,
) -> Result<Vec<T>, AddressError> {
    'attempts: for _ in 0..DUMP_ATTEMPTS {
        let responses: Vec<_> = request().collect().await;
        let mut entries = Vec::new();
        for response in responses {
            match response {
                Ok(entry) => entries.push(entry),
                // One interface of an unusual kind must not hide the others.
                Err(rtnetlink::Error::NetlinkProtoError(e @ NetlinkProtoError::MalformedMessage { .. })) => {
                    tracing::debug!(error = %e, "skipping an entry of the kernel's answer");
                }
                Err(e) if is_interrupted(&e) => {
                    tokio::time::sleep(DUMP_RETRY_DELAY).await;
                    continue 'attempts;
                }
                Err(e) => return Err(kernel_error(what)(e)),
            }
        }
        return Ok(entries);
    }
    Err(kernel_error(what)(rtnetlink::Error::IncompleteDump))
}

/// The socket is busy until the kernel has sent the rest of an interrupted list.
fn is_interrupted(error: &rtnetlink::Error) -> bool {
    match error {
        rtnetlink::Error::IncompleteDump => true,
        rtnetlink::Error::NetlinkError(e) => e.code.abs() == libc::EBUSY,
        _ => false,
    }
}

/// Whether two addresses are in the same network.
fn same_network(a: IpAddr, b: IpAddr, prefix: u8) -> bool {
    let bits = |ip| match ip {
        IpAddr::V4(ip) => (u128::from(u32::from(ip)) << 96, 32),
        IpAddr::V6(ip) => (u128::from(ip), 128),
    };
    let (a_bits, a_len) = bits(a);
    let (b_bits, b_len) = bits(b);
    a_len == b_len && (prefix == 0 || (a_bits ^ b_bits) >> (128 - u32::from(prefix.min(a_len))) == 0)
}

/// Chooses the interface for the floating address.
pub fn choose<'a>(floating: &Floating, interfaces: &'a [Interface]) -> Result<&'a Interface, AddressError> {
    let Floating { ip, prefix, interface } = floating;
    let own = |a: &&Assigned| a.ip == *ip && a.is_own;
    if interfaces.iter().flat_map(|i| &i.addresses).any(|a| own(&a)) {
        return Err(AddressError::Own(*ip));
    }

    let is_neighbour = |a: &Assigned| a.ip != *ip && same_network(a.ip, *ip, *prefix);
    let chosen = match interface {
        Some(name) => {
            interfaces.iter().find(|i| i.name == *name).ok_or_else(|| AddressError::Missing(name.clone()))?
        }
        None => interfaces
            .iter()
            .filter(|i| i.addresses.iter().any(is_neighbour))
            .min_by_key(|i| (i.mac.is_none(), i.index))
            .ok_or(AddressError::NoInterface { ip: *ip, prefix: *prefix })?,
    };

    if chosen.mac.is_none() { Err(AddressError::NoLan(chosen.name.clone())) } else { Ok(chosen) }
}

/// A netlink socket in the network namespace it was opened in.
pub struct Netlink {
    handle: rtnetlink::Handle,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Netlink {
    /// Opens the socket in the namespace of the calling thread.
    pub fn open() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        let task = tokio::spawn(async move {
            if let Err(e) = connection.await {
                tracing::warn!(error = %e, "a netlink socket has failed");
            }
        });
        Ok(Self { handle, task })
    }

    pub(crate) fn handle(&self) -> &rtnetlink::Handle {
        &self.handle
    }

    async fn links(&self) -> Result<Vec<LinkMessage>, AddressError> {
        dump("list the interfaces", || self.handle.link().dump().execute()).await
    }

    pub async fn interfaces(&self) -> Result<Vec<Interface>, AddressError> {
        let mut interfaces = Vec::new();
        for link in self.links().await? {
            let is_lan = !link.header.flags.contains(LinkFlags::Loopback);
            let mut parsed =
                Interface { index: link.header.index, name: String::new(), mac: None, addresses: vec![] };
            for attribute in link.attributes {
                match attribute {
                    LinkAttribute::IfName(name) => parsed.name = name,
                    LinkAttribute::Address(bytes) if is_lan => parsed.mac = bytes.try_into().ok(),
                    _ => {}
                }
            }
            interfaces.push(parsed);
        }

        let mut addresses = self.addresses().await?;
        for interface in &mut interfaces {
            interface.addresses = addresses.remove(&interface.index).unwrap_or_default();
        }
        Ok(interfaces)
    }

    /// Returns all addresses, by the index of their interface.
    async fn addresses(&self) -> Result<BTreeMap<u32, Vec<Assigned>>, AddressError> {
        let mut addresses = BTreeMap::<u32, Vec<Assigned>>::new();
        for message in dump("list the addresses", || self.handle.address().dump().execute()).await? {
            addresses.entry(message.header.index).or_default().extend(assigned(&message));
        }
        Ok(addresses)
    }

    /// Whether the interface with this address has its carrier, or that of a default route. The address may be on a
    /// cable that leads only to one other machine, and loses its carrier when that dies. DHCP clients remove the
    /// address of an interface that has lost its carrier.
    pub async fn has_carrier(&self, ip: IpAddr) -> Result<bool, AddressError> {
        let addresses = self.addresses().await?;
        let own = addresses.iter().find(|(_, assigned)| assigned.iter().any(|it| it.ip == ip));

        let mut default_routes = IpRoute::all()
            .map_err(|e| AddressError::Kernel { what: "read the routes", reason: e.to_string() })?;
        default_routes.retain(|route| route.prefix() == 0);
        let has_default_route = |attribute: &LinkAttribute| match attribute {
            LinkAttribute::IfName(name) => default_routes.iter().any(|it| it.interface == *name),
            _ => false,
        };

        for link in self.links().await? {
            let is_own = own.is_some_and(|(index, _)| *index == link.header.index);
            let counts = is_own || link.attributes.iter().any(has_default_route);
            if counts && link.header.flags.contains(LinkFlags::LowerUp) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists the interfaces again only if an address has changed, which costs far less to find out.
    pub async fn refresh(&self, known: Vec<Interface>) -> Result<Vec<Interface>, AddressError> {
        let mut addresses = self.addresses().await?;
        let are_same = known.iter().all(|i| i.addresses == addresses.remove(&i.index).unwrap_or_default());
        if are_same && addresses.is_empty() { Ok(known) } else { self.interfaces().await }
    }

    /// Adds an address to an interface, or renews its lifetime there. It is added as a host address (/32 or /128), so
    /// that neither a route nor the radiator's own address depends on it.
    pub async fn add(&self, interface: &Interface, ip: IpAddr) -> Result<(), AddressError> {
        let mut request = self.handle.address().replace_ip(interface.index, ip, host_prefix(ip));
        let mut life = AddressCacheInfo::default();
        life.ifa_preferred = LIFETIME_S;
        life.ifa_valid = LIFETIME_S;

        let message = request.message_mut();
        message.attributes.push(AddressAttribute::CacheInfo(life));
        if ip.is_ipv6() {
            // The home decides who holds the address; duplicate address detection would only cost a second.
            message.header.flags |= AddressHeaderFlags::NoDad;
        }

        request.execute().await.map_err(kernel_error("add the floating address to its interface"))
    }

    /// Lists the floating addresses on this machine.
    pub async fn floating(&self) -> Result<BTreeSet<IpAddr>, AddressError> {
        Ok(self.addresses().await?.into_values().flatten().filter(|a| !a.is_own).map(|a| a.ip).collect())
    }

    /// Removes an address from every interface to which this module added it. Returns whether there was one.
    pub async fn remove(&self, ip: IpAddr) -> Result<bool, AddressError> {
        let what = "remove the floating address";
        let mut matching = Vec::new();
        for message in dump(what, || self.handle.address().dump().execute()).await? {
            if assigned(&message).is_some_and(|a| a.ip == ip && !a.is_own) {
                matching.push(message);
            }
        }

        let was_there = !matching.is_empty();
        for message in matching {
            self.handle.address().del(message).execute().await.map_err(kernel_error(what))?;
        }
        Ok(was_there)
    }
}

fn host_prefix(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

fn assigned(message: &AddressMessage) -> Option<Assigned> {
    let find_ip =
        |wanted: fn(&AddressAttribute) -> Option<IpAddr>| message.attributes.iter().find_map(wanted);
    // On a point-to-point link IFA_ADDRESS is the other end.
    let local = find_ip(|a| if let AddressAttribute::Local(ip) = a { Some(*ip) } else { None });
    let address = find_ip(|a| if let AddressAttribute::Address(ip) = a { Some(*ip) } else { None });
    let ip = local.or(address)?;

    let prefix = message.header.prefix_len;
    let is_short_lived = message.attributes.iter().any(|attribute| match attribute {
        AddressAttribute::CacheInfo(life) => life.ifa_valid <= LIFETIME_S,
        _ => false,
    });
    Some(Assigned { ip, prefix, is_own: !is_short_lived || prefix != host_prefix(ip) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(index: u32, name: &str, is_lan: bool, addresses: &[(&str, u8)]) -> Interface {
        let assigned =
            |(ip, prefix): &(&str, u8)| Assigned { ip: ip.parse().unwrap(), prefix: *prefix, is_own: true };
        Interface {
            index,
            name: name.into(),
            mac: is_lan.then_some([2, 0, 0, 0, 0, index as u8]),
            addresses: addresses.iter().map(assigned).collect(),
        }
    }

    #[test]
    fn the_interface_of_the_same_network_is_chosen_or_the_error_has_a_remedy() {
        let here = [
            interface(1, "lo", false, &[("127.0.0.1", 8), ("::1", 128)]),
            interface(2, "wan", true, &[("203.0.113.2", 24)]),
            interface(3, "lan", true, &[("192.168.1.10", 24), ("2001:db8::a", 64)]),
        ];
        let float = |ip: &str, prefix, interface: Option<&str>| Floating {
            ip: ip.parse().unwrap(),
            prefix,
            interface: interface.map(Into::into),
        };
        let name = |f: Floating| choose(&f, &here).map(|i| i.name.clone()).map_err(|e| e.to_string());

        assert_eq!(name(float("192.168.1.50", 24, None)).unwrap(), "lan");
        assert_eq!(name(float("2001:db8::50", 64, None)).unwrap(), "lan");
        assert_eq!(name(float("192.168.1.50", 24, Some("wan"))).unwrap(), "wan");
        assert!(name(float("10.0.0.1", 24, None)).unwrap_err().contains("no interface has an address"));
        assert!(name(float("127.0.0.9", 8, None)).unwrap_err().contains("needs a LAN"));
        assert!(name(float("192.168.1.50", 24, Some("eno9"))).unwrap_err().contains("no interface eno9"));
        assert!(name(float("192.168.1.10", 24, None)).unwrap_err().contains("own address"));
    }

    #[tokio::test]
    async fn a_list_that_changes_while_it_is_read_is_read_again_but_not_forever() {
        for (interruptions, expected) in [(0, Some(vec![1, 2])), (2, Some(vec![1, 2])), (DUMP_ATTEMPTS, None)]
        {
            let attempts = std::cell::Cell::new(0);
            let request = || {
                let is_whole = attempts.replace(attempts.get() + 1) >= interruptions;
                let last = if is_whole { Ok(2) } else { Err(rtnetlink::Error::IncompleteDump) };
                futures::stream::iter([Ok(1), last])
            };
            assert_eq!(dump("list", request).await.ok(), expected, "{interruptions}");
        }
    }

    #[test]
    fn networks_are_compared_by_prefix_and_family() {
        let same = |a: &str, b: &str, prefix| same_network(a.parse().unwrap(), b.parse().unwrap(), prefix);
        assert!(same("10.0.0.1", "10.0.1.1", 16) && !same("10.0.0.1", "10.0.1.1", 24));
        assert!(same("1.2.3.4", "5.6.7.8", 0) && !same("1.2.3.4", "1.2.3.5", 32));
        assert!(same("fe80::1", "fe80::2", 64) && !same("0.0.0.0", "::", 0));
    }
}
