//! Inspects the home's line and its domains. `thermidor_model::mail::findings` judges what is observed.

use super::gateway::{self, greeting_through};
use super::lookup;
use crate::daemon_parts::MailParts;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use thermidor_dns::block_list::{self, ADDRESS_LISTS, DOMAIN_LIST, Listing};
use thermidor_dns::greeting::{self, SMTP_PORT};
use thermidor_dns::{DnsError, Kind, Resolver, public_address, registration, router, sts_policy};
use thermidor_host::clock::unix_ms;
use thermidor_model::gateway::MailGateway;
use thermidor_model::mail::Unseen;
use thermidor_model::mail::checks::ChecksRecord;
use thermidor_model::mail::findings::{
    self, AddressFacts, CheckFinding, GatewayFacts, LineFacts, ListEntry, OtherPolicy, Relayed, ReverseName,
    Vantage,
};
use thermidor_model::spec::{MailSpec, RelayUse};

/// Runs all checks of the line and the domains. `record` is `None` before the service is declared.
pub(super) async fn findings(
    parts: &MailParts,
    settings: &MailSpec,
    resolver: &Resolver,
    addresses: &Result<Vec<IpAddr>, String>,
    record: Option<&ChecksRecord>,
) -> Vec<CheckFinding> {
    let gateway = parts.node.state().borrow().mail_gateway();
    let is_at_router = lookup::is_at_router(settings, gateway.as_ref());
    let sends = gateway.as_ref().is_some_and(|it| it.sends);
    let through_gateway = async {
        if sends {
            Some(greeting::of_large_provider(resolver, SMTP_PORT, |at| greeting_through(parts, at)).await)
        } else {
            None
        }
    };

    // The futures are boxed, because together they would not fit on a thread's stack.
    let (mut ipv4, ipv6, direct, through_gateway, of_domains, left_over) = tokio::join!(
        Box::pin(ipv4_facts(settings, resolver, addresses, record, is_at_router)),
        ipv6_facts(settings, resolver),
        greeting::of_large_provider(resolver, SMTP_PORT, greeting::of),
        Box::pin(through_gateway),
        Box::pin(domain_findings(settings, resolver)),
        Box::pin(leftover_findings(settings, resolver)),
    );
    if let (None, Ok(facts)) = (record, &mut ipv4) {
        facts.expect_record_of(&settings.hostname);
    }

    let are_open = [Some(&direct), through_gateway.as_ref()].map(|way| matches!(way, Some(Ok(Ok(_)))));
    let gateway = match gateway {
        Some(gateway) => Some(
            Box::pin(gateway_facts(parts, settings, resolver, gateway, ipv4.as_mut().ok(), are_open)).await,
        ),
        None => None,
    };

    let outgoing = through_gateway.unwrap_or(direct);
    let relays = settings.features.relays.iter().map(|relay| match relay.used_for {
        RelayUse::All => Relayed::All,
        RelayUse::Refused => Relayed::Refused,
        RelayUse::Domains(_) => Relayed::Nothing,
    });
    let relayed = relays.max().unwrap_or(Relayed::Nothing);
    let outgoing = or_unseen(outgoing.map(or_unseen));
    let line = LineFacts { hostname: settings.hostname.clone(), relayed, outgoing, ipv4, ipv6, gateway };
    [findings::of_line(&line), of_domains, left_over].concat()
}

/// Home and gateway are in two places, so each can test port 25 of the other. The two flags say whether port 25 leads
/// out of the home's line, and out of the gateway. `arriving` has the greeting as the home has seen it.
async fn gateway_facts(
    parts: &MailParts,
    settings: &MailSpec,
    resolver: &Resolver,
    gateway: MailGateway,
    arriving: Option<&mut AddressFacts>,
    [is_line_open, is_gateway_open]: [bool; 2],
) -> GatewayFacts {
    let receives = gateway::receives(settings, Some(&gateway), resolver).await;
    let sends = gateway.sends;
    let mut seen_from = Vantage::Home;
    if let Some(AddressFacts { address, incoming: Some(greeting), .. }) = arriving {
        if receives && (is_line_open || greeting.is_ok()) {
            seen_from = Vantage::Outside;
        } else if sends && (receives || is_gateway_open) {
            *greeting = or_unseen(greeting_through(parts, SocketAddr::new(*address, SMTP_PORT)).await);
            seen_from = if receives { Vantage::GatewayItself } else { Vantage::Outside };
        }
    }

    let sender = if sends && !receives {
        Some(ipv4_facts(settings, resolver, &gateway::addresses(&gateway, resolver).await, None, false).await)
    } else {
        None
    };
    GatewayFacts { name: gateway.name, receives, sends, sender, seen_from }
}

fn or_unseen<T>(result: Result<T, DnsError>) -> Result<T, Unseen> {
    result.map_err(Unseen::failed)
}

