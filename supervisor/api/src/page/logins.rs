//! The answers of `thermidor page`.

use super::SiteFacts;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use thermidor_model::name::UnixMs;
use thermidor_model::page::{PageLink, PageLogin, PageRole};

/// How long an admin's link works.
pub const ADMIN_LINK_S: u64 = 15 * 60;

/// How long an invitation works. No link works longer.
pub const INVITATION_S: u64 = 7 * 86_400;

/// A new link or token, and where it works.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PageInvitation {
    pub secret: String,
    /// The role that the link grants. Without a majority it is `Read`, whichever was requested.
    pub role: PageRole,
    /// `None` for a token.
    pub expires_ms: Option<UnixMs>,
    /// Whether only the radiator that has made the link knows it, as happens without a majority. That radiator is
    /// then the only address of the site.
    pub is_local: bool,
    pub site: SiteFacts,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LoginList {
    /// The oldest first.
    pub logins: Vec<PageLogin>,
    /// The links that have not been used yet.
    pub links: Vec<PageLink>,
}

impl SiteFacts {
    /// Returns a URL such as `https://maison.local:7472`, or `None` without a certificate.
    pub fn secure_url(&self) -> Option<String> {
        self.tls.as_ref()?;
        let name = self.names.first()?;
        Some(format!("https://{name}:{}", self.port))
    }

    pub fn plain_url(&self, ip: IpAddr) -> String {
        format!("http://{}", SocketAddr::new(ip, self.port))
    }
}

impl PageInvitation {
    pub fn secure_link(&self) -> Option<String> {
        if self.is_local {
            return None;
        }
        self.site.secure_url().map(|url| self.link_at(&url))
    }

    /// Returns a link that needs neither a host name nor a certificate.
    pub fn plain_link(&self) -> Option<String> {
        self.site.addresses.first().map(|ip| self.link_at(&self.site.plain_url(*ip)))
    }

    pub fn link_at(&self, url: &str) -> String {
        format!("{url}/link/{}", self.secret)
    }
}
