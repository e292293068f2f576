//! The certificate that the home itself signs for a mail host. It is in the state, so every radiator shows the same one.

use super::certificates::acme_secret;
use crate::name::{ServiceName, UnixMs};
use crate::spec::MailSpec;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const DAY_S: u64 = 86_400;

/// A certificate is valid for this long before it was issued, for the sake of clocks that are behind.
pub const VALID_BEFORE: Duration = Duration::from_secs(30 * DAY_S);

/// A certificate is valid for this long after it was issued. Apple's devices refuse one that is valid for more than
/// 825 days in all.
pub const VALID_AFTER: Duration = Duration::from_secs(790 * DAY_S);

const RENEWAL_AGE: Duration = Duration::from_secs(730 * DAY_S);

/// A machine without a battery starts with a wrong clock, which must not replace a good certificate.
const CLOCK_SETTLING_TIME: Duration = Duration::from_secs(3600);

/// The prefix of the names of the secrets with a certificate and its key. The host name follows it.
pub const OWN_SECRET_PREFIX: &str = "certificate/home-of-";

/// Why the container of a new mail host can't be configured for a moment.
#[derive(Debug, thiserror::Error)]
#[error("its certificate is being made")]
pub struct CertificateAwaited;

pub fn own_secret(host: &str) -> String {
    format!("{OWN_SECRET_PREFIX}{host}")
}

/// What everybody may know of the certificate in an [`own_secret`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnCertificate {
    /// Host names and addresses.
    pub names: BTreeSet<String>,
    /// Identifies the key of the home's root that has signed the certificate. `None` if an earlier release has made it
    /// with the members' authority. Mail programs know such a certificate, so it stays until a person removes its
    /// secret.
    pub root_id: Option<String>,
    /// The certificate of the signer.
    pub signer_pem: String,
    /// The signer of the previous certificate, which the server shows until it has loaded this one.
    pub former_signer_pem: String,
    pub issued_ms: UnixMs,
    /// How many thefts the home had had. After another one the key is no longer secret.
    pub thefts: u64,
}

/// What a radiator knows when it decides about a host's certificate.
#[derive(Debug, Clone, Copy)]
pub struct CertificateFacts<'a> {
    pub recorded: Option<&'a OwnCertificate>,
    /// Whether the secret has a certificate and its key.
    pub has_secret: bool,
    /// Whether an earlier release has left a certificate on this radiator.
    pub has_inherited: bool,
    /// Whether the service is active on this radiator. If not, it is active nowhere.
    pub is_active_here: bool,
    /// Whether a person has stopped the service.
    pub is_stopped: bool,
    pub names: &'a BTreeSet<String>,
    /// Identifies the key of the home's present root.
    pub root_id: Option<&'a str>,
    pub thefts: u64,
    pub now_ms: UnixMs,
    /// For how long the daemon has been running.
    pub uptime: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateStep {
    /// Records the inherited certificate for all radiators.
    Adopt,
    /// Issues a certificate for a new key.
    Create,
    /// Issues another certificate for the same key.
    Renew,
}

impl CertificateFacts<'_> {
    /// The active radiator decides. A service can't start without a certificate, so any radiator may make the first.
    pub fn next_step(&self) -> Option<CertificateStep> {
        let Some(recorded) = self.recorded else {
            if self.has_inherited {
                // Each radiator had its own certificate, and mail programs know the active radiator's.
                return (self.is_active_here || self.is_stopped).then_some(CertificateStep::Adopt);
            }
            // A stopped service needs no certificate yet, and another radiator may have one to adopt.
            return (!self.is_stopped).then_some(CertificateStep::Create);
        };

        if !self.has_secret || recorded.thefts != self.thefts {
            return Some(CertificateStep::Create);
        }
        if !self.is_active_here || recorded.root_id.is_none() {
            return None;
        }
        if recorded.root_id.as_deref() != self.root_id {
            return Some(CertificateStep::Create);
        }

        let issued = Duration::from_millis(recorded.issued_ms);
        let now = Duration::from_millis(self.now_ms);
        let is_current = issued <= now + VALID_BEFORE && now < issued + RENEWAL_AGE;
        let is_due = !is_current && self.uptime >= CLOCK_SETTLING_TIME;
        (is_due || recorded.names != *self.names).then_some(CertificateStep::Renew)
    }
}

