//! Who may use the home's web page. Of each link and login the home keeps only a hash.

use crate::name::UnixMs;
use crate::refusal::PageRefusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

const DAY_MS: u64 = 86_400_000;

/// A device that has not visited for this long must log in again. No browser keeps a cookie longer.
pub const LOGIN_IDLE_TIMEOUT_MS: u64 = 400 * DAY_MS;

/// The most logins and tokens of a home, and the most links that wait to be used.
pub const LOGINS_MAX: usize = 200;

/// The most characters in the name of a person, a token or a device.
pub const LABEL_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PageRole {
    /// Sees the home, and changes nothing.
    Read,
    Family,
    Admin,
}

impl fmt::Display for PageRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "read",
            Self::Family => "family",
            Self::Admin => "admin",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageLink {
    pub person: String,
    pub role: PageRole,
    pub expires_ms: UnixMs,
}

/// A device that has used a link, or a program's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PageLogin {
    /// No two logins of a home have had the same.
    pub number: u64,
    /// For a token, its name.
    pub person: String,
    pub role: PageRole,
    /// `None`: it is a token.
    pub device: Option<String>,
    /// Its secret has left the home only over TLS, or on the command line.
    pub over_tls: bool,
    pub made_ms: UnixMs,
    /// When it was last used, to a day; `None`: never.
    pub seen_ms: Option<UnixMs>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PageRecords {
    /// Whether a link or a token was ever made.
    pub was_opened: bool,
    /// The unused links, by [`secret_hash`].
    pub links: BTreeMap<String, PageLink>,
    /// The logins and tokens, by [`secret_hash`].
    pub logins: BTreeMap<String, PageLogin>,
    pub logins_made: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageChange {
    AddLink {
        hash: String,
        link: PageLink,
    },
    /// Turns a link into a login.
    UseLink {
        link_hash: String,
        hash: String,
        device: String,
        over_tls: bool,
    },
    AddToken {
        hash: String,
        name: String,
        role: PageRole,
    },
    /// Ends the logins and links that have these hashes.
    Revoke {
        hashes: Vec<String>,
    },
    Seen {
        hash: String,
    },
    /// Gives a login another token, and so ends its former one.
    Exchange {
        hash_was: String,
        hash: String,
    },
}

/// The prefix of a device's token. A token without it was handed out as a cookie for all ports, so apps may know it.
pub const DEVICE_TOKEN_PREFIX: &str = "device.";

pub fn is_device_token(token: &str) -> bool {
    token.starts_with(DEVICE_TOKEN_PREFIX)
}

pub fn secret_hash(secret: &str) -> String {
    blake3::hash(secret.as_bytes()).to_hex().to_string()
}

/// Validates a label. It must not be a number, which `thermidor page rm` would take for the number of a login.
fn checked_label(label: &str) -> Result<String, PageRefusal> {
    let is_valid = (1..=LABEL_MAX).contains(&label.chars().count())
        && label.trim() == label
        && !label.contains(char::is_control)
        && label.parse::<u64>().is_err();
    if is_valid { Ok(label.to_owned()) } else { Err(PageRefusal::BadName) }
}

impl PageLink {
    /// Returns the id by which `thermidor page rm` names this link, which has no number yet.
    pub fn id(&self) -> String {
        let hash = secret_hash(&format!("{} {} {}", self.person, self.role, self.expires_ms));
        format!("link-{}", &hash[..6])
    }
}

impl PageLogin {
    fn is_valid(&self, now: UnixMs) -> bool {
        self.device.is_none()
            || now < self.seen_ms.unwrap_or(self.made_ms).saturating_add(LOGIN_IDLE_TIMEOUT_MS)
    }

    /// Whether apps may know this token of the login. Such a token opens nothing, and can only be exchanged.
    pub fn is_exposed(&self, token: &str) -> bool {
        self.device.is_some() && !is_device_token(token)
    }

    pub fn is_unseen_today(&self, now: UnixMs) -> bool {
        self.seen_ms.is_none_or(|seen_ms| now.abs_diff(seen_ms) >= DAY_MS)
    }
}

impl PageRecords {
    pub fn link(&self, hash: &str, now: UnixMs) -> Option<&PageLink> {
        self.links.get(hash).filter(|link| now < link.expires_ms)
    }

    pub fn login(&self, hash: &str, now: UnixMs) -> Option<&PageLogin> {
        self.logins.get(hash).filter(|login| login.is_valid(now))
    }

    /// Ends all links and logins. That is needed after a theft, and when a home goes on from an older state, which may
    /// have logins that were revoked since.
    pub fn end_all(&mut self) {
        self.links.clear();
        self.logins.clear();
    }

    /// Applies a change, and returns the login that it has made, if any. A refused change changes nothing.
    pub fn change(&mut self, at: UnixMs, change: &PageChange) -> Result<Option<PageLogin>, PageRefusal> {
        let mut new = self.clone();
        new.links.retain(|_, link| at < link.expires_ms);

        let login = |person, role, device: Option<String>, over_tls| PageLogin {
            number: self.logins_made + 1,
            person,
            role,
            seen_ms: device.as_ref().map(|_| at),
            device,
            over_tls,
            made_ms: at,
        };
        let made = match change {
            PageChange::AddLink { hash, link } => {
                checked_label(&link.person)?;
                new.links.insert(hash.clone(), link.clone());
                None
            }
            PageChange::UseLink { link_hash, hash, device, over_tls } => {
                let link = new.links.remove(link_hash).ok_or(PageRefusal::NoLink)?;
                Some((hash, login(link.person, link.role, Some(checked_label(device)?), *over_tls)))
            }
            PageChange::AddToken { hash, name, role } => {
                Some((hash, login(checked_label(name)?, *role, None, true)))
            }
            PageChange::Revoke { hashes } => {
                new.links.retain(|hash, _| !hashes.contains(hash));
                new.logins.retain(|hash, _| !hashes.contains(hash));
                None
            }
            PageChange::Seen { hash } => {
                new.logins.entry(hash.clone()).and_modify(|login| login.seen_ms = Some(at));
                None
            }
            PageChange::Exchange { hash_was, hash } => {
                let login = new.logins.remove(hash_was).ok_or(PageRefusal::NoLogin)?;
                new.logins.insert(hash.clone(), login);
                None
            }
        };
        if let Some((hash, login)) = &made {
            new.logins.insert((*hash).clone(), login.clone());
            new.logins_made = login.number;
        }

        // Expired logins are dropped only when there is no room, so that a clock which is far ahead for a moment logs
        // nobody out.
        if new.logins.len() > LOGINS_MAX {
            new.logins.retain(|_, login| login.is_valid(at));
        }
        if new.links.len().max(new.logins.len()) > LOGINS_MAX {
            return Err(PageRefusal::TooMany);
        }

        *self = Self { was_opened: true, ..new };
        Ok(made.map(|(_, login)| login))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(hash: &str, person: &str) -> PageChange {
        let link = PageLink { person: person.into(), role: PageRole::Family, expires_ms: 100 };
        PageChange::AddLink { hash: hash.into(), link }
    }

    fn using(link: &str, hash: &str) -> PageChange {
        PageChange::UseLink {
            link_hash: link.into(),
            hash: hash.into(),
            device: "iPhone".into(),
            over_tls: true,
        }
    }

    #[test]
    fn a_link_works_once_and_only_in_time() {
        let mut records = PageRecords::default();
        records.change(0, &link("a", "marie")).unwrap();
        assert_eq!(records.change(100, &using("a", "late")), Err(PageRefusal::NoLink));
        assert_eq!(records.change(99, &using("a", "first")).unwrap().unwrap().person, "marie");
        assert_eq!(records.change(99, &using("a", "second")), Err(PageRefusal::NoLink));
        assert_eq!(Vec::from_iter(records.logins.keys()), ["first"]);
    }

    #[test]
    fn a_device_that_stays_away_is_logged_out_and_a_token_is_not() {
        let mut records = PageRecords::default();
        let token = PageChange::AddToken { hash: "t".into(), name: "grafana".into(), role: PageRole::Read };
        for change in [link("a", "marie"), using("a", "d"), token] {
            records.change(0, &change).unwrap();
        }
        assert!(
            records.login("d", LOGIN_IDLE_TIMEOUT_MS).is_none()
                && records.login("t", LOGIN_IDLE_TIMEOUT_MS).is_some()
        );
        records.change(DAY_MS, &PageChange::Seen { hash: "d".into() }).unwrap();
        assert!(records.login("d", LOGIN_IDLE_TIMEOUT_MS).is_some());
    }

    #[test]
    fn a_token_is_exchanged_only_once() {
        let mut records = PageRecords::default();
        let exchange = |hash: &str| PageChange::Exchange { hash_was: "old".into(), hash: hash.into() };
        for change in [link("a", "marie"), using("a", "old"), exchange("new")] {
            records.change(0, &change).unwrap();
        }
        assert_eq!(records.change(0, &exchange("again")), Err(PageRefusal::NoLogin));
        assert_eq!(Vec::from_iter(records.logins.keys()), ["new"]);
    }

    #[test]
    fn a_bad_name_and_one_link_too_many_change_nothing() {
        let mut records = PageRecords::default();
        for name in ["", "12", " marie", "a\nb", &"é".repeat(LABEL_MAX + 1)] {
            assert_eq!(records.change(0, &link("a", name)), Err(PageRefusal::BadName));
        }
        assert_eq!(records, PageRecords::default());

        for number in 0..LOGINS_MAX {
            records.change(0, &link(&number.to_string(), "Zoé Müller")).unwrap();
        }
        assert_eq!(records.change(0, &link("a", "marie")), Err(PageRefusal::TooMany));
        assert_eq!(records.links.len(), LOGINS_MAX);
    }
}
