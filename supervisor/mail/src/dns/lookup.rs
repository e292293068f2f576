//! What the internet sees of a mail service, asked through the resolver of its settings.

use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_dns::{DnsError, Kind, Resolver, public_address, router};
use thermidor_model::gateway::MailGateway;
use thermidor_model::mail::dns_plan::{is_first_mx, mx_parts};
use thermidor_model::spec::MailSpec;

pub(super) async fn resolver(settings: &MailSpec) -> Result<Resolver, DnsError> {
    let chosen = settings.features.dns.as_ref().and_then(|dns| dns.resolver.as_deref());
    Resolver::new(chosen).await
}

pub(super) fn given_addresses(settings: &MailSpec) -> &[IpAddr] {
    settings.features.dns.as_ref().map(|dns| dns.addresses.as_slice()).unwrap_or_default()
}

/// The addresses at which mail arrives. No IPv6 address is found out: a radiator's own is not the home's.
pub(super) async fn addresses(
    settings: &MailSpec,
    gateway: Option<&MailGateway>,
    resolver: &Resolver,
) -> Result<Vec<IpAddr>, String> {
    let given = given_addresses(settings);
    if !given.is_empty() {
        return Ok(given.to_vec());
    }
    match gateway {
        // The line's own address may be one that no mail reaches.
        Some(MailGateway { name, receives: None, .. }) => {
            Err(format!("the gateway {name} has not answered yet"))
        }
        Some(gateway @ MailGateway { receives: Some(true), .. }) => {
            super::gateway::addresses(gateway, resolver).await
        }
        _ => public_address::ipv4(resolver).await.map(|address| vec![address]).map_err(|e| e.to_string()),
    }
}

/// Whether mail arrives at the home's own router.
pub(super) fn is_at_router(settings: &MailSpec, gateway: Option<&MailGateway>) -> bool {
    given_addresses(settings).is_empty() && gateway.is_none_or(|gateway| gateway.receives == Some(false))
}

/// The addresses for the records. Connections may leave by a VPN, so the router is asked about one that is new.
pub(super) async fn arriving(
    is_at_router: bool,
    seen: Vec<IpAddr>,
    known: &[IpAddr],
) -> Result<Vec<IpAddr>, UnknownAddress> {
    if seen == known || !is_at_router {
        return Ok(seen);
    }
    choose(router::outer_address().await.ok(), router::is_bypassed()?, seen)
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum UnknownAddress {
    #[error("this radiator reaches the internet through a VPN, and the router does not tell its own address")]
    BehindVpn,
    #[error(transparent)]
    Routes(#[from] DnsError),
}

fn choose(outer: Option<IpAddr>, is_in_vpn: bool, seen: Vec<IpAddr>) -> Result<Vec<IpAddr>, UnknownAddress> {
    match outer {
        Some(outer) if outer.is_ipv4() && !public_address::is_private(outer) => Ok(vec![outer]),
        _ if is_in_vpn => Err(UnknownAddress::BehindVpn),
        _ => Ok(seen),
    }
}

pub(super) async fn published(resolver: &Resolver, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
    resolver.at_source(name).await.values(name, kind).await
}

/// The values at a name. Texts are joined from their pieces.
pub(crate) async fn values(settings: &MailSpec, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
    published(&resolver(settings).await?, name, kind).await
}

/// The hosts in the MX records of all domains.
pub(crate) async fn mx_hosts(settings: &MailSpec) -> Result<BTreeSet<String>, DnsError> {
    let (resolver, mut hosts) = (resolver(settings).await?, BTreeSet::new());
    for domain in domains(settings) {
        let values = published(&resolver, &domain, Kind::MX).await?;
        hosts.extend(values.iter().map(|value| mx_parts(value).1.to_owned()));
    }
    Ok(hosts)
}

/// Whether the mail of all domains comes here first.
pub(crate) async fn mx_has_turned(
    settings: &MailSpec,
    gateway: Option<&MailGateway>,
) -> anyhow::Result<bool> {
    let resolver = resolver(settings).await?;
    for domain in domains(settings) {
        if !is_first_mx(&published(&resolver, &domain, Kind::MX).await?, &settings.hostname) {
            return Ok(false);
        }
    }
    // The old provider's server may have had the same name.
    let own = addresses(settings, gateway, &resolver).await.map_err(anyhow::Error::msg)?;
    let kind = if own.iter().any(IpAddr::is_ipv4) { Kind::A } else { Kind::AAAA };
    let there = published(&resolver, &settings.hostname, kind).await?;
    Ok(!there.is_empty() && there.iter().all(|value| own.iter().any(|address| address.to_string() == *value)))
}

/// As a list, for a task can't keep the iterator while it waits.
pub(crate) fn domains(settings: &MailSpec) -> Vec<String> {
    settings.all_domains().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routers_address_comes_first_and_a_vpns_is_never_taken() {
        let [seen, public, private] = [[198, 51, 100, 1], [192, 0, 2, 1], [192, 168, 0, 2]].map(IpAddr::from);
        let chosen = |is_in_vpn| {
            [Some(public), Some(private), None].map(|outer| choose(outer, is_in_vpn, vec![seen]).ok())
        };
        assert_eq!(chosen(false), [Some(vec![public]), Some(vec![seen]), Some(vec![seen])]);
        assert_eq!(chosen(true), [Some(vec![public]), None, None]);
    }
}
