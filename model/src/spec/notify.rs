//! How the household is notified of problems, and which reminders it does not want.

use super::{EnvValue, SecretName};
use serde::{Deserialize, Serialize};

/// The secret with the topic that was typed on the web page. Its token is the password in that URL, so neither is ever
/// replaced without the other.
pub const PAGE_NTFY_SECRET: &str = "page/ntfy";

/// `notify:`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifySpec {
    /// The recipients of mail. It is empty without `smtp`.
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
    /// A URL that gets each message as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<NotifyUrl>,
    /// A URL that is fetched every minute while the services run.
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
    /// The URL may be a secret, because many services have their key in it.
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

    /// Returns the secrets that the channels need, each with its path in home.yaml.
    pub fn secrets(&self) -> Vec<(String, &SecretName)> {
        let password = self.smtp.iter().filter_map(|smtp| smtp.password.as_ref());
        let mut secrets: Vec<_> =
            password.map(|secret| ("notify.smtp.password".to_owned(), secret)).collect();
        for (key, NotifyUrl { url, token }) in self.urls() {
            if let EnvValue::Secret(secret) = url {
                secrets.push((format!("notify.{key}"), secret));
            }
            secrets.extend(token.iter().map(|secret| (format!("notify.{key}.token"), secret)));
        }
        secrets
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

    /// Returns the reminder's name in `silence:`.
    pub fn as_str(self) -> &'static str {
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
