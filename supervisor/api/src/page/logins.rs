//! The answers of `thermidor page`.

use super::SiteFacts;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use thermidor_model::name::UnixMs;
use thermidor_model::page::{PageLink, PageLogin, PageRole};

/// How long an admin's link works, s.
pub const ADMIN_LINK_S: u64 = 15 * 60;

/// The same for an invitation, and the longest for any link.
pub const INVITATION_S: u64 = 7 * 86_400;

/// A new link or token, and where it works.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PageInvitation {
    pub secret: String,
    /// `Read` in place of the one that was asked for, if the home has no majority.
    pub role: PageRole,
    /// `None` for a token.
    pub expires_ms: Option<UnixMs>,
    /// Without a majority only the radiator that has made it knows it: it is the only address of the site.
    pub is_local: bool,
    pub site: SiteFacts,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LoginList {
    /// The oldest first.
    pub logins: Vec<PageLogin>,
    /// Those that wait to be used.
    pub links: Vec<PageLink>,
}

impl SiteFacts {
    /// `https://maison.local:7472`; `None` without a certificate.
    pub fn secure_url(&self) -> Option<String> {
        self.tls.as_ref().and(self.names.first()).map(|name| format!("https://{name}:{}", self.port))
    }

    pub fn plain_url(&self, ip: IpAddr) -> String {
        format!("http://{}", SocketAddr::new(ip, self.port))
    }
}

impl PageInvitation {
    pub fn secure_link(&self) -> Option<String> {
        self.site.secure_url().filter(|_| !self.is_local).map(|url| self.link_at(&url))
    }

    /// It needs neither a name nor a certificate.
    pub fn plain_link(&self) -> Option<String> {
        self.site.addresses.first().map(|ip| self.link_at(&self.site.plain_url(*ip)))
    }

    pub fn link_at(&self, url: &str) -> String {
        format!("{url}/link/{}", self.secret)
    }
}