impl State {
    /// The present and former host names of a mail service for which it has no other certificate than the home's own.
    pub fn own_certificate_hosts<'a>(
        &'a self,
        service: &ServiceName,
        settings: &'a MailSpec,
    ) -> Vec<&'a str> {
        let is_obtained =
            |host: &str| settings.features.acme && self.secrets.contains_key(&acme_secret(host));
        let mut hosts = vec![settings.hostname.as_str()];
        hosts.extend(self.former_mail_hosts(service).into_iter().map(String::as_str));
        hosts.retain(|host| settings.certificate.is_none() && !is_obtained(host));
        hosts
    }

    /// Returns the names in a host's certificate. The host may not be in the DNS yet, so mail programs also use the
    /// floating address.
    pub fn own_certificate_names(&self, host: &str) -> BTreeSet<String> {
        let floating = self.spec().and_then(|spec| spec.address).map(|address| address.ip.to_string());
        floating.into_iter().chain([host.to_owned()]).collect()
    }

    /// Returns, as PEM, each possible signer of the home's own certificate for a host, also during a change.
    pub fn own_certificate_signers(&self, host: &str) -> String {
        match self.mail_certificates.get(host) {
            Some(recorded) => format!("{}{}", recorded.signer_pem, recorded.former_signer_pem),
            // The certificate is an inherited one that is not adopted yet.
            None => self.authority_pem.clone(),
        }
    }

    /// The mail services that show a certificate of an earlier release, with their host names.
    pub fn inherited_certificates(&self) -> impl Iterator<Item = (&ServiceName, &str)> {
        self.mail_services().filter_map(|(service, settings)| {
            let host = settings.hostname.as_str();
            let is_inherited = self.mail_certificates.get(host)?.root_id.is_none();
            (is_inherited && self.own_certificate_hosts(service, settings).contains(&host))
                .then_some((service, host))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::CertificateStep::{Adopt, Create, Renew};
    use super::*;

    const DAY_MS: u64 = DAY_S * 1000;
    const ISSUED_MS: UnixMs = 20_000 * DAY_MS;

    #[test]
    fn a_certificate_changes_only_when_it_must() {
        let names = BTreeSet::from(["mail.example.org".to_owned()]);
        let more_names = BTreeSet::from(["mail.example.org".to_owned(), "192.168.1.250".to_owned()]);
        let signed = OwnCertificate {
            names: names.clone(),
            root_id: Some("root".into()),
            signer_pem: String::new(),
            former_signer_pem: String::new(),
            issued_ms: ISSUED_MS,
            thefts: 0,
        };
        let adopted = OwnCertificate { root_id: None, ..signed.clone() };
        let usual = CertificateFacts {
            recorded: Some(&signed),
            has_secret: true,
            has_inherited: false,
            is_active_here: true,
            is_stopped: false,
            names: &names,
            root_id: Some("root"),
            thefts: 0,
            now_ms: ISSUED_MS,
            uptime: CLOCK_SETTLING_TIME,
        };
        let new = CertificateFacts { recorded: None, has_secret: false, is_active_here: false, ..usual };
        let upgraded = CertificateFacts { has_inherited: true, ..new };
        let kept = CertificateFacts { recorded: Some(&adopted), has_inherited: true, ..usual };
        let on_day = |days: u64| CertificateFacts { now_ms: days * DAY_MS, ..usual };

        for (case, facts, expected) in [
            ("a new service", new, Some(Create)),
            ("a stopped service", CertificateFacts { is_active_here: false, ..on_day(20_730) }, None),
            ("an ordinary day", on_day(20_729), None),
            ("two years", on_day(20_730), Some(Renew)),
            ("a slow clock", on_day(19_971), None),
            ("a start in 1970", CertificateFacts { uptime: Duration::ZERO, ..on_day(0) }, None),
            ("issued by a wrong clock", on_day(19_000), Some(Renew)),
            ("another floating address", CertificateFacts { names: &more_names, ..usual }, Some(Renew)),
            ("another root", CertificateFacts { root_id: Some("other"), ..usual }, Some(Create)),
            ("a removed root", CertificateFacts { root_id: None, ..usual }, Some(Create)),
            ("a theft", CertificateFacts { thefts: 1, ..usual }, Some(Create)),
            ("an upgrade, before mail runs", upgraded, None),
            ("an upgrade", CertificateFacts { is_active_here: true, ..upgraded }, Some(Adopt)),
            ("an upgrade of stopped mail", CertificateFacts { is_stopped: true, ..upgraded }, Some(Adopt)),
            ("a new radiator beside stopped mail", CertificateFacts { is_stopped: true, ..new }, None),
            ("years later", CertificateFacts { names: &more_names, now_ms: 2 * ISSUED_MS, ..kept }, None),
            ("the change-over", CertificateFacts { has_secret: false, ..kept }, Some(Create)),
            ("a theft after an upgrade", CertificateFacts { thefts: 1, ..kept }, Some(Create)),
        ] {
            assert_eq!(facts.next_step(), expected, "{case}");
        }
    }
}
