//! What the internet sees of a mail service, asked through the resolver of its settings.

use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_dns::{DnsError, Kind, Resolver};
use thermidor_domain::addresses;
use thermidor_model::gateway::MailGateway;
use thermidor_model::mail::dns_plan::{is_first_mx, mx_parts};
use thermidor_model::spec::MailSpec;

pub(super) async fn resolver(settings: &MailSpec) -> Result<Resolver, DnsError> {
    let chosen = settings.features.dns.as_ref().and_then(|dns| dns.resolver.as_deref());
    Resolver::new(chosen).await
}

/// The addresses that a person has given under `dns:`.
pub(super) fn given_addresses(settings: &MailSpec) -> &[IpAddr] {
    settings.features.dns.as_ref().map(|dns| dns.addresses.as_slice()).unwrap_or_default()
}

/// The addresses at which mail arrives.
pub(super) async fn addresses(
    settings: &MailSpec,
    gateway: Option<&MailGateway>,
    resolver: &Resolver,
) -> Result<Vec<IpAddr>, String> {
    addresses::public_addresses(given_addresses(settings), gateway, resolver).await.map_err(|e| e.to_string())
}

/// Whether mail arrives at the home's own router.
pub(super) fn is_at_router(settings: &MailSpec, gateway: Option<&MailGateway>) -> bool {
    addresses::is_at_router(given_addresses(settings), gateway)
}

/// The values at a name, as its own name servers publish them.
pub(super) async fn published(resolver: &Resolver, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
    resolver.at_source(name).await.values(name, kind).await
}

/// The published values at a name. Texts are joined from their chunks.
pub(crate) async fn values(settings: &MailSpec, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
    published(&resolver(settings).await?, name, kind).await
}

/// The hosts in the MX records of all domains.
pub(crate) async fn mx_hosts(settings: &MailSpec) -> Result<BTreeSet<String>, DnsError> {
    let resolver = resolver(settings).await?;
    let mut hosts = BTreeSet::new();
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

/// The service's domains as a list, because a task can't keep the iterator while it waits.
pub(crate) fn domains(settings: &MailSpec) -> Vec<String> {
    settings.all_domains().map(String::from).collect()
}
