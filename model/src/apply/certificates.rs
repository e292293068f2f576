//! The home's root and mail's certificates. Several radiators may make one at the same time, and only the first counts.

use super::{Applied, stale};
use crate::command::Outcome;
use crate::mail::own_certificate::{OwnCertificate, own_secret};
use crate::name::UnixMs;
use crate::state::{Sealed, State, Weight};

impl State {
    pub(super) fn replace_secret(&mut self, name: &str, was: Option<&Sealed>, sealed: &Sealed) -> Applied {
        if self.secrets.get(name) != was {
            return stale(format!("the secret {name} has changed meanwhile"));
        }
        self.set_secret(name, Some(sealed))
    }

    pub(super) fn set_mail_certificate(
        &mut self,
        at: UnixMs,
        host: &str,
        issued_was_ms: Option<UnixMs>,
        certificate: &OwnCertificate,
        sealed: &Sealed,
    ) -> Applied {
        if self.mail_certificates.get(host).map(|recorded| recorded.issued_ms) != issued_was_ms {
            return stale(format!("the certificate of {host} has changed meanwhile"));
        }
        self.set_secret(&own_secret(host), Some(sealed))?;
        if self.mail_certificates.insert(host.to_owned(), certificate.clone()).is_some() {
            let text = format!(
                "{host} has a new certificate: mail programs ask whether to trust it, unless their device has the \
                 present root certificate from `thermidor web`"
            );
            self.record_event(at, Weight::Mail, &format!("mail-certificate/{host}"), text);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{done, home_with_mail_dns};
    use crate::{Command, Proposal, Refusal};

    const HOST: &str = "mail.example.org";

    fn sealed(byte: u8) -> Sealed {
        Sealed { nonce: [0; 12], bytes: vec![byte], key: 0 }
    }

    fn assert_stale(state: &mut State, command: Command) {
        let before = state.clone();
        let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
        assert!(matches!(outcome, Outcome::Refused(Refusal::Stale(_))), "{outcome:?}");
        assert_eq!(*state, before);
    }

    #[test]
    fn a_radiator_that_is_behind_replaces_no_root() {
        let mut state = State::default();
        let replace = |was: Option<u8>, new: u8| Command::ReplaceSecret {
            name: "web/authority".into(),
            was: was.map(sealed),
            sealed: sealed(new),
        };
        done(&mut state, replace(None, 1));
        assert_stale(&mut state, replace(None, 2));
        done(&mut state, replace(Some(1), 3));
        assert_eq!(state.secrets["web/authority"], sealed(3));
    }

    #[test]
    fn the_first_certificate_counts_and_a_change_is_told() {
        let mut state = home_with_mail_dns(None);
        let set = |issued_was_ms, root_id: Option<&str>, issued_ms| Command::SetMailCertificate {
            host: HOST.into(),
            issued_was_ms,
            certificate: Box::new(OwnCertificate {
                names: [HOST.to_owned()].into(),
                root_id: root_id.map(String::from),
                signer_pem: "signer".into(),
                former_signer_pem: String::new(),
                issued_ms,
                thefts: 0,
            }),
            sealed: sealed(issued_ms as u8),
        };
        let key = format!("mail-certificate/{HOST}");

        done(&mut state, set(None, None, 1));
        assert_stale(&mut state, set(None, Some("root"), 2));
        assert_eq!(state.secrets[&own_secret(HOST)], sealed(1));
        assert_eq!(state.inherited_certificates().count(), 1);
        assert!(state.last_told(&key).is_none());

        done(&mut state, set(Some(1), Some("root"), 3));
        assert_eq!(state.inherited_certificates().count(), 0);
        assert!(state.last_told(&key).is_some());
    }
}
