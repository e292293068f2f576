//! The shapes of `web:` and of the recipe `web`.

use schemars::JsonSchema;

#[derive(JsonSchema)]
#[schemars(untagged)]
pub(super) enum Sites {
    One(Site),
    Many(Vec<Site>),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
pub(super) enum Site {
    Name(String),
    Long(SiteLong),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct SiteLong {
    /// The host name: `cloud.example.org`.
    name: String,
    /// Only requests at and below this path: `/api`. Default: all that no other site of this name gets.
    path: Option<String>,
    /// Whether the path is removed from requests. Default: false.
    strip_path: Option<bool>,
    /// The part of the app that answers. Default: the one that has the port.
    part: Option<String>,
    /// The port in its container. Default: the only one that may speak HTTP.
    port: Option<u16>,
    /// Whether that port speaks TLS. Default: only 443, 8443 and 9443.
    tls: Option<bool>,
    /// `home`: the home's own authority signs the name, as it does those of the LAN.
    authority: Option<SiteAuthority>,
    /// Whether it answers clients outside the LAN. `false` at a public name needs a DNS provider. Default: true, but false for a name that the home signs.
    internet: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum SiteAuthority {
    Home,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct WebSettings {
    /// The contact address of the ACME account.
    email: Option<String>,
    /// The URL of an ACME directory. Default: Let's Encrypt.
    acme: Option<String>,
    /// A PEM file beside this one, with the root that is trusted for the connection to that directory.
    acme_root: Option<String>,
    /// Who writes the DNS records of sites outside mail's domains. `manual`: a person writes those of all sites.
    dns: Option<super::mail::MailDns>,
    /// Whether the home installs Debian's security updates by itself. Default: true.
    auto_update: Option<bool>,
}
