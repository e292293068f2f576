//! The sites whose names the home keeps in the household's domain, and what it may write there.

use crate::name::ServiceName;
use crate::spec::{DnsProviderSpec, DnsSpec, HomeSpec, RecipeSpec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The name prefix of the secrets that the home makes for the DNS challenge, and replaces after a theft.
pub const SITE_SECRET_PREFIX: &str = "certificate/site-";

/// The secret with the key of the ACME account that answers DNS challenges.
pub const SITE_ACCOUNT_SECRET: &str = "certificate/site-account";

/// The name prefix of the secrets with sites' certificates. The site's name follows it.
pub const SITE_CERTIFICATE_SECRET_PREFIX: &str = "certificate/site-of-";

pub fn certificate_secret(site: &str) -> String {
    format!("{SITE_CERTIFICATE_SECRET_PREFIX}{site}")
}

/// A site whose records the home writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptSite {
    pub service: ServiceName,
    pub name: String,
    /// Whether the name leads to the home's address in the LAN, and gets its certificate by the DNS challenge.
    pub is_for_lan: bool,
    pub dns: SiteDns,
}

/// A [`DnsSpec`] that has a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteDns {
    pub provider: DnsProviderSpec,
    pub addresses: Vec<IpAddr>,
    pub resolver: Option<String>,
}

impl SiteDns {
    fn from_spec(dns: &DnsSpec) -> Option<Self> {
        Some(Self {
            provider: dns.provider.clone()?,
            addresses: dns.addresses.clone(),
            resolver: dns.resolver.clone(),
        })
    }
}

/// What the home counts as its own at one name in the DNS. It changes nothing else there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnRecords {
    pub addresses: BTreeSet<IpAddr>,
    /// The answers to DNS challenges.
    pub texts: BTreeSet<String>,
    /// Whether a person has made the record, with the home's address. The home keeps such a record current, but leaves
    /// it when its site goes.
    pub is_adopted: bool,
}

impl HomeSpec {
    /// Returns the DNS settings for a site's name: mail's settings in mail's domains, and else the web server's.
    /// `dns: manual` at the web server leaves all sites to a person.
    pub fn dns_of_site(&self, name: &str) -> Option<SiteDns> {
        let web_dns = self.web_server().and_then(|(.., web)| web.dns.as_deref());
        if web_dns.is_some_and(|dns| dns.provider.is_none()) {
            return None;
        }

        let is_in = |domain: &str| name == domain || name.ends_with(&format!(".{domain}"));
        let mail_dns = self.services.values().find_map(|service| match &service.recipe {
            Some(RecipeSpec::Mail(mail)) if mail.all_domains().any(is_in) => {
                SiteDns::from_spec(mail.features.dns.as_ref()?)
            }
            _ => None,
        });
        let Some(mut dns) = mail_dns else { return SiteDns::from_spec(web_dns?) };

        // Mail may arrive at the gateway while visitors don't, or the other way round.
        if self.gateway.is_some() {
            dns.addresses = web_dns.map(|web| web.addresses.clone()).unwrap_or_default();
        }
        Some(dns)
    }

    /// Whether a name is among the records of a mail service.
    pub fn is_name_of_mail(&self, name: &str) -> bool {
        let mut recipes = self.services.values().filter_map(|service| service.recipe.as_ref());
        recipes.any(|recipe| matches!(recipe, RecipeSpec::Mail(mail) if mail.hostname == name))
            || self.mail_sites().iter().any(|site| site.name == name)
    }

    pub fn kept_sites(&self) -> Vec<KeptSite> {
        let Some((.., web)) = self.web_server() else { return Vec::new() };

        let mut sites = Vec::new();
        for (service, name) in self.web_names() {
            if !web.is_signed_at_home(&name)
                && !self.is_name_of_mail(&name)
                && let Some(dns) = self.dns_of_site(&name)
            {
                let is_for_lan = web.closed_names.contains(&name);
                sites.push(KeptSite { service: service.clone(), name, is_for_lan, dns });
            }
        }
        sites
    }
}

