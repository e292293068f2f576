//! Which friends hold this home's mail while it is off the net, and for which friends this home does so.

use super::{MailEvent, MailView};
use crate::command::Refusal;
use crate::name::HomeName;
use crate::spec::{MailSpec, mail_domain};
use crate::state::Weight;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The sizes in which a home may want sealed messages handed over, bytes.
pub const PIECE_BYTES: RangeInclusive<u64> = 1024..=4 << 20;

const DOMAINS_MAX: usize = 50;
const RECIPIENTS_MAX: usize = 2000;

/// What a home asks its friend to hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldOrder {
    /// Its own mail server.
    pub hostname: String,
    /// The local part of the address there that takes sealed messages.
    pub mailbox: String,
    pub piece_bytes: u64,
    pub domains: BTreeSet<String>,
    /// SHA-256 of the mailbox, a blank and an address; of `@domain` for a catch-all.
    pub recipients: BTreeSet<String>,
}

impl HoldOrder {
    /// Its words go into configuration files and commands.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.domains.len() > DOMAINS_MAX || self.recipients.len() > RECIPIENTS_MAX {
            return Err("a friend holds mail for at most 50 domains and 2000 addresses");
        }
        let is_sound = self.domains.iter().chain([&self.hostname]).all(|name| is_plain_name(name))
            && is_hex(&self.mailbox, 32)
            && self.recipients.iter().all(|hash| is_hex(hash, 64))
            && PIECE_BYTES.contains(&self.piece_bytes);
        if is_sound { Ok(()) } else { Err("the request to hold mail is malformed") }
    }
}

fn is_plain_name(name: &str) -> bool {
    mail_domain(name).as_deref() == Some(name)
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldingRecord {
    /// An entry outlasts the setting, since the friend may still have mail.
    pub held_by: BTreeMap<HomeName, MailHolder>,
    /// So does one of these, since MX records may still name this home.
    pub holds_for: BTreeMap<HomeName, HeldHome>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailHolder {
    /// Its mail server, while MX records are to name it.
    pub host: Option<String>,
    /// Why it holds nothing, or not everything.
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldHome {
    pub order: HoldOrder,
    /// Those of its domains whose MX records name its server, and after it this home's.
    pub proved: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HoldingChange {
    HeldBy { friend: HomeName, holder: MailHolder },
    HoldsFor { friend: HomeName, held: HeldHome },
}

impl HoldingRecord {
    /// The domains whose mail is taken for a friend. One that two friends claim goes to neither: the DNS can't tell
    /// which of them lies.
    pub fn held_domains(&self, settings: &MailSpec, friend: &HomeName) -> BTreeSet<String> {
        let agreed = || self.holds_for.iter().filter(|(home, _)| settings.features.holds_for.contains(*home));
        let is_free = |domain: &&String| {
            settings.all_domains().all(|own| own != domain.as_str())
                && agreed().all(|(home, held)| home == friend || !held.order.domains.contains(*domain))
        };
        let proved = agreed().filter(|(home, _)| *home == friend).flat_map(|(_, held)| &held.proved);
        proved.filter(is_free).cloned().collect()
    }

    pub fn change(&mut self, view: MailView<'_>, change: &HoldingChange) -> Result<Vec<MailEvent>, Refusal> {
        let service = view.service;
        match change {
            HoldingChange::HeldBy { friend, holder } => {
                if holder.host.as_deref().is_some_and(|host| !is_plain_name(host)) {
                    return Err(Refusal::Invalid(format!("{friend} names no valid mail server")));
                }
                if self.held_by.insert(friend.clone(), holder.clone()).as_ref() == Some(holder) {
                    return Ok(Vec::new());
                }
                let (weight, text) = match (&holder.trouble, &holder.host) {
                    (Some(why), _) => (Weight::Mail, format!("does not hold this home's mail: {why}")),
                    (None, Some(host)) => {
                        (Weight::Note, format!("takes this home's mail in at {host} while it is off the net"))
                    }
                    (None, None) => (Weight::Note, "is no longer asked to hold this home's mail".to_owned()),
                };
                let key = format!("held-by/{service}/{friend}");
                Ok(vec![MailEvent { weight, key, text: format!("{service}: {friend} {text}") }])
            }
            HoldingChange::HoldsFor { friend, held } => {
                held.order.check().map_err(|why| Refusal::Invalid(why.to_owned()))?;
                if !held.proved.is_subset(&held.order.domains) {
                    return Err(Refusal::Invalid(format!("{friend} has not asked for that domain")));
                }
                let before = self.held_domains(view.settings, friend);
                self.holds_for.insert(friend.clone(), held.clone());
                let domains = Vec::from_iter(self.held_domains(view.settings, friend));
                if domains.iter().eq(&before) {
                    return Ok(Vec::new());
                }
                let what = if domains.is_empty() { "no domain".to_owned() } else { domains.join(", ") };
                let text = format!("{service}: holds the mail of {what} for {friend}");
                Ok(vec![MailEvent {
                    weight: Weight::Note,
                    key: format!("holds-for/{service}/{friend}"),
                    text,
                }])
            }
        }
    }
}
