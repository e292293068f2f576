//! Which friends hold this home's mail while it is off the net, and for which friends this home does so.

use super::MailView;
use crate::command::Refusal;
use crate::event::MailEventKind;
use crate::name::HomeName;
use crate::refusal::MailRefusal;
use crate::spec::{MailSpec, mail_domain};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The sizes of the chunks in which a home may want sealed messages handed over, in bytes.
pub const CHUNK_BYTES: RangeInclusive<u64> = 1024..=4 << 20;

const DOMAINS_MAX: usize = 50;
const RECIPIENTS_MAX: usize = 2000;

/// The name of the secret with the key that opens what a friend has sealed for this home.
pub fn opening_key(friend: &HomeName) -> String {
    format!("thermidor/held-by/{friend}")
}

/// The name of the secret with the key to which this home seals a friend's mail.
pub fn sealing_key(friend: &HomeName) -> String {
    format!("thermidor/holds-for/{friend}")
}

/// What a home asks its friend to hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldOrder {
    /// The mail server of the home that asks.
    pub hostname: String,
    /// The local part of the address at that server that takes sealed messages.
    pub mailbox: String,
    #[serde(rename = "piece_bytes")]
    pub chunk_bytes: u64,
    pub domains: BTreeSet<String>,
    /// For each address, the SHA-256 of the mailbox, a blank and the address. A catch-all has the address `@domain`.
    pub recipients: BTreeSet<String>,
}

impl HoldOrder {
    pub fn fingerprint(&self) -> String {
        let Self { hostname, mailbox, chunk_bytes, domains, recipients } = self;
        let entries: Vec<&str> = domains.iter().chain(recipients).map(String::as_str).collect();
        let text = format!("{hostname} {mailbox} {chunk_bytes} {}", entries.join(" "));
        blake3::hash(text.as_bytes()).to_hex().to_string()
    }

    /// Validates the order, whose values go into configuration files and commands.
    pub fn check(&self) -> Result<(), HoldRequestError> {
        if self.domains.len() > DOMAINS_MAX || self.recipients.len() > RECIPIENTS_MAX {
            return Err(HoldRequestError::TooLarge);
        }

        let is_sound = self.domains.iter().chain([&self.hostname]).all(|name| is_plain_name(name))
            && is_hex(&self.mailbox, 32)
            && self.recipients.iter().all(|hash| is_hex(hash, 64))
            && CHUNK_BYTES.contains(&self.chunk_bytes);
        if is_sound { Ok(()) } else { Err(HoldRequestError::Malformed) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.as_str())]
pub enum HoldRequestError {
    TooLarge,
    Malformed,
    MalformedKey,
}

impl HoldRequestError {
    /// The message with which a vault responds.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TooLarge => "a friend holds mail for at most 50 domains and 2000 addresses",
            Self::Malformed => "the request to hold mail is malformed",
            Self::MalformedKey => "the key in the request to hold mail is malformed",
        }
    }
}

fn is_plain_name(name: &str) -> bool {
    mail_domain(name).as_deref() == Some(name)
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// What a home sends to its friend's vault.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRequest {
    pub order: HoldOrder,
    /// A recipient of `age`. Only the two homes know it, so what opens with it was sealed by the friend.
    pub key: String,
}

impl std::fmt::Debug for HoldRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HoldRequest").field("order", &self.order).finish_non_exhaustive()
    }
}

impl HoldRequest {
    pub fn check(&self) -> Result<(), HoldRequestError> {
        // A second `1` would name a plug-in, which `age` runs.
        let is_bech32 = |b: u8| b"qpzry9x8gf2tvdw0s3jn54khce6mua7l".contains(&b);
        match self.key.strip_prefix("age1") {
            Some(rest) if rest.len() == 58 && rest.bytes().all(is_bech32) => self.order.check(),
            _ => Err(HoldRequestError::MalformedKey),
        }
    }
}

