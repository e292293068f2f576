//! The files that `services/mail/features/people.sh` reads: addresses, further passwords and limits.

use super::mail_config::{ConfigError, check, checked_hash};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// With this name's password, the IMAP user `ACCOUNT*thermidor-import` opens any account.
pub const IMPORT_LOGIN: &str = "thermidor-import";

/// The file on the volume in which the container records that the limit has refused a message of an account.
pub fn refusal_file(account: &str) -> String {
    format!("people/refused-{account}")
}

/// From where [`IMPORT_LOGIN`] works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum ImportClient {
    /// The radiator of the container, past the ingress.
    #[display("host")]
    Host,
    /// A radiator that comes through the ingress from this address.
    Radiator(IpAddr),
}

#[derive(Clone, Default)]
pub struct PeopleConfig {
    /// The first domain, in which the mailboxes are.
    pub domain: String,
    pub other_domains: BTreeSet<String>,
    /// The accounts that get the mail of each address; `@domain` is a catch-all.
    pub recipients: BTreeMap<String, BTreeSet<String>>,
    /// Pairs of an account and the hash of one of its app passwords.
    pub app_passwords: Vec<(String, String)>,
    /// The hash of the password of [`IMPORT_LOGIN`].
    pub import_hash: Option<String>,
    /// From where [`IMPORT_LOGIN`] works. Without any client, it does not work.
    pub import_clients: Vec<ImportClient>,
    /// The quota of each account, in bytes.
    pub quotas: BTreeMap<String, u64>,
    /// How many recipients in other domains an account may write to in an hour, unless it has a limit of its own. 0
    /// means no limit.
    pub send_limit: u32,
    /// The accounts' own limits, which replace `send_limit`.
    pub send_limits: BTreeMap<String, u32>,
    pub managesieve: bool,
}

impl PeopleConfig {
    /// Renders the files, by name. Every value is checked, because the formats have no quoting.
    pub fn files(&self) -> Result<BTreeMap<String, String>, ConfigError> {
        let mut files: BTreeMap<String, String> = BTreeMap::new();
        let mut add = |file: &str, line: String| files.entry(file.to_owned()).or_default().push_str(&line);

        for domain in &self.other_domains {
            add("domains", format!("{}\n", checked_address(domain)?));
        }
        for (address, accounts) in &self.recipients {
            let mut mailboxes = Vec::new();
            for account in accounts {
                mailboxes.push(format!("{}@{}", checked_address(account)?, checked_address(&self.domain)?));
            }
            add("addresses", format!("{} {}\n", checked_address(address)?, mailboxes.join(",")));
        }

        for (account, hash) in &self.app_passwords {
            add("app-passwords", format!("{}:{}\n", checked_address(account)?, checked_hash(account, hash)?));
        }
        if let Some(hash) = &self.import_hash {
            add("masters", format!("{IMPORT_LOGIN}:{}\n", checked_hash(IMPORT_LOGIN, hash)?));
        }
        for client in &self.import_clients {
            add("importers", format!("{client}\n"));
        }

        for (account, bytes) in &self.quotas {
            add("quotas", format!("{} {bytes}\n", checked_address(account)?));
        }
        if self.send_limit > 0 {
            add("send-limits", format!("* {}\n", self.send_limit));
        }
        for (account, limit) in &self.send_limits {
            add("send-limits", format!("{} {limit}\n", checked_address(account)?));
        }

        if self.managesieve {
            add("managesieve", String::new());
        }
        Ok(files)
    }
}

/// Returns the text if it has only characters of an address that need no quoting.
pub(super) fn checked_address(text: &str) -> Result<&str, ConfigError> {
    let is_plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b".-_@".contains(&b);
    check("mail address", text, |text| !text.is_empty() && text.bytes().all(is_plain))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_used_has_no_file_and_no_value_can_add_a_line() {
        assert!(PeopleConfig::default().files().unwrap().is_empty());
        let to = |address: &str| PeopleConfig {
            domain: "example.org".into(),
            recipients: [(address.to_owned(), ["marie".to_owned(), "paul".to_owned()].into())].into(),
            ..PeopleConfig::default()
        };
        let files = to("@example.net").files().unwrap();
        assert_eq!(files["addresses"], "@example.net marie@example.org,paul@example.org\n");

        assert!(to("a@example.org b\nc").files().is_err());
        let app_passwords = vec![("marie".to_owned(), "$6$a$b\npaul:$6$a$b".to_owned())];
        assert!(PeopleConfig { app_passwords, ..PeopleConfig::default() }.files().is_err());
    }
}
