//! How the household hears of problems, and which reminders it does not want.

use super::{EnvValue, SecretName};
use serde::{Deserialize, Serialize};

/// The secret with the topic that was typed on the web page. Its token is the password in that URL, so neither is ever
/// replaced without the other.
pub const PAGE_NTFY_SECRET: &str = "page/ntfy";

/// `notify:`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifySpec {
    /// Empty without `smtp`.
    pub to: Vec<String>,
    /// The sender; by default the SMTP user if that is a mail address, else `thermidor@` and the SMTP host,
    /// or `HOME.home.arpa` in place of an IP address.
    pub from: Option<String>,
    /// The mail server that sends the notifications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smtp: Option<SmtpSpec>,
    /// A topic of ntfy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ntfy: Option<NotifyUrl>,
    /// It gets each message as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<NotifyUrl>,
    /// It is fetched every minute while the services run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<NotifyUrl>,
}

/// An external SMTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmtpSpec {
    /// Host name or address.
    pub host: String,
    /// 465 uses TLS from the start, any other port STARTTLS.
    pub port: u16,
    /// Whether TLS is required. Only tests on loopback turn it off.
    pub tls: bool,
    pub user: Option<String>,
    pub password: Option<SecretName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifyUrl {
    /// Many services have their key in it, so it may be a secret.
    pub url: EnvValue,
    /// Sent as a bearer token.
    pub token: Option<SecretName>,
}

impl NotifyUrl {
    pub fn is_from_page(&self) -> bool {
        matches!(&self.url, EnvValue::Secret(name) if name.0 == PAGE_NTFY_SECRET)
    }
}

impl NotifySpec {
    /// The declared URLs, each with its key.
    pub fn urls(&self) -> impl Iterator<Item = (&'static str, &NotifyUrl)> {
        let all = [("ntfy", &self.ntfy), ("webhook", &self.webhook), ("heartbeat", &self.heartbeat)];
        all.into_iter().filter_map(|(key, url)| Some((key, url.as_ref()?)))
    }

    /// Whether any channel carries messages. A heartbeat has none.
    pub fn reaches_somebody(&self) -> bool {
        self.smtp.is_some() || self.ntfy.is_some() || self.webhook.is_some()
    }

    /// The secrets that it needs, each with its path in home.yaml.
    pub fn secrets(&self) -> Vec<(String, &SecretName)> {
        let password = self.smtp.iter().filter_map(|smtp| smtp.password.as_ref());
        let mut all: Vec<_> = password.map(|secret| ("notify.smtp.password".to_owned(), secret)).collect();
        for (key, NotifyUrl { url, token }) in self.urls() {
            if let EnvValue::Secret(secret) = url {
                all.push((format!("notify.{key}"), secret));
            }
            all.extend(token.iter().map(|secret| (format!("notify.{key}.token"), secret)));
        }
        all
    }
}

/// An item of the list "To do", which `silence:` can hide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reminder {
    Backup,
    Kit,
    Notify,
    Address,
    Undeclared,
    Target,
    Heating,
    Failover,
    Apps,
    Certificate,
    Dns,
}

impl Reminder {
    pub const ALL: [Self; 11] = [
        Self::Backup,
        Self::Kit,
        Self::Notify,
        Self::Address,
        Self::Undeclared,
        Self::Target,
        Self::Heating,
        Self::Failover,
        Self::Apps,
        Self::Certificate,
        Self::Dns,
    ];

    /// Its name in `silence:`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Kit => "kit",
            Self::Notify => "notify",
            Self::Address => "address",
            Self::Undeclared => "undeclared",
            Self::Target => "target",
            Self::Heating => "heating",
            Self::Failover => "failover",
            Self::Apps => "apps",
            Self::Certificate => "certificate",
            Self::Dns => "dns",
        }
    }
}
