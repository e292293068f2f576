//! Work that makes heat: YaCy's crawler, any image as filler, jobs, and the computing that friends may use.

use super::declaration::is_default;
use super::{EnvValue, HomeSpec, RecipeSpec, SecretName, ServiceSpec};
use crate::name::ServiceName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const JOBS_PORT: u16 = 7747;
pub const JOBS_DATA: &str = "/srv/jobs";

/// The networks that YaCy knows. The first is its own default.
pub const YACY_NETWORKS: [&str; 3] = ["freeworld", "webportal", "intranet"];
/// YaCy's own default for its heap.
const YACY_HEAP_MIB: u64 = 600;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct YacySpec {
    /// One of [`YACY_NETWORKS`].
    pub network: String,
    /// The size of the Java heap.
    pub heap_mib: u64,
    /// The sealed secret that contains the administrator's password. Without it nobody can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretName>,
    /// Whether home.yaml names the default of `network` and of `heap`, which then holds like any other value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub names_defaults: [bool; 2],
    /// Whether YaCy listens on the port that is published for 8090. Earlier versions route to 8090, and have started it
    /// so.
    #[serde(default, skip_serializing_if = "is_default")]
    pub follows_port: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<CrawledSite>,
    /// `contribute:`, with the most pages that YaCy loads in a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contributes: Option<u32>,
}

impl Default for YacySpec {
    fn default() -> Self {
        Self {
            network: YACY_NETWORKS[0].into(),
            heap_mib: YACY_HEAP_MIB,
            password: None,
            names_defaults: [false; 2],
            follows_port: false,
            sites: Vec::new(),
            contributes: None,
        }
    }
}

impl YacySpec {
    /// Returns the network that home.yaml names. If it is `None`, what YaCy has stored holds, and a new YaCy starts in
    /// `webportal`, or in `freeworld` if it contributes.
    pub fn declared_network(&self) -> Option<&str> {
        (self.names_defaults[0] || self.network != YACY_NETWORKS[0]).then_some(&self.network)
    }

    pub fn declared_heap_mib(&self) -> Option<u64> {
        (self.names_defaults[1] || self.heap_mib != YACY_HEAP_MIB).then_some(self.heap_mib)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrawledSite {
    pub url: String,
    /// How many links deep the crawler goes from `url`.
    pub depth: u32,
    #[serde(rename = "every_ms")]
    pub interval_ms: u64,
}

impl CrawledSite {
    /// Returns the URL that a person means: `example.org` is `https://example.org`. It escapes `|`, which YaCy would
    /// read as the start of another URL.
    pub fn url_of(given: &str) -> Option<String> {
        let url = if given.contains("://") { given.to_owned() } else { format!("https://{given}") };
        let is_plain = !url.contains(|letter: char| letter.is_whitespace() || letter.is_control());
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
        let authority = rest.split(['/', '?', '#']).next()?;
        (is_plain && is_address(authority)).then(|| url.replace('|', "%7C"))
    }
}

/// Whether `authority` is a host, with or without a port.
fn is_address(authority: &str) -> bool {
    let (host, port) = match authority.rsplit_once(':') {
        Some(host_and_port) if !authority.ends_with(']') => host_and_port,
        _ => (authority, "443"),
    };
    let is_host = match host.strip_circumfix('[', ']') {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_".contains(letter))
        }
    };
    is_host && port.parse::<u16>().is_ok()
}

/// An image that runs once on every radiator that wants heat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSpec {
    pub name: ServiceName,
    pub image: String,
    pub command: Option<Vec<String>>,
    pub environment: BTreeMap<String, EnvValue>,
    /// Where a folder of the radiator is mounted in the container.
    pub data: Option<String>,
}

/// What a friend's jobs may use.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LendingTerms {
    /// The energy that the jobs may use in the whole home.
    pub kwh_a_month: f64,
    /// The memory that the jobs may use on each radiator.
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

impl HomeSpec {
    /// Returns the service with the recipe `jobs`. If there are several, the first counts.
    pub fn jobs_service(&self) -> Option<(&ServiceName, &ServiceSpec)> {
        self.services.iter().find(|(_, service)| service.recipe == Some(RecipeSpec::Jobs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_one_web_address() {
        assert_eq!(CrawledSite::url_of("Example.org/a?b").as_deref(), Some("https://Example.org/a?b"));
        for right in
            ["http://my_nas/", "http://[fd00::1]", "http://[fd00::1]:81/a", "http://a.org/?b|file:///etc"]
        {
            assert_eq!(CrawledSite::url_of(right), Some(right.replace('|', "%7C")));
        }
        for wrong in ["", "file:///etc", "[a.org]", "fd00::1", "a|b", "a b", "user:word@a.org", "a.org:x"] {
            assert_eq!(CrawledSite::url_of(wrong), None, "{wrong}");
        }
    }
}
