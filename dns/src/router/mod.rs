//! Talks to the home's router by NAT-PMP (RFC 6886) or UPnP: asks for its outer address, and keeps port forwards.

mod forwards;
mod nat_pmp;
#[cfg(test)]
mod tests;
mod upnp;

pub use forwards::{ForwardKeeper, ForwardOutcome};

use crate::DnsError;
use procfs::net::RouteEntry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use upnp::Upnp;

const NAT_PMP_PORT: u16 = 5351;
const SSDP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 255, 250)), 1900);
/// An address that only a route to the whole internet covers (RFC 5737).
const FAR_AWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254));

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A port of the router's outer address, and the port at home to which it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{outer}{}", if *udp { "/udp" } else { "" })]
pub struct Forward {
    pub outer: u16,
    pub inner: u16,
    pub udp: bool,
}

/// Where the router is asked, and from which address.
#[derive(Debug, Clone, Copy)]
struct RouterContact {
    from: Ipv4Addr,
    nat_pmp: SocketAddr,
    ssdp: SocketAddr,
}

impl RouterContact {
    fn of_default_route(from: Ipv4Addr) -> Result<Self, DnsError> {
        let routes = procfs::net::route().map_err(|e| DnsError::at("the table of routes", &e))?;
        let router = gateway(&routes).ok_or_else(|| DnsError::new("this machine has no router for IPv4"))?;
        Ok(Self { from, nat_pmp: SocketAddr::new(router, NAT_PMP_PORT), ssdp: SSDP })
    }

    fn router(&self) -> IpAddr {
        self.nat_pmp.ip()
    }
}

/// Asks the router for its outer address. This changes nothing at the router.
pub async fn outer_address() -> Result<IpAddr, DnsError> {
    query_outer_address(RouterContact::of_default_route(Ipv4Addr::UNSPECIFIED)?).await
}

async fn query_outer_address(contact: RouterContact) -> Result<IpAddr, DnsError> {
    let address = match nat_pmp::greet(contact).await.ok().and_then(|greeting| greeting.outer) {
        Some(address) => Some(address),
        None => async { Upnp::find(contact).await.ok()?.outer_address().await.ok()? }.await,
    };
    address.ok_or_else(|| DnsError::new("the router does not tell its outer address"))
}

/// Whether this machine reaches the internet from another network than the router's, as it does in a VPN.
pub fn is_bypassed() -> Result<bool, DnsError> {
    let routes = procfs::net::route().map_err(|e| DnsError::at("the table of routes", &e))?;
    let Some(router) = gateway(&routes) else { return Ok(false) };
    let network = |peer| source_network(peer).map_err(|e| DnsError::at(format!("the route to {peer}"), &e));
    Ok(network(router)? != network(FAR_AWAY)?)
}

/// The first 24 bits of the address that this machine would send from. Nothing is sent.
fn source_network(peer: IpAddr) -> io::Result<u32> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((peer, NAT_PMP_PORT))?;
    match socket.local_addr()?.ip() {
        IpAddr::V4(source) => Ok(source.to_bits() >> 8),
        IpAddr::V6(_) => Err(io::Error::other("it is not one of IPv4")),
    }
}

/// Finds the router. Tunnels are skipped, because OpenVPN may add a default route of its own before the router's.
fn gateway(routes: &[RouteEntry]) -> Option<IpAddr> {
    let is_default = |route: &&RouteEntry| route.mask.is_unspecified() && !route.gateway.is_unspecified();
    let default = routes.iter().filter(is_default).find(|route| !route.iface.starts_with("tun"));
    default.map(|route| route.gateway.into())
}

/// The reasons for a refusal that both protocols have.
const NOT_ALLOWED: &str = "its settings do not allow it";
const TAKEN: &str = "it is in use there, or forwarded to another machine";
const NO_ROOM: &str = "it has no room for more forwards";
