//! What the checks last found and which addresses the home has had, so that only changes are told.

use super::findings::{ADDRESS_FINDING, CheckFinding, CheckVerdict};
use super::{MailEvent, MailView};
use crate::command::Refusal;
use crate::name::{HomeName, UnixMs};
use crate::state::Weight;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

const OWN_MAX: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChecksRecord {
    pub checked_ms: Option<UnixMs>,
    /// The keys of the problems that a person has been told.
    pub problems: BTreeSet<String>,
    pub addresses: Vec<IpAddr>,
    pub address_changed_ms: Option<UnixMs>,
    /// The addresses and friends' hosts that the home has or had, the newest last. It may replace these in a record.
    pub own: Vec<String>,
    /// Whether a person has been told that records can't be written.
    pub is_unwritten: bool,
    /// The gateway whose address the host's record was last seen to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<HomeName>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ChecksChange {
    /// Comes before these are written into a record.
    Own {
        addresses: Vec<IpAddr>,
        backup_hosts: Vec<String>,
    },
    /// `is_shown`: a person reads the findings now, and gets no mail.
    Checked {
        findings: Vec<CheckFinding>,
        is_shown: bool,
    },
    Written {
        trouble: Option<String>,
    },
    /// The host's record now leads to this gateway, or to none. From `Feature::Gateway` on.
    Routed {
        gateway: Option<HomeName>,
    },
}

/// An event whose key and text do not name the service yet.
fn event(weight: Weight, key: &str, text: String) -> MailEvent {
    MailEvent { weight, key: key.into(), text }
}

impl ChecksRecord {
    pub fn change(&mut self, view: MailView<'_>, change: &ChecksChange) -> Result<Vec<MailEvent>, Refusal> {
        let service = view.service;
        let named = |e: MailEvent| {
            event(e.weight, &format!("mail-dns/{service}/{}", e.key), format!("{service}: {}", e.text))
        };
        Ok(self.apply(view.at, change).into_iter().map(named).collect())
    }

    fn apply(&mut self, at: UnixMs, change: &ChecksChange) -> Vec<MailEvent> {
        match change {
            ChecksChange::Own { addresses, backup_hosts } => {
                let present: Vec<String> =
                    addresses.iter().map(IpAddr::to_string).chain(backup_hosts.iter().cloned()).collect();
                self.own.retain(|value| !present.contains(value));
                self.own.extend(present);
                self.own.drain(..self.own.len().saturating_sub(OWN_MAX));
                Vec::from_iter(self.take_addresses(at, addresses))
            }
            ChecksChange::Checked { findings, is_shown } => {
                self.checked_ms = Some(at);
                self.compare(findings, if *is_shown { Weight::Note } else { Weight::Mail })
            }
            ChecksChange::Routed { gateway } => {
                // Another way is no sign of a dynamic address.
                (self.gateway, self.address_changed_ms) = (gateway.clone(), None);
                Vec::new()
            }
            ChecksChange::Written { trouble } => {
                let was_unwritten = std::mem::replace(&mut self.is_unwritten, trouble.is_some());
                match (trouble, was_unwritten) {
                    (Some(why), false) => {
                        let text =
                            format!("its DNS records can't be written, and the home keeps trying: {why}");
                        vec![event(Weight::Mail, "unwritten", text)]
                    }
                    (None, true) => {
                        vec![event(Weight::Mail, "written", "its DNS records are written again".into())]
                    }
                    _ => Vec::new(),
                }
            }
        }
    }

    fn take_addresses(&mut self, at: UnixMs, addresses: &[IpAddr]) -> Option<MailEvent> {
        let now = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first())?;
        let before = std::mem::replace(&mut self.addresses, addresses.to_vec());
        let gone = before.iter().find(|address| address.is_ipv4() && !addresses.contains(address))?;
        self.address_changed_ms = Some(at);
        Some(event(
            Weight::Note,
            "address",
            format!("the home's address in the internet is now {now}; it was {gone}"),
        ))
    }

    /// Says what has changed. What could not be checked stays as it was.
    fn compare(&mut self, findings: &[CheckFinding], weight: Weight) -> Vec<MailEvent> {
        let mut events = Vec::new();
        for CheckFinding { key, verdict, text, .. } in findings {
            match verdict {
                CheckVerdict::Problem if self.problems.insert(key.clone()) => {
                    events.push(event(weight, &format!("problem/{key}"), text.clone()));
                }
                CheckVerdict::Good if self.problems.remove(key) => {
                    events.push(event(weight, &format!("good/{key}"), format!("good again: {text}")));
                }
                _ => {}
            }
        }
        let is_partial = |finding: &CheckFinding| {
            finding.verdict == CheckVerdict::Unchecked && finding.key == ADDRESS_FINDING
        };
        if !findings.iter().any(is_partial) {
            self.problems.retain(|key| findings.iter().any(|finding| finding.key == *key));
        }
        events
    }
}