/// What the DNS has at a site's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameRecords {
    /// The name's own address records. A free name has none.
    Addresses(BTreeSet<IpAddr>),
    /// A CNAME record, and the addresses to which it leads.
    Alias(String, BTreeSet<IpAddr>),
    /// The name has no record, but a wildcard answers for it with these addresses.
    Wildcard(BTreeSet<IpAddr>),
}

/// What the home does about the records at a site's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SiteStep {
    /// The record is the home's, and is right after this change, which may be empty.
    Keep { add: BTreeSet<IpAddr>, remove: BTreeSet<IpAddr> },
    /// An alias or a wildcard leads to the home. Somebody else keeps that current, such as the router.
    Follow,
    /// The name leads elsewhere, by a record that is not the home's.
    Foreign,
}

/// Decides how a name comes to lead to `wanted`. `own` are the addresses that the home has given it before.
pub fn next_step(
    records: &NameRecords,
    wanted: &BTreeSet<IpAddr>,
    own: &BTreeSet<IpAddr>,
    is_for_lan: bool,
) -> SiteStep {
    let current = match records {
        NameRecords::Addresses(current) => current,
        // While the answer to a DNS challenge stands below a name, no wildcard applies to that name (RFC 4592).
        NameRecords::Wildcard(_) if is_for_lan => &BTreeSet::new(),
        NameRecords::Alias(_, current) | NameRecords::Wildcard(current) if !current.is_disjoint(wanted) => {
            return SiteStep::Follow;
        }
        NameRecords::Alias(..) | NameRecords::Wildcard(_) => return SiteStep::Foreign,
    };

    // The home does not detect its IPv6 address, so a person may have added it to the home's record.
    let (ours, foreign): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
        current.iter().partition(|&address| own.contains(address) || wanted.contains(address));
    let is_rival = |address: &IpAddr| wanted.iter().any(|other| other.is_ipv4() == address.is_ipv4());
    if foreign.iter().any(|address| ours.is_empty() || is_rival(address)) {
        return SiteStep::Foreign;
    }
    SiteStep::Keep { add: wanted - &ours, remove: &ours - wanted }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> BTreeSet<IpAddr> {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn only_a_free_name_and_the_homes_own_addresses_are_written() {
        let keep = |add, remove| SiteStep::Keep { add: set(add), remove: set(remove) };
        let records = |text| NameRecords::Addresses(set(text));
        let alias = |text| NameRecords::Alias("box.example.net".into(), set(text));

        for (found, is_for_lan, step) in [
            (records(""), false, keep("192.0.2.2", "")),
            (records("192.0.2.2"), false, keep("", "")),
            (records("192.0.2.1"), false, keep("192.0.2.2", "192.0.2.1")),
            (records("192.0.2.1 2001:db8::1"), false, keep("192.0.2.2", "192.0.2.1")),
            (records("192.0.2.9"), true, SiteStep::Foreign),
            (records("192.0.2.1 192.0.2.9"), false, SiteStep::Foreign),
            (records("2001:db8::1"), false, SiteStep::Foreign),
            (alias("192.0.2.2"), false, SiteStep::Follow),
            (alias("192.0.2.1"), true, SiteStep::Foreign),
            (alias(""), true, SiteStep::Foreign),
            (NameRecords::Wildcard(set("192.0.2.2")), false, SiteStep::Follow),
            (NameRecords::Wildcard(set("192.0.2.9")), false, SiteStep::Foreign),
            (NameRecords::Wildcard(set("192.0.2.2")), true, keep("192.0.2.2", "")),
            (NameRecords::Wildcard(set("192.0.2.9")), true, keep("192.0.2.2", "")),
        ] {
            assert_eq!(
                next_step(&found, &set("192.0.2.2"), &set("192.0.2.1"), is_for_lan),
                step,
                "{found:?}"
            );
        }
    }
}
