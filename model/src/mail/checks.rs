//! What the checks last found and which addresses the home has had, so that only changes are told.

use super::certificates::acme_secret;
use super::findings::{ADDRESS_FINDING, CheckFinding, CheckVerdict};
use super::{MailEvent, MailView};
use crate::command::Refusal;
use crate::name::{HomeName, UnixMs};
use crate::state::Weight;
use crate::{ServiceName, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

const OWN_MAX: usize = 64;

/// How long after a change of the address the checks run: its record has been written by then, by whomever.
const SETTLED_MS: u64 = 15 * 60_000;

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
    /// The host's record now leads to this gateway, or to none.
    Routed {
        gateway: Option<HomeName>,
    },
}

/// Whether the first certificate of a service's host name waits for the DNS records that the home writes. It waits
/// for the first check, which follows the first attempt to write. A renewal never waits.
pub fn certificate_awaits_records(state: &State, service: &ServiceName) -> bool {
    let Some(settings) = state.mail_settings(service) else { return false };
    settings.features.dns.as_ref().is_some_and(|dns| dns.provider.is_some())
        && !state.secrets.contains_key(&acme_secret(&settings.hostname))
        && state.mail.get(service).is_none_or(|records| records.checks.checked_ms.is_none())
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

    /// `night_ms`: when the checks of each night were last due.
    pub fn is_due(&self, now_ms: UnixMs, night_ms: UnixMs) -> bool {
        let settled = self.address_changed_ms.map(|at| at + SETTLED_MS).filter(|at| *at <= now_ms);
        // A time in the future is that of a clock that was wrong.
        self.checked_ms.is_none_or(|at| at < night_ms.max(settled.unwrap_or(0)) || at > now_ms + SETTLED_MS)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sealed::Sealed;
    use crate::spec::{DnsProviderSpec, DnsSpec};
    use crate::testing::{home_with_mail_dns, mail};
    use CheckVerdict::{Good, Problem, Unchecked};
    use std::collections::BTreeMap;

    fn home_with_dns(provider: Option<DnsProviderSpec>) -> State {
        home_with_mail_dns(Some(DnsSpec { provider, ..DnsSpec::default() }))
    }

    #[test]
    fn only_a_first_certificate_waits_and_only_for_records_that_the_home_has_never_checked() {
        let provider =
            DnsProviderSpec { name: "desec".into(), values: BTreeMap::new(), secrets: BTreeMap::new() };
        let new = home_with_dns(Some(provider));
        let (mut checked, mut certified) = (new.clone(), new.clone());
        checked.mail.entry(mail()).or_default().checks.checked_ms = Some(1);
        let sealed = Sealed { nonce: [0; 12], bytes: vec![1], key: 0 };
        certified.secrets.insert(acme_secret("mail.example.org"), sealed);
        let homes = [new, checked, certified, home_with_dns(None)];
        assert_eq!(
            homes.map(|state| certificate_awaits_records(&state, &mail())),
            [true, false, false, false]
        );
    }

    /// The keys of the events that are mailed.
    fn mailed(record: &mut ChecksRecord, change: ChecksChange) -> String {
        record.apply(0, &change).into_iter().filter(|e| e.weight == Weight::Mail).map(|e| e.key).collect()
    }

    #[test]
    fn only_a_change_is_mailed_and_what_is_not_checked_is_none() {
        let mut record = ChecksRecord::default();
        let nights = [
            ("list", Good, false, ""),
            ("list", Problem, false, "problem/list"),
            ("list", Problem, false, ""),
            ("list", Unchecked, false, ""),
            (ADDRESS_FINDING, Unchecked, false, ""),
            ("list", Problem, false, ""),
            ("list", Good, false, "good/list"),
            ("list", Problem, true, ""),
            ("list", Problem, false, ""),
        ];
        for (night, (key, verdict, is_shown, told)) in nights.into_iter().enumerate() {
            let findings =
                vec![CheckFinding { key: key.into(), verdict, text: "text".into(), needs_gateway: false }];
            assert_eq!(
                mailed(&mut record, ChecksChange::Checked { findings, is_shown }),
                told,
                "night {night}"
            );
        }
    }

    #[test]
    fn a_changed_address_is_noted_and_checked_once_it_has_settled() {
        let mut record = ChecksRecord { checked_ms: Some(50), ..ChecksRecord::default() };
        let own = |last: u8| ChecksChange::Own {
            addresses: vec![[192, 0, 2, last].into()],
            backup_hosts: vec!["friend".into()],
        };
        assert!(record.apply(60, &own(0)).is_empty());
        assert!(!record.is_due(SETTLED_MS * 2, 50) && record.is_due(60, 51));
        for last in 1..=100 {
            assert_eq!(record.apply(100, &own(last)).len(), 1);
        }
        assert!(!record.is_due(SETTLED_MS, 0) && record.is_due(SETTLED_MS + 100, 0));
        assert_eq!(record.own[OWN_MAX - 3..], ["192.0.2.99", "192.0.2.100", "friend"]);
    }

    #[test]
    fn a_provider_that_fails_is_told_once_and_so_is_its_return() {
        let mut record = ChecksRecord::default();
        let told = [None, Some("no"), Some("no"), None]
            .map(|trouble| mailed(&mut record, ChecksChange::Written { trouble: trouble.map(String::from) }));
        assert_eq!(told, ["", "unwritten", "", "written"]);
    }
}
