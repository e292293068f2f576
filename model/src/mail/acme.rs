//! The public part of the certificate that the web server obtains for mail. With its key it is in a sealed secret.

use serde::{Deserialize, Serialize};

/// How the names of those secrets begin. The host name follows.
pub const ACME_SECRETS: &str = "certificate/acme-of-";

pub fn acme_secret(hostname: &str) -> String {
    format!("{ACME_SECRETS}{hostname}")
}

/// It is written before the secret, so whoever checks the mail server knows a chain before the server shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeRecord {
    pub hostname: String,
    pub chain_pem: String,
    /// The server shows it until it has taken the new one.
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
