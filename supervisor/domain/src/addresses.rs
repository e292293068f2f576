//! The addresses at which the internet reaches the home: the ones that a person has given, the gateway's or the
//! router's.

use std::net::{IpAddr, SocketAddr};
use thermidor_dns::{DnsError, Kind, Resolver, public_address, router};
use thermidor_model::gateway::{MailGateway, is_public};
use thermidor_model::name::HomeName;
use thermidor_transport::WithPort;

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum UnknownAddress {
    #[error("the gateway {0} has not answered yet")]
    GatewaySilent(HomeName),
    #[error("the gateway {0} has no public IPv4 address")]
    GatewayPrivate(HomeName),
    #[error("this radiator reaches the internet through a VPN, and the router does not tell its own address")]
    BehindVpn,
    #[error(transparent)]
    Dns(#[from] DnsError),
}

/// The home's addresses as the internet sees them. No IPv6 address is looked up, because a radiator's own is not the
/// home's.
pub async fn public_addresses(
    given: &[IpAddr],
    gateway: Option<&MailGateway>,
    resolver: &Resolver,
) -> Result<Vec<IpAddr>, UnknownAddress> {
    if !given.is_empty() {
        return Ok(given.to_vec());
    }
    match gateway {
        // While the gateway has made no offer, the home's own address is not used: nobody may be able to reach it.
        Some(MailGateway { name, receives: None, .. }) => Err(UnknownAddress::GatewaySilent(name.clone())),
        Some(gateway @ MailGateway { receives: Some(true), .. }) => of_gateway(gateway, resolver).await,
        _ => Ok(vec![public_address::ipv4(resolver).await?]),
    }
}

/// A gateway's public IPv4 addresses, as the internet sees them.
pub async fn of_gateway(gateway: &MailGateway, resolver: &Resolver) -> Result<Vec<IpAddr>, UnknownAddress> {
    let mut all = Vec::new();
    for address in &gateway.addresses {
        let dialled = WithPort(address).to_string();
        match (dialled.parse::<SocketAddr>(), dialled.rsplit_once(':')) {
            (Ok(at), _) => all.push(at.ip()),
            (Err(_), host) => {
                let values = resolver.values(host.unwrap_or_default().0, Kind::A).await?;
                all.extend(values.iter().filter_map(|value| value.parse::<IpAddr>().ok()));
            }
        }
    }

    all.retain(|ip| ip.is_ipv4() && is_public(*ip));
    all.sort();
    all.dedup();
    if all.is_empty() { Err(UnknownAddress::GatewayPrivate(gateway.name.clone())) } else { Ok(all) }
}

/// Whether clients arrive at the home's own router.
pub fn is_at_router(given: &[IpAddr], gateway: Option<&MailGateway>) -> bool {
    given.is_empty() && gateway.is_none_or(|gateway| gateway.receives == Some(false))
}

/// Returns the addresses for the DNS records. `seen` comes from [`public_addresses`], and `known` is what the records
/// have. Connections may leave by a VPN, so the router is asked whenever an address is new.
pub async fn addresses_for_records(
    is_at_router: bool,
    seen: Vec<IpAddr>,
    known: &[IpAddr],
) -> Result<Vec<IpAddr>, UnknownAddress> {
    if seen == known || !is_at_router {
        return Ok(seen);
    }
    choose(router::outer_address().await.ok(), router::is_bypassed()?, seen)
}

fn choose(outer: Option<IpAddr>, is_in_vpn: bool, seen: Vec<IpAddr>) -> Result<Vec<IpAddr>, UnknownAddress> {
    match outer {
        Some(outer) if outer.is_ipv4() && !public_address::is_private(outer) => Ok(vec![outer]),
        _ if is_in_vpn => Err(UnknownAddress::BehindVpn),
        _ => Ok(seen),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routers_address_comes_first_and_a_vpns_is_never_taken() {
        let seen = IpAddr::from([198, 51, 100, 1]);
        let public = IpAddr::from([192, 0, 2, 1]);
        let private = IpAddr::from([192, 168, 0, 2]);
        let chosen = |is_in_vpn| {
            [Some(public), Some(private), None].map(|outer| choose(outer, is_in_vpn, vec![seen]).ok())
        };
        assert_eq!(chosen(false), [Some(vec![public]), Some(vec![seen]), Some(vec![seen])]);
        assert_eq!(chosen(true), [Some(vec![public]), None, None]);
    }
}
