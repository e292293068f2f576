//! What the checks last found, which addresses the home has had, and whether its records can be written.

use super::certificates::acme_secret;
use super::faults::MailFault;
use super::findings::{ADDRESS_FINDING, CheckFinding, CheckVerdict};
use crate::event::MailEventKind;
use crate::name::{HomeName, UnixMs};
use crate::{ServiceName, State};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The most addresses and hosts that [`ChecksRecord::own`] keeps.
const OWN_MAX: usize = 64;

/// How long after a change of the address the checks run. By then its DNS record has been written, by whomever.
const SETTLING_TIME_MS: u64 = 15 * 60_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChecksRecord {
    pub checked_ms: Option<UnixMs>,
    /// What is wrong, by the key of its check.
    pub faults: BTreeMap<String, MailFault>,
    /// The keys of the faults that a person was the first to see, and of which nobody needs to be notified.
    pub shown: BTreeSet<String>,
    pub addresses: Vec<IpAddr>,
    pub address_changed_ms: Option<UnixMs>,
    /// The addresses and friends' hosts that the home has or had, the newest last. The home may replace these values
    /// in a DNS record.
    pub own: Vec<String>,
    /// Why DNS records can't be written, once the failure has lasted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unwritten: Option<WriteFailure>,
    /// The gateway whose address the host's record was last seen to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<HomeName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteFailure {
    /// Mail is to arrive at this gateway, or else at the home's own line, and a person must confirm that.
    Unconfirmed {
        gateway: Option<HomeName>,
    },
    AddressUnknown {
        error: String,
    },
    Failed {
        error: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckResult {
    Good,
    Fault(MailFault),
    Unchecked,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ChecksChange {
    /// Records the home's addresses and its friends' hosts, before they are written into a DNS record.
    Own {
        addresses: Vec<IpAddr>,
        backup_hosts: Vec<String>,
    },
    /// If `is_shown` is set, a person is reading the findings now, and gets no mail about them.
    Checked {
        results: BTreeMap<String, CheckResult>,
        is_shown: bool,
    },
    Written {
        failure: Option<WriteFailure>,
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

impl ChecksChange {
    pub fn checked(findings: &[CheckFinding], is_shown: bool) -> Self {
        let result = |finding: &CheckFinding| match &finding.fault {
            Some(fault) => CheckResult::Fault(fault.clone()),
            None if finding.verdict == CheckVerdict::Good => CheckResult::Good,
            None => CheckResult::Unchecked,
        };

        // Some records share a name and a type, and so a key. Faults are sorted last, so that they win in the map.
        let mut findings = Vec::from_iter(findings);
        findings.sort_by_key(|finding| finding.fault.is_some());
        let results = findings.into_iter().map(|finding| (finding.key.clone(), result(finding))).collect();
        Self::Checked { results, is_shown }
    }
}

impl ChecksRecord {
    /// Whether the checks should run now. `night_ms` is when the nightly checks were last due.
    pub fn is_due(&self, now_ms: UnixMs, night_ms: UnixMs) -> bool {
        let settled_ms = self.address_changed_ms.map(|at| at + SETTLING_TIME_MS).filter(|at| *at <= now_ms);
        let due_ms = night_ms.max(settled_ms.unwrap_or(0));
        // A time in the future comes from a clock that was wrong.
        self.checked_ms.is_none_or(|at| at < due_ms || at > now_ms + SETTLING_TIME_MS)
    }

    pub fn change(&mut self, at: UnixMs, change: &ChecksChange) -> Option<MailEventKind> {
        match change {
            ChecksChange::Own { addresses, backup_hosts } => {
                let present: Vec<String> =
                    addresses.iter().map(IpAddr::to_string).chain(backup_hosts.iter().cloned()).collect();
                self.own.retain(|value| !present.contains(value));
                self.own.extend(present);
                self.own.drain(..self.own.len().saturating_sub(OWN_MAX));
                self.record_addresses(at, addresses)
            }
            ChecksChange::Checked { results, is_shown } => {
                self.checked_ms = Some(at);
                self.record_results(results, *is_shown);
                None
            }
            ChecksChange::Routed { gateway } => {
                self.gateway = gateway.clone();
                // A change of the route is no sign of a dynamic address.
                self.address_changed_ms = None;
                None
            }
            ChecksChange::Written { failure } => {
                self.unwritten.clone_from(failure);
                None
            }
        }
    }

    fn record_addresses(&mut self, at: UnixMs, addresses: &[IpAddr]) -> Option<MailEventKind> {
        let now = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first())?;
        let before = std::mem::replace(&mut self.addresses, addresses.to_vec());
        let gone = before.iter().find(|address| address.is_ipv4() && !addresses.contains(address))?;
        self.address_changed_ms = Some(at);
        Some(MailEventKind::AddressChanged { was: *gone, now: *now })
    }

    /// Updates the faults. A fault whose check could not be made stays as it was.
    fn record_results(&mut self, results: &BTreeMap<String, CheckResult>, is_shown: bool) {
        for (key, result) in results {
            match result {
                CheckResult::Fault(fault) => {
                    let is_new = self.faults.insert(key.clone(), fault.clone()).is_none();
                    if is_new && is_shown {
                        self.shown.insert(key.clone());
                    }
                }
                CheckResult::Good => {
                    self.faults.remove(key);
                    self.shown.remove(key);
                }
                CheckResult::Unchecked => {}
            }
        }

        // Without the address, the checks that depend on it have no result at all.
        if results.get(ADDRESS_FINDING) != Some(&CheckResult::Unchecked) {
            self.faults.retain(|key, _| results.contains_key(key));
            self.shown.retain(|key| results.contains_key(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sealed::Sealed;
    use crate::spec::{DnsProviderSpec, DnsSpec};
    use crate::testing::{home_with_mail_dns, mail};

    fn home_with_dns(provider: Option<DnsProviderSpec>) -> State {
        home_with_mail_dns(Some(DnsSpec { provider, ..DnsSpec::default() }))
    }

    #[test]
    fn only_a_first_certificate_waits_and_only_for_records_that_the_home_has_never_checked() {
        let provider =
            DnsProviderSpec { name: "desec".into(), values: BTreeMap::new(), secrets: BTreeMap::new() };
        let new = home_with_dns(Some(provider));
        let mut checked = new.clone();
        let mut certified = new.clone();
        checked.mail.entry(mail()).or_default().checks.checked_ms = Some(1);
        let sealed = Sealed { nonce: [0; 12], bytes: vec![1], key: 0 };
        certified.secrets.insert(acme_secret("mail.example.org"), sealed);

        let homes = [new, checked, certified, home_with_dns(None)];
        assert_eq!(
            homes.map(|state| certificate_awaits_records(&state, &mail())),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_fault_stays_until_its_check_is_good_or_gone() {
        use CheckResult::{Good, Unchecked};
        let fault = || CheckResult::Fault(MailFault::NewDomain { domain: "example.org".into() });
        let mut record = ChecksRecord::default();

        // The last two columns are the numbers of faults, and of those that were shown.
        let nights = [
            ("age", Good, false, 0, 0),
            ("age", fault(), false, 1, 0),
            ("age", fault(), true, 1, 0),
            ("age", Unchecked, false, 1, 0),
            (ADDRESS_FINDING, Unchecked, false, 1, 0),
            ("age", Good, false, 0, 0),
            ("age", fault(), true, 1, 1),
            ("age", fault(), false, 1, 1),
            (ADDRESS_FINDING, Good, false, 0, 0),
        ];

        for (night, (key, result, is_shown, faults, shown)) in nights.into_iter().enumerate() {
            record.change(0, &ChecksChange::Checked { results: [(key.to_owned(), result)].into(), is_shown });
            assert_eq!((record.faults.len(), record.shown.len()), (faults, shown), "night {night}");
        }
    }

    #[test]
    fn a_changed_address_is_noted_and_checked_once_it_has_settled() {
        let mut record = ChecksRecord { checked_ms: Some(50), ..ChecksRecord::default() };
        let own = |last: u8| ChecksChange::Own {
            addresses: vec![[192, 0, 2, last].into()],
            backup_hosts: vec!["friend".into()],
        };
        assert!(record.change(60, &own(0)).is_none());
        assert!(!record.is_due(SETTLING_TIME_MS * 2, 50) && record.is_due(60, 51));

        for last in 1..=100 {
            assert!(record.change(100, &own(last)).is_some());
        }
        assert!(!record.is_due(SETTLING_TIME_MS, 0) && record.is_due(SETTLING_TIME_MS + 100, 0));
        assert_eq!(record.own[OWN_MAX - 3..], ["192.0.2.99", "192.0.2.100", "friend"]);
    }
}
