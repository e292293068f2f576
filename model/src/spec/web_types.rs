//! The settings of the recipe `web`, and which names belong to a home's own network.

use crate::name::ServiceName;
use crate::spec::{AppPort, DnsSpec, HomeSpec, PortSpec, RecipeSpec, ServiceSpec, WebSite};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The web server's port for plain HTTP, in its container.
pub const WEB_HTTP: u16 = 80;
/// The web server's port for HTTPS: over TCP, and over UDP for HTTP/3.
pub const WEB_HTTPS: u16 = 443;

/// Where the web server mounts its volume.
pub const WEB_DATA: &str = "/srv/web";

/// No public authority signs names below these domains.
pub const LAN_DOMAINS: [&str; 4] = ["home.arpa", "internal", "lan", "local"];

/// The web server's settings. The sites are not here but with the services that they show, in `ServiceSpec::web`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebSpec {
    /// The contact of the ACME account.
    pub email: Option<String>,
    /// The URL of an ACME directory. The default is Let's Encrypt.
    pub acme: Option<String>,
    /// The certificates that are trusted for the connection to the ACME directory, as PEM.
    pub acme_root_pem: Option<String>,
    /// The sites that the home signs although they are not below [`LAN_DOMAINS`].
    pub home_names: BTreeSet<String>,
    /// The sites that the home signs and that answer the internet all the same.
    pub open_names: BTreeSet<String>,
    /// The sites with a public certificate that answer only the LAN. No authority reaches them, so the daemon obtains
    /// their certificates by the DNS challenge.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub closed_names: BTreeSet<String>,
    /// Where the records of sites are written: see [`HomeSpec::dns_of_site`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<Box<DnsSpec>>,
    /// `auto_update: false`. Most homes never declare the web server, so its security updates are on by default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auto_update_off: bool,
}

impl WebSpec {
    /// Whether the certificate for a name comes from the home's own authority.
    pub fn is_signed_at_home(&self, name: &str) -> bool {
        is_lan_name(name) || self.home_names.contains(name)
    }

    /// Whether a site refuses clients from the internet.
    pub fn is_for_lan_only(&self, name: &str) -> bool {
        self.closed_names.contains(name) || (self.is_signed_at_home(name) && !self.open_names.contains(name))
    }
}

pub fn is_lan_name(name: &str) -> bool {
    LAN_DOMAINS.iter().any(|domain| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')))
}

/// The lowest inner port, which is above Linux' ports for outgoing connections.
pub const INNER_PORT_FIRST: u16 = 61_000;

/// Returns each published port of a service, with its part if the service is an app.
pub fn published_ports(service: &ServiceSpec) -> Vec<(Option<String>, AppPort)> {
    let tcp = |port: &PortSpec| AppPort { published: port.published, target: port.target, udp: false };
    match &service.app {
        Some(app) => app.ports().map(|(part, port)| (Some(part.clone()), port)).collect(),
        None => service.ports.iter().map(|port| (None, tcp(port))).collect(),
    }
}

impl WebSite {
    /// Returns the site's name and path. No two sites have the same address.
    pub fn address(&self) -> String {
        format!("{}{}", self.name, self.path)
    }
}

impl HomeSpec {
    /// The service that has `recipe: web`, and its settings.
    pub fn web_server(&self) -> Option<(&ServiceName, &ServiceSpec, &WebSpec)> {
        self.services.iter().find_map(|(name, service)| match &service.recipe {
            Some(RecipeSpec::Web(settings)) => Some((name, service, settings)),
            _ => None,
        })
    }

    /// Whether a service's published ports answer IPv6 clients from outside the house.
    pub fn is_open_to_internet(&self, name: &ServiceName) -> bool {
        let Some(service) = self.services.get(name) else { return false };
        let is_public_recipe = match &service.recipe {
            Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_)) => true,
            Some(RecipeSpec::Web(_)) => self.has_public_site(),
            _ => false,
        };
        is_public_recipe || service.internet
    }

    /// Whether any site answers the internet.
    pub fn has_public_site(&self) -> bool {
        self.web_server()
            .is_some_and(|(_, _, web)| self.web_names().iter().any(|(_, name)| !web.is_for_lan_only(name)))
    }

    /// Every site, with the service or app that it shows.
    pub fn sites(&self) -> impl Iterator<Item = (&ServiceName, &WebSite)> {
        self.services.iter().flat_map(|(name, service)| service.web.iter().map(move |site| (name, site)))
    }

    /// Sets the inner ports. A site keeps the port that it has in `old`. A new site gets the first free port from the
    /// hash of its address on, or 0 if there is none. The ingress and the web server learn of a change at different
    /// moments, so a port must not pass from one site to another.
    pub fn keep_inner_ports(&mut self, old: Option<&HomeSpec>) {
        let mut taken: BTreeSet<u16> =
            self.services.values().flat_map(published_ports).map(|(_, port)| port.published).collect();
        let old_ports =
            old.into_iter().flat_map(|old| old.sites()).map(|(_, site)| (site.address(), site.inner_port));
        let old_ports: BTreeMap<String, u16> = old_ports.filter(|(_, port)| !taken.contains(port)).collect();
        taken.extend(old_ports.values());

        for site in self.services.values_mut().flat_map(|service| &mut service.web) {
            let [high, low, ..] = *blake3::hash(site.address().as_bytes()).as_bytes();
            let first = INNER_PORT_FIRST + u16::from_be_bytes([high, low]) % (u16::MAX - INNER_PORT_FIRST);
            let free =
                || (first..=u16::MAX).chain(INNER_PORT_FIRST..first).find(|port| !taken.contains(port));
            site.inner_port = old_ports.get(&site.address()).copied().or_else(free).unwrap_or(0);
            taken.insert(site.inner_port);
        }
    }
}
