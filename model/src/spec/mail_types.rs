//! The settings that make the recipe `mail` a household's provider. Without them it only receives, keeps and sends.

use super::declaration::{SecretName, is_default};
use crate::name::HomeName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailFeatures {
    /// Domains besides the first. Each account has its name and its aliases without `@` in all of them.
    #[serde(skip_serializing_if = "is_default")]
    pub domains: BTreeSet<String>,
    /// The accounts that get the mail of a name, or of a whole address.
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    /// By domain, the account that gets what is for nobody else.
    #[serde(skip_serializing_if = "is_default")]
    pub catch_all: BTreeMap<String, String>,
    /// The quota of each account that has none of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub quota_bytes: Option<u64>,
    /// The own quotas of accounts in home.yaml.
    #[serde(skip_serializing_if = "is_default")]
    pub quotas: BTreeMap<String, u64>,
    /// The accounts in home.yaml that may have the mailbox of a removed account.
    #[serde(skip_serializing_if = "is_default")]
    pub reopened: BTreeSet<String>,
    /// `search_index: false`.
    #[serde(skip_serializing_if = "is_default")]
    pub no_search_index: bool,
    /// Whether folder names may contain dots. Mail programs then see `/` between their levels.
    #[serde(skip_serializing_if = "is_default")]
    pub dots_in_folders: bool,
    /// Whether people manage their filters by ManageSieve.
    #[serde(skip_serializing_if = "is_default")]
    pub sieve: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub dkim: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub spam_filter: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub junk: JunkSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub relays: Vec<RelaySpec>,
    /// `dns:`. Without it no record is written, and nothing is checked at night.
    #[serde(skip_serializing_if = "is_default")]
    pub dns: Option<DnsSpec>,
    /// Whether the recipe `web` serves the pages for mail programs, MTA-STS and passwords.
    #[serde(skip_serializing_if = "is_default")]
    pub pages: bool,
    /// `certificate: acme`: mail uses the certificate that the recipe `web` obtains for its host name.
    #[serde(skip_serializing_if = "is_default")]
    pub acme: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub calendars: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub webmail: bool,
    /// The friends whose homes take in this home's mail while it is offline.
    #[serde(skip_serializing_if = "is_default")]
    pub held_by: BTreeSet<HomeName>,
    /// The friends whose mail this home takes in while they are offline.
    #[serde(skip_serializing_if = "is_default")]
    pub holds_for: BTreeSet<HomeName>,
    /// `auto_update: false`.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_update_off: bool,
    /// The most recipients in other domains in an hour, for each account without a limit of its own. 0 means no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub send_limit: Option<u32>,
    /// The own limits of accounts in home.yaml.
    #[serde(skip_serializing_if = "is_default")]
    pub send_limits: BTreeMap<String, u32>,
}

/// What goes to Junk, and how long messages stay there and in Trash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JunkSpec {
    /// Addresses and domains, like `block`.
    pub allow: BTreeSet<String>,
    pub block: BTreeSet<String>,
    /// Addresses, domains and networks. Only a network has a `/`.
    pub forwarders: BTreeSet<String>,
    /// How long messages stay in Junk, or `None` if they don't expire.
    pub junk_days: Option<u16>,
    pub trash_days: Option<u16>,
}

impl JunkSpec {
    /// Returns each list with its key in home.yaml.
    pub fn lists(&self) -> [(&'static str, &BTreeSet<String>); 3] {
        [
            ("allow_senders", &self.allow),
            ("block_senders", &self.block),
            ("trusted_forwarders", &self.forwarders),
        ]
    }
}

/// A mail server that sends in this home's place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelaySpec {
    pub host: String,
    /// The relay's port. 465 uses TLS from the start, any other port STARTTLS.
    pub port: u16,
    pub login: Option<RelayLogin>,
    pub used_for: RelayUse,
    /// What the SPF record needs for the relay, such as `include:spf.example.net`.
    pub spf: Option<String>,
    /// The root of the relay's certificate, if Debian does not know it.
    pub root_pem: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayLogin {
    pub user: String,
    pub password: SecretName,
}

/// The recipients for which a relay is used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelayUse {
    All,
    /// Servers that refuse this home's address or can't be reached from it.
    Refused,
    Domains(BTreeSet<String>),
}

/// `dns:` of mail, or of the web server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsSpec {
    /// The provider at which records are written, or `None` if a person writes them.
    pub provider: Option<DnsProviderSpec>,
    /// The home's addresses in the internet. If there are none, the home detects them.
    pub addresses: Vec<IpAddr>,
    /// The resolver that the checks query, as `HOST` or `HOST:PORT`. The default is the radiator's resolver.
    pub resolver: Option<String>,
}

/// Where records are written. [`crate::mail::dns_providers`] lists the names and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsProviderSpec {
    pub name: String,
    pub values: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, SecretName>,
}

impl super::ServiceSpec {
    /// Returns the provider that the service's own `dns:` names.
    pub fn dns_provider(&self) -> Option<&DnsProviderSpec> {
        match self.recipe.as_ref()? {
            super::RecipeSpec::Mail(mail) => mail.features.dns.as_ref()?.provider.as_ref(),
            super::RecipeSpec::Web(web) => web.dns.as_ref()?.provider.as_ref(),
            _ => None,
        }
    }
}

impl super::MailSpec {
    /// The first domain, then the others.
    pub fn all_domains(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.domain).chain(&self.features.domains).map(String::as_str)
    }
}

/// The mailbox to which the mail probe sends its test messages; no account may have this name.
pub const PROBE_ACCOUNT: &str = "thermidor-probe";

/// Returns the normal form of a domain, or `None` if the text is not a valid domain.
pub fn mail_domain(given: &str) -> Option<String> {
    let given = given.trim().trim_end_matches('.').to_ascii_lowercase();
    (given.contains('.') && is_host(&given)).then_some(given)
}

/// Whether a text is a host name in lower case.
pub fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Whether a mail account can have this name, the part of its address before the `@`.
pub fn is_account_name(given: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_');
    (1..=64).contains(&given.len())
        && given.chars().all(is_allowed)
        && given.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !given.ends_with('.')
        && !given.contains("..")
}
