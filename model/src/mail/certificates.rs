//! Which certificate a mail service uses, and the record of those that the web server obtains for it.

use crate::name::ServiceName;
use crate::problem::{Problem, ProblemCode};
use crate::spec::MailSpec;
use crate::state::State;
use serde::{Deserialize, Serialize};

impl State {
    /// Returns the chain that a mail service uses, if the web server has obtained it.
    pub fn acme_chain(&self, service: &ServiceName) -> Option<&str> {
        let settings = self.mail_settings(service)?;
        let record = &self.mail.get(service)?.acme;
        let is_used = settings.features.acme
            && record.hostname == settings.hostname
            && self.secrets.contains_key(&acme_secret(&settings.hostname));
        is_used.then_some(record.chain_pem.as_str())
    }

    /// The former host names of a mail service that have a certificate from the web server, which goes on renewing it.
    pub fn former_acme_hosts(&self, service: &ServiceName) -> Vec<&String> {
        let has_acme = self.mail_settings(service).is_some_and(|settings| settings.features.acme);
        let mut names = self.former_mail_hosts(service);
        names.retain(|name| has_acme && self.secrets.contains_key(&acme_secret(name)));
        names
    }

    /// Returns, as PEM, each chain from the web server that a mail server may show, also during a change.
    pub fn acme_chains(&self, settings: &MailSpec) -> String {
        let records = self.mail.values().map(|records| &records.acme);
        let own = records.filter(|record| record.hostname == settings.hostname);
        own.flat_map(|record| ["\n", record.chain_pem.as_str(), "\n", record.former_chain_pem.as_str()])
            .collect()
    }

    /// Returns a warning for `status` about each mail service that uses the home's own certificate and should not.
    pub fn own_certificate_warnings(&self) -> Vec<Problem> {
        let warning = |(service, settings): (&ServiceName, &MailSpec)| {
            let problem = |more: &str, hint: &str| {
                let text = format!("{service} uses the home's own certificate{more}");
                Problem::new(ProblemCode::OwnCertificate, text).about(service).advise(": ", hint)
            };

            if settings.certificate.is_some() || self.acme_chain(service).is_some() {
                None
            } else if settings.features.acme {
                let until = format!(" until the web server has one for {}", settings.hostname);
                Some(problem(&until, "`thermidor web` shows what that needs"))
            } else if settings.features.dns.is_some() {
                let hint = "`certificate: acme` in its settings gets a public one";
                Some(problem(", so mail programs ask whether to trust it", hint))
            } else {
                None
            }
        };
        self.mail_services().filter_map(warning).collect()
    }
}

/// The prefix of the names of the secrets with obtained certificates. The host name follows it.
pub const ACME_SECRET_PREFIX: &str = "certificate/acme-of-";

pub fn acme_secret(hostname: &str) -> String {
    format!("{ACME_SECRET_PREFIX}{hostname}")
}

/// The public part of the certificate that the web server obtains for mail. A sealed secret has it with its key. This
/// record is written before the secret, so whoever checks the mail server knows a chain before the server shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeRecord {
    pub hostname: String,
    pub chain_pem: String,
    /// The previous chain, which the server shows until it has loaded the new one.
    pub former_chain_pem: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AcmeChange {
    pub hostname: String,
    pub chain_pem: String,
}

impl AcmeRecord {
    pub fn change(&mut self, change: &AcmeChange) {
        self.hostname.clone_from(&change.hostname);
        if self.chain_pem != change.chain_pem {
            self.former_chain_pem = std::mem::replace(&mut self.chain_pem, change.chain_pem.clone());
        }
    }
}
