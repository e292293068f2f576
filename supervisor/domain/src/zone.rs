//! Reads and changes one name of the household's domain, at the provider and as its name servers publish it.

use crate::provider::{self, ProviderError};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_dns::{DnsError, Kind, Resolver, UNUSED_LABEL, Writer};
use thermidor_model::State;
use thermidor_model::mail::dns_records::RecordKind;
use thermidor_model::site_dns::{NameRecords, SiteDns};
use thermidor_raft::Node;
use tokio::time::{Instant, sleep};

/// The TTL of the TXT record for an ACME challenge. Several providers, such as Gandi, refuse a lower one.
const CHALLENGE_TTL_S: u32 = 300;

/// How often the name servers are asked whether they have a new record.
const PUBLICATION_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The wait after all name servers have a record. One name server is often many machines, of which the authority may
/// ask another.
const PROPAGATION_DELAY: Duration = Duration::from_secs(10);

/// One name in a zone, with the clients that read and write it.
pub(crate) struct ZoneName {
    name: String,
    /// The name of the zone.
    origin: String,
    writer: Writer,
    resolver: Resolver,
    /// Asks one of the zone's own name servers first; see [`Resolver::at_source`].
    source: Resolver,
}

pub(crate) fn kind_of(address: &IpAddr) -> Kind {
    if address.is_ipv4() { Kind::A } else { Kind::AAAA }
}

fn parent_of(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, parent)| parent)
}

fn parse_addresses(values: Vec<String>) -> impl Iterator<Item = IpAddr> {
    values.into_iter().filter_map(|value| value.parse().ok())
}

impl ZoneName {
    pub(crate) async fn open(
        node: &Node,
        state: &State,
        dns: &SiteDns,
        name: &str,
    ) -> Result<Self, ProviderError> {
        let resolver = Resolver::new(dns.resolver.as_deref()).await?;
        let writer = provider::writer(node, state, &dns.provider, &resolver).await?;
        // The LAN's resolver is not asked for the name itself: it would remember for an hour that there is none.
        let origin = resolver.at_source(parent_of(name)).await.zone_of(name).await?;
        let source = resolver.at_source(&origin).await;
        Ok(Self { name: name.to_owned(), origin, writer, resolver, source })
    }

    /// The addresses that the internet gets for the name.
    pub(crate) async fn published(&self) -> Result<BTreeSet<IpAddr>, DnsError> {
        self.published_for(&self.name).await
    }

    async fn published_for(&self, name: &str) -> Result<BTreeSet<IpAddr>, DnsError> {
        let mut all = BTreeSet::from_iter(parse_addresses(self.source.values(name, Kind::A).await?));
        all.extend(parse_addresses(self.source.values(name, Kind::AAAA).await?));
        Ok(all)
    }

    /// Finds what the name has now. `is_known` says that the home has written there before, so the name servers may
    /// still be behind the provider.
    pub(crate) async fn find(&self, is_known: bool) -> Result<NameRecords, DnsError> {
        let published = self.published().await?;
        if self.is_from_wildcard(&published).await? {
            return Ok(NameRecords::Wildcard(published));
        }
        if self.name != self.origin
            && let Some(target) = self.listed(Kind::CNAME).await?.pop()
        {
            return Ok(NameRecords::Alias(target, published));
        }

        let mut addresses = BTreeSet::from_iter(parse_addresses(self.listed(Kind::A).await?));
        addresses.extend(parse_addresses(self.listed(Kind::AAAA).await?));
        // A provider may publish what it does not list as an address, such as its own proxy.
        if !is_known {
            addresses.extend(published);
        }
        Ok(NameRecords::Addresses(addresses))
    }

    /// Whether the published addresses come from a wildcard. A wildcard answers for an unused name beside this one in
    /// any case, but for an unused name below it only if this name has no record of its own.
    async fn is_from_wildcard(&self, published: &BTreeSet<IpAddr>) -> Result<bool, DnsError> {
        Ok(!published.is_empty()
            && self.name != self.origin
            && self.published_for(&format!("{UNUSED_LABEL}.{}", self.name)).await? == *published
            && self.published_for(&format!("{UNUSED_LABEL}.{}", parent_of(&self.name))).await? == *published)
    }

    /// The name's values as the provider lists them.
    async fn listed(&self, kind: Kind) -> Result<Vec<String>, DnsError> {
        self.writer.values(&self.origin, &self.name, kind).await
    }

    pub(crate) async fn change_addresses(
        &self,
        add: &BTreeSet<IpAddr>,
        remove: &BTreeSet<IpAddr>,
    ) -> Result<(), DnsError> {
        for kind in [Kind::A, Kind::AAAA] {
            let values = |all: &BTreeSet<IpAddr>| {
                Vec::from_iter(all.iter().filter(|address| kind_of(address) == kind).map(IpAddr::to_string))
            };
            self.change(kind, RecordKind::A.ttl_s(), &values(add), &values(remove)).await?;
        }
        Ok(())
    }

    pub(crate) async fn change_texts(&self, add: &[String], remove: &[String]) -> Result<(), DnsError> {
        self.change(Kind::TXT, CHALLENGE_TTL_S, add, remove).await
    }

    /// Removes the CAA records that allow only this ACME account.
    pub(crate) async fn unbind(&self, account: &str) -> Result<(), DnsError> {
        let mut bound = self.listed(Kind::CAA).await?;
        bound.retain(|value| value.contains(&format!("accounturi={account}\"")));
        self.change(Kind::CAA, RecordKind::Caa.ttl_s(), &[], &bound).await
    }

    async fn change(
        &self,
        kind: Kind,
        ttl_s: u32,
        add: &[String],
        remove: &[String],
    ) -> Result<(), DnsError> {
        if add.is_empty() && remove.is_empty() {
            return Ok(());
        }
        self.writer.change((&self.origin, &self.name, kind), ttl_s, add, remove).await
    }

    /// Waits until each name server has this text, since an authority may ask any. Returns whether they do in time.
    pub(crate) async fn await_text(&self, text: &str, deadline: Instant) -> Result<bool, DnsError> {
        for server in self.resolver.at_each_source(&self.origin).await? {
            // A server that fails is asked again, like one that is behind.
            let has_text = |texts: Vec<String>| texts.iter().any(|it| it == text);
            while !server.values(&self.name, Kind::TXT).await.is_ok_and(has_text) {
                if Instant::now() >= deadline {
                    return Ok(false);
                }
                sleep(PUBLICATION_POLL_INTERVAL).await;
            }
        }

        sleep(PROPAGATION_DELAY).await;
        Ok(true)
    }
}
