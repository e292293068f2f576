//! Talks to the home's router by NAT-PMP (RFC 6886) or UPnP: asks for its outer address, and keeps port forwards.

mod forwards;
mod nat_pmp;
#[cfg(test)]
mod tests;
mod upnp;

pub use forwards::{ForwardKeeper, ForwardOutcome};

use crate::DnsError;
use procfs::net::RouteEntry;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use upnp::Upnp;

const NAT_PMP_PORT: u16 = 5351;
const SSDP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 255, 250)), 1900);
const ANSWER_MAX: Duration = Duration::from_secs(2);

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

/// Changes nothing at the router.
pub async fn outer_address() -> Result<IpAddr, DnsError> {
    ask(RouterContact::of_default_route(Ipv4Addr::UNSPECIFIED)?).await
}

async fn ask(contact: RouterContact) -> Result<IpAddr, DnsError> {
    let address = match nat_pmp::greet(contact).await.ok().and_then(|greeting| greeting.outer) {
        Some(address) => Some(address),
        None => async { Upnp::find(contact).await.ok()?.outer_address().await.ok()? }.await,
    };
    address.ok_or_else(|| DnsError::new("the router does not tell its outer address"))
}

fn gateway(routes: &[RouteEntry]) -> Option<IpAddr> {
    let default =
        routes.iter().find(|route| route.destination.is_unspecified() && !route.gateway.is_unspecified());
    default.map(|route| route.gateway.into())
}

/// The reasons for a refusal that both protocols have.
const NOT_ALLOWED: &str = "its settings do not allow it";
const TAKEN: &str = "it is in use there, or forwarded to another machine";
const NO_ROOM: &str = "it has no room for more forwards";
