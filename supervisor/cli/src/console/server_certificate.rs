//! Shows a certificate for which no authority vouches, and asks whether to pin it, as SSH does with a host key.

use super::question::{can_ask, ensure_confirmed};
use thermidor_api::CommandError;
use thermidor_model::fingerprint::Fingerprint;
use thermidor_tls::RefusedCertificate;

/// The consent that a command line gives to servers that nobody vouches for.
#[derive(Clone, Copy)]
pub enum ServerConsent<'a> {
    /// `--yes` was given.
    Given,
    /// The command has `--yes`, which was not given.
    NeedsYes,
    /// The command has `--certificate`, which names these fingerprints.
    ForCertificates(&'a [Fingerprint]),
    /// Like `ForCertificates`, and `--yes` was given, which covers only an SSH server's keys.
    ForCertificatesAndHostKeys(&'a [Fingerprint]),
}

impl ServerConsent<'_> {
    /// Fails unless a flag or a person trusts the server. A script needs the flag, since the server gets a password.
    pub fn ensure(self, question: &str, certificate: Option<Fingerprint>) -> Result<(), CommandError> {
        let remedy = match (self, certificate) {
            (Self::Given, _) | (Self::ForCertificatesAndHostKeys(_), None) => return Ok(()),
            (Self::ForCertificates(named) | Self::ForCertificatesAndHostKeys(named), Some(shown)) => {
                if named.contains(&shown) {
                    return Ok(());
                }
                format!("add `--certificate {shown}`")
            }
            (Self::NeedsYes, _) | (Self::ForCertificates(_), None) => "add `--yes`".to_owned(),
        };

        if can_ask() {
            return ensure_confirmed(question, None);
        }
        Err(CommandError::new("nothing was changed: the server is not trusted yet")
            .with_hint(format!("if that fingerprint is the server's, {remedy}")))
    }
}

/// Shows the certificate, asks for consent, and returns the fingerprint to pin.
pub fn ask_to_pin(
    host: &str,
    refused: &RefusedCertificate,
    consent: ServerConsent<'_>,
) -> Result<Fingerprint, CommandError> {
    let fingerprint = Fingerprint(refused.sha256());
    eprintln!("The certificate of {host} {}:", refused.reason);
    if let Some(subject) = refused.subject().filter(|subject| !subject.is_empty()) {
        eprintln!("  for      {}", subject.escape_debug());
    }
    eprintln!("  SHA-256  {fingerprint}");
    eprintln!("On the server, `openssl x509 -noout -fingerprint -sha256 -in FILE` shows the right one.");

    consent.ensure("Trust this certificate, and no other?", Some(fingerprint))?;
    Ok(fingerprint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_trusts_only_the_servers_that_its_flags_cover() {
        let named = Fingerprint([1; 32]);
        let other = Fingerprint([2; 32]);
        let trusted = |consent: ServerConsent<'_>| {
            [None, Some(named), Some(other)].map(|shown| consent.ensure("Trust it?", shown).is_ok())
        };
        assert_eq!(trusted(ServerConsent::NeedsYes), [false, false, false]);
        assert_eq!(trusted(ServerConsent::ForCertificates(&[named])), [false, true, false]);
        assert_eq!(trusted(ServerConsent::ForCertificatesAndHostKeys(&[named])), [true, true, false]);
        assert_eq!(trusted(ServerConsent::Given), [true, true, true]);
    }
}