/// The response of a friend that has agreed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldOffer {
    /// The name of the friend's mail server, for an MX record.
    pub host: String,
    /// The fingerprint of the order that is in force at the friend's home.
    pub order: Option<String>,
    /// The domains whose mail the friend takes.
    pub domains: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldingRecord {
    /// The friends that hold this home's mail. An entry outlasts the setting, since the friend may still have mail.
    pub held_by: BTreeMap<HomeName, MailHolder>,
    /// The friends whose mail this home holds. An entry outlasts the setting, since MX records may still name this
    /// home.
    pub holds_for: BTreeMap<HomeName, HeldHome>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailHolder {
    /// The friend's mail server, for as long as MX records are to name it.
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<HoldObstacle>,
}

/// Why a friend holds nothing, or not everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldObstacle {
    /// The other home is no confirmed friend, or has no vault.
    NoVault,
    /// Another mail service names the same friend.
    OtherService,
    InvalidRequest(HoldRequestError),
    /// The friend has not acted on the request for a long time.
    Silent,
    /// The friend's `holds_for` lacks this name, by which it knows the home.
    NotAgreed {
        home: String,
    },
    InvalidHost,
    /// The MX records of these domains do not name the friend's server yet.
    AwaitsRecords {
        domains: Vec<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldHome {
    pub order: HoldOrder,
    /// The friend's domains whose MX records name its own server, and after that this home's.
    pub proved: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HoldingChange {
    HeldBy { friend: HomeName, holder: MailHolder },
    HoldsFor { friend: HomeName, held: HeldHome },
}

impl HoldingRecord {
    /// The friends' mail servers, for MX records after the home's own.
    pub fn backup_hosts(&self) -> Vec<String> {
        let hosts: BTreeSet<&String> = self.held_by.values().flat_map(|holder| &holder.host).collect();
        hosts.into_iter().cloned().collect()
    }

    /// Returns the domains whose mail is taken for a friend. A domain that two friends claim goes to neither, because
    /// the DNS can't tell which of them lies.
    pub fn held_domains(&self, settings: &MailSpec, friend: &HomeName) -> BTreeSet<String> {
        let agreed = || self.holds_for.iter().filter(|(home, _)| settings.features.holds_for.contains(*home));
        let is_free = |domain: &&String| {
            settings.all_domains().all(|own| own != domain.as_str())
                && agreed().all(|(home, held)| home == friend || !held.order.domains.contains(*domain))
        };
        let proved = agreed().filter(|(home, _)| *home == friend).flat_map(|(_, held)| &held.proved);
        proved.filter(is_free).cloned().collect()
    }

    /// Returns `None` if this home has not agreed to hold that friend's mail.
    pub fn offer(&self, settings: &MailSpec, friend: &HomeName) -> Option<HoldOffer> {
        settings.features.holds_for.contains(friend).then(|| HoldOffer {
            host: settings.hostname.clone(),
            order: self.holds_for.get(friend).map(|held| held.order.fingerprint()),
            domains: self.held_domains(settings, friend),
        })
    }

    pub fn change(
        &mut self,
        view: MailView<'_>,
        change: &HoldingChange,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        match change {
            HoldingChange::HeldBy { friend, holder } => {
                if holder.host.as_deref().is_some_and(|host| !is_plain_name(host)) {
                    return Err(MailRefusal::InvalidHolder(friend.clone()).into());
                }

                let before = self.held_by.insert(friend.clone(), holder.clone());
                // An obstacle is a problem of the home, and no event.
                if before.as_ref() == Some(holder) || holder.obstacle.is_some() {
                    return Ok(Vec::new());
                }
                Ok(vec![MailEventKind::HeldBy { friend: friend.clone(), host: holder.host.clone() }])
            }
            HoldingChange::HoldsFor { friend, held } => {
                held.order.check().map_err(MailRefusal::InvalidHoldOrder)?;
                if !held.proved.is_subset(&held.order.domains) {
                    return Err(MailRefusal::DomainNotRequested(friend.clone()).into());
                }

                let before = self.held_domains(view.settings, friend);
                self.holds_for.insert(friend.clone(), held.clone());
                let domains = self.held_domains(view.settings, friend);
                if domains == before {
                    return Ok(Vec::new());
                }
                Ok(vec![MailEventKind::HoldsFor { friend: friend.clone(), domains }])
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::RecipeSpec;
    use crate::state::State;
    use crate::testing::{box_volume, mail, mail_on};

    fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    fn order(domains: &[&str]) -> HoldOrder {
        HoldOrder {
            hostname: "mail.alpes.example".into(),
            mailbox: "0".repeat(32),
            chunk_bytes: 4096,
            domains: domains.iter().map(|domain| domain.to_string()).collect(),
            recipients: ["a".repeat(64)].into(),
        }
    }

    #[test]
    fn a_domain_is_held_if_it_is_agreed_proved_and_nobody_elses() {
        let Some(RecipeSpec::Mail(mut settings)) = mail_on(box_volume()).recipe else { unreachable!() };
        settings.features.holds_for = [home("alpes"), home("jura")].into();
        let state = State::default();
        let service = mail();
        let view = MailView { at: 1, service: &service, settings: &settings, state: &state };
        let mut record = HoldingRecord::default();

        let mut request_hold = |friend: &str, requested: &[&str], proved: &[&str]| {
            let held = HeldHome { order: order(requested), proved: order(proved).domains };
            record.change(view, &HoldingChange::HoldsFor { friend: home(friend), held }).unwrap();
            Vec::from_iter(record.held_domains(&settings, &home(friend)))
        };

        let held =
            request_hold("alpes", &["a.example", "b.example", "example.org"], &["a.example", "example.org"]);
        assert_eq!(held, ["a.example"]);
        assert_eq!(
            request_hold("jura", &["a.example", "j.example"], &["a.example", "j.example"]),
            ["j.example"]
        );
        assert!(request_hold("stranger", &["s.example"], &["s.example"]).is_empty());
        assert_eq!(record.offer(&settings, &home("stranger")), None);
    }

    #[test]
    fn a_request_has_nothing_that_a_file_or_a_command_could_mistake() {
        let good = HoldRequest { order: order(&["a.example"]), key: format!("age1{}", "q".repeat(58)) };
        assert_eq!(good.check(), Ok(()));
        assert!(!format!("{good:?}").contains("age1"));
        let with = |order| HoldRequest { order, ..good.clone() };
        for bad in [
            HoldRequest { key: format!("age1x1{}", "q".repeat(56)), ..good.clone() },
            with(order(&["a.example\n"])),
            with(HoldOrder { hostname: "a.example:25,exec=x".into(), ..order(&[]) }),
            with(HoldOrder { mailbox: "a b".into(), ..order(&[]) }),
            with(HoldOrder { chunk_bytes: 0, ..order(&[]) }),
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
    }
}