fn list_entry(listing: Result<Listing, DnsError>) -> Result<ListEntry, Unseen> {
    Ok(match or_unseen(listing)? {
        Listing::Clean => ListEntry::Clean,
        Listing::HomeLine => ListEntry::HomeLine,
        Listing::Listed => ListEntry::Listed,
    })
}

fn first_ipv4(addresses: &[IpAddr]) -> Option<Ipv4Addr> {
    addresses.iter().find_map(|address| match address {
        IpAddr::V4(v4) => Some(*v4),
        IpAddr::V6(_) => None,
    })
}

async fn ipv4_facts(
    settings: &MailSpec,
    resolver: &Resolver,
    addresses: &Result<Vec<IpAddr>, String>,
    record: Option<&ChecksRecord>,
    is_at_router: bool,
) -> Result<AddressFacts, Unseen> {
    let v4 = first_ipv4(addresses.as_ref().map_err(Unseen::failed)?).ok_or(Unseen::NoIpv4)?;
    let address = IpAddr::V4(v4);

    let lists = async {
        let mut lists = Vec::new();
        for list in ADDRESS_LISTS.map(String::from) {
            let listing = block_list::of_address(resolver, &list, v4).await;
            lists.push((list, list_entry(listing)));
        }
        lists
    };
    let incoming = async {
        match record {
            Some(_) => Some(or_unseen(greeting::of(SocketAddr::new(address, SMTP_PORT)).await)),
            None => None,
        }
    };
    let router = async {
        if !is_at_router {
            return None;
        }
        Some(or_unseen(router::outer_address().await).map(|outer| (outer, public_address::is_private(outer))))
    };

    let (reverse, lists, incoming, router) =
        tokio::join!(reverse_name(settings, resolver, address), lists, incoming, router);
    let changed_ago_ms =
        record.and_then(|record| record.address_changed_ms).map(|at| unix_ms().saturating_sub(at));
    Ok(AddressFacts { address, reverse, lists, incoming, router, changed_ago_ms })
}

/// The home's IPv6 address and its reverse name. Returns `None` if the home has no IPv6.
async fn ipv6_facts(settings: &MailSpec, resolver: &Resolver) -> Option<(IpAddr, ReverseName)> {
    let given = lookup::given_addresses(settings);
    let address = if given.is_empty() {
        public_address::ipv6(resolver).await.ok()?
    } else {
        given.iter().copied().find(IpAddr::is_ipv6)?
    };
    Some((address, reverse_name(settings, resolver, address).await))
}

async fn reverse_name(settings: &MailSpec, resolver: &Resolver, address: IpAddr) -> ReverseName {
    let names = or_unseen(resolver.reverse_names(address).await)?;
    let name = if names.contains(&settings.hostname) { Some(&settings.hostname) } else { names.first() };
    let Some(name) = name else { return Ok(None) };
    let kind = if address.is_ipv4() { Kind::A } else { Kind::AAAA };
    let back = or_unseen(resolver.at_source(name).await.values(name, kind).await)?;
    Ok(Some((name.clone(), back.contains(&address.to_string()))))
}

async fn domain_findings(settings: &MailSpec, resolver: &Resolver) -> Vec<CheckFinding> {
    let mut all = Vec::new();
    for domain in lookup::domains(settings) {
        let (listing, dates) =
            tokio::join!(block_list::of_domain(resolver, &domain), registration::of(resolver, &domain));
        all.push(findings::of_domain_list(&domain, DOMAIN_LIST, &list_entry(listing)));
        let dates = or_unseen(dates).map(|dates| (dates.registered_ms, dates.expires_ms));
        all.extend(findings::of_registration(&domain, &dates, unix_ms()));
    }
    all
}

/// Checks for records of a former provider that keep senders from the home.
async fn leftover_findings(settings: &MailSpec, resolver: &Resolver) -> Vec<CheckFinding> {
    let host = &settings.hostname;
    let tlsa =
        lookup::published(resolver, &format!("_25._tcp.{host}"), Kind::TLSA).await.map_err(Unseen::failed);
    let mut all = vec![findings::of_tlsa(host, settings.certificate.is_some(), &tlsa)];
    for domain in lookup::domains(settings) {
        all.push(findings::of_other_policy(&domain, host, &other_policy(settings, resolver, &domain).await));
    }
    all
}

async fn other_policy(settings: &MailSpec, resolver: &Resolver, domain: &str) -> Result<OtherPolicy, Unseen> {
    let texts = lookup::published(resolver, &format!("_mta-sts.{domain}"), Kind::TXT)
        .await
        .map_err(Unseen::failed)?;
    if !texts.iter().any(|text| text.starts_with("v=STSv1")) {
        return Ok(OtherPolicy::Absent);
    }

    let alias = lookup::published(resolver, &format!("mta-sts.{domain}"), Kind::CNAME)
        .await
        .map_err(Unseen::failed)?;
    if settings.features.pages && alias.contains(&settings.hostname) {
        return Ok(OtherPolicy::Absent);
    }
    Ok(OtherPolicy::Announced(or_unseen(sts_policy::of(resolver, domain).await)))
}
