//! The settings of the recipe `web`, and which names belong to a home's own network.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The web server's port for plain HTTP, in its container.
pub const WEB_HTTP: u16 = 80;
/// Its port for HTTPS: over TCP, and over UDP for HTTP/3.
pub const WEB_HTTPS: u16 = 443;
/// Mountpoint of its volume.
pub const WEB_DATA: &str = "/srv/web";

/// No public authority signs names below these.
pub const LAN_DOMAINS: [&str; 4] = ["home.arpa", "internal", "lan", "local"];

/// The sites are not here but with the services that they show: `ServiceSpec::web`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebSpec {
    /// The contact of the ACME account.
    pub email: Option<String>,
    /// The URL of an ACME directory; `None`: Let's Encrypt.
    pub acme: Option<String>,
    /// The certificates that are trusted for the connection to that directory, PEM.
    pub acme_root_pem: Option<String>,
    /// The sites that the home signs although they are not below [`LAN_DOMAINS`].
    pub home_names: BTreeSet<String>,
    /// The sites that the home signs and that answer the internet all the same.
    pub open_names: BTreeSet<String>,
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
        self.is_signed_at_home(name) && !self.open_names.contains(name)
    }
}

pub fn is_lan_name(name: &str) -> bool {
    LAN_DOMAINS.iter().any(|domain| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')))
}
