//! The home's root certificate and mail's certificates. Several radiators may make one at the same time, and only the
//! first counts.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::SiteEvent;
use crate::mail::own_certificate::{OwnCertificate, own_secret};
use crate::name::UnixMs;
use crate::refusal::MailRefusal;
use crate::state::{Sealed, State};

impl State {
    pub(super) fn replace_secret(&mut self, name: &str, was: Option<&Sealed>, sealed: &Sealed) -> Applied {
        if self.secrets.get(name) != was {
            return refuse(MailRefusal::Outdated);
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
            return refuse(MailRefusal::Outdated);
        }

        self.set_secret(&own_secret(host), Some(sealed))?;
        if self.mail_certificates.insert(host.to_owned(), certificate.clone()).is_some() {
            self.record(at, SiteEvent::OwnCertificateReplaced { host: host.to_owned() });
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{done, home_with_mail_dns};
    use crate::{Command, Proposal};

    const HOST: &str = "mail.example.org";

    fn sealed(byte: u8) -> Sealed {
        Sealed { nonce: [0; 12], bytes: vec![byte], key: 0 }
    }

    fn assert_stale(state: &mut State, command: Command) {
        let before = state.clone();
        let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
        assert!(matches!(&outcome, Outcome::Refused(refusal) if refusal.is_stale()), "{outcome:?}");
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
        let replaced = SiteEvent::OwnCertificateReplaced { host: HOST.into() }.into();

        done(&mut state, set(None, None, 1));
        assert_stale(&mut state, set(None, Some("root"), 2));
        assert_eq!(state.secrets[&own_secret(HOST)], sealed(1));
        assert_eq!(state.inherited_certificates().count(), 1);
        assert!(state.last_event(|fact| *fact == replaced).is_none());

        done(&mut state, set(Some(1), Some("root"), 3));
        assert_eq!(state.inherited_certificates().count(), 0);
        assert!(state.last_event(|fact| *fact == replaced).is_some());
    }
}
