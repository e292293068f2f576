//! The domains that have refused this home's address, and whether a relay refuses its mail.

use super::MailView;
use crate::command::Refusal;
use crate::event::MailEventKind;
use crate::name::UnixMs;
use crate::refusal::MailRefusal;
use crate::spec::{RelayUse, mail_domain};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a domain's mail goes to the relay before it is tried directly again.
const RELAY_PERIOD_MS: u64 = 30 * 24 * 3600 * 1000;

/// The most refusing domains that are remembered. Beyond that, the one that refused longest ago is forgotten.
const REFUSING_MAX: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelaysRecord {
    /// Since when each domain's mail goes to the relay. `None` if it is tried directly again; the entry stays, so that
    /// a person is notified only once.
    pub refusing: BTreeMap<String, Option<UnixMs>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<RelayFailure>,
}

/// Mail waits, because the relay does not take it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RelayFailure {
    pub since_ms: UnixMs,
    /// The error of the last attempt.
    pub error: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RelaysChange {
    Refused { domain: String, error: String },
    TryDirectly,
    Fails { error: String },
    Works,
}

impl RelaysRecord {
    pub fn relayed(&self) -> impl Iterator<Item = &str> {
        self.refusing.iter().filter(|(_, since)| since.is_some()).map(|(domain, _)| domain.as_str())
    }

    /// Whether [`RelaysChange::TryDirectly`] would change something.
    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.refusing.values().any(|since| is_expired(*since, now))
    }

    pub fn change(
        &mut self,
        view: MailView<'_>,
        change: &RelaysChange,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        match change {
            RelaysChange::Refused { domain, error } => self.record_refusal(view, domain, error),
            RelaysChange::TryDirectly => {
                for since in self.refusing.values_mut().filter(|since| is_expired(**since, view.at)) {
                    *since = None;
                }
                Ok(Vec::new())
            }
            RelaysChange::Fails { error } => {
                let since_ms = self.failure.as_ref().map_or(view.at, |failure| failure.since_ms);
                self.failure = Some(RelayFailure { since_ms, error: error.clone() });
                Ok(Vec::new())
            }
            RelaysChange::Works => {
                self.failure = None;
                Ok(Vec::new())
            }
        }
    }

    fn record_refusal(
        &mut self,
        view: MailView<'_>,
        domain: &str,
        error: &str,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        let relay = view.settings.features.relays.iter().find(|relay| relay.used_for == RelayUse::Refused);
        let relay = match relay {
            Some(relay) if mail_domain(domain).as_deref() == Some(domain) => relay,
            _ => return Err(MailRefusal::NoRelay { domain: domain.to_owned() }.into()),
        };

        if self.refusing.len() >= REFUSING_MAX && !self.refusing.contains_key(domain) {
            let oldest = self.refusing.iter().min_by_key(|(_, since)| **since).map(|(name, _)| name.clone());
            self.refusing.retain(|name, _| Some(name) != oldest.as_ref());
        }

        let was_known = self.refusing.insert(domain.to_owned(), Some(view.at)).is_some();
        if was_known {
            return Ok(Vec::new());
        }
        Ok(vec![MailEventKind::Relayed {
            domain: domain.to_owned(),
            relay: relay.host.clone(),
            error: error.to_owned(),
        }])
    }
}

fn is_expired(since: Option<UnixMs>, now: UnixMs) -> bool {
    since.is_some_and(|since| now.saturating_sub(since) > RELAY_PERIOD_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{RecipeSpec, RelaySpec};
    use crate::state::State;
    use crate::testing::{box_volume, mail, mail_on};

    #[test]
    fn a_refusing_domain_is_told_once_and_tried_again_after_a_month() {
        let Some(RecipeSpec::Mail(mut settings)) = mail_on(box_volume()).recipe else { unreachable!() };
        settings.features.relays.push(RelaySpec {
            host: "smtp.example.net".into(),
            port: 587,
            login: None,
            used_for: RelayUse::Refused,
            spf: None,
            root_pem: None,
        });
        let state = State::default();
        let service = mail();
        let view = |at| MailView { at, service: &service, settings: &settings, state: &state };
        let refused = |domain: &str| RelaysChange::Refused { domain: domain.into(), error: "550".into() };
        let mut record = RelaysRecord::default();

        assert_eq!(record.change(view(1), &refused("big.example")).unwrap().len(), 1);
        assert!(record.change(view(1), &refused("a b.example")).is_err());
        assert!(!record.has_expired(RELAY_PERIOD_MS) && record.has_expired(RELAY_PERIOD_MS + 2));

        record.change(view(RELAY_PERIOD_MS + 2), &RelaysChange::TryDirectly).unwrap();
        assert_eq!(record.relayed().count(), 0);
        assert!(record.change(view(RELAY_PERIOD_MS + 3), &refused("big.example")).unwrap().is_empty());
        assert_eq!(Vec::from_iter(record.relayed()), ["big.example"]);
    }
}
