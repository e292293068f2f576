//! Shows a certificate for which no authority vouches, and asks whether to pin it, as SSH does with a host key.

use super::output::ensure_confirmed;
use std::io::IsTerminal;
use thermidor_api::CommandError;
use thermidor_model::fingerprint::Fingerprint;
use thermidor_tls::RefusedCertificate;

/// What a command line has said about servers that nobody vouches for.
#[derive(Clone, Copy)]
pub enum ServerConsent<'a> {
    /// `--yes`
    Given,
    /// The command has `--yes`, which was not given.
    NeedsYes,
    /// The command has `--certificate`, which names these.
    ForCertificates(&'a [Fingerprint]),
    /// The command has neither.
    NeedsTerminal,
}

impl ServerConsent<'_> {
    /// Asks on a terminal. A script has to say so itself, since the server gets a password.
    pub fn ensure(self, question: &str, certificate: Option<Fingerprint>) -> Result<(), CommandError> {
        let step = match (self, certificate) {
            (Self::Given, _) => return Ok(()),
            (Self::ForCertificates(named), Some(shown)) if named.contains(&shown) => return Ok(()),
            (Self::ForCertificates(_), Some(shown)) => format!("add `--certificate {shown}`"),
            (Self::NeedsYes, _) => "add `--yes`".to_owned(),
            _ => "run this command on a terminal".to_owned(),
        };
        if std::io::stdin().is_terminal() {
            return ensure_confirmed(question, None);
        }
        Err(CommandError::new("nothing was changed: the server is not trusted yet")
            .with_hint(format!("if that fingerprint is the server's, {step}")))
    }
}

/// Returns the fingerprint to pin.
pub fn ask_to_pin(
    host: &str,
    refused: &RefusedCertificate,
    consent: ServerConsent<'_>,
) -> Result<Fingerprint, CommandError> {
    let fingerprint = Fingerprint(refused.sha256());
    eprintln!("The certificate of {host} {}:", refused.why);
    if let Some(subject) = refused.subject().filter(|subject| !subject.is_empty()) {
        eprintln!("  for      {}", subject.escape_debug());
    }
    eprintln!("  SHA-256  {fingerprint}");
    eprintln!("On the server, `openssl x509 -noout -fingerprint -sha256 -in FILE` shows the right one.");

    consent.ensure("Trust this certificate, and no other?", Some(fingerprint))?;
    Ok(fingerprint)
}
