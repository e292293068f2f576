//! Which certificate a mail service uses, and the record of those that the web server obtains for it.

use serde::{Deserialize, Serialize};

/// The public part of the certificate that the web server obtains for mail. With its key it is in a sealed secret. It
/// is written before the secret, so whoever checks the mail server knows a chain before the server shows it.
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
