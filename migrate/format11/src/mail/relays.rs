//! The domains that have refused this home's address, and whether a relay refuses its mail.

use super::{MailEvent, MailView};
use crate::command::Refusal;
use crate::name::UnixMs;
use crate::spec::{RelayUse, mail_domain};
use crate::state::Weight;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a domain's mail goes to the relay before it is tried directly again.
const RELAYED_MS: u64 = 30 * 24 * 3600 * 1000;

/// Beyond it the domain that refused longest ago is forgotten.
const REFUSING_MAX: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelaysRecord {
    /// Since when each domain's mail goes to the relay. `None`: it is tried directly again, and a person was told once.
    pub refusing: BTreeMap<String, Option<UnixMs>>,
    pub is_failing: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RelaysChange {
    Refused { domain: String, why: String },
    TryDirectly,
    Fails { why: String },
    Works,
}

impl RelaysRecord {
    pub fn change(&mut self, view: MailView<'_>, change: &RelaysChange) -> Result<Vec<MailEvent>, Refusal> {
        let service = view.service;
        let event = |weight, key: &str, text: String| {
            vec![MailEvent {
                weight,
                key: format!("relay/{service}/{key}"),
                text: format!("{service}: {text}"),
            }]
        };
        match change {
            RelaysChange::Refused { domain, why } => {
                let relay = view.settings.features.relays.iter().find(|r| r.used_for == RelayUse::Refused);
                let Some(relay) = relay.filter(|_| mail_domain(domain).as_ref() == Some(domain)) else {
                    return Err(Refusal::Invalid(format!("no relay is declared for {domain:?}")));
                };
                if self.refusing.len() >= REFUSING_MAX && !self.refusing.contains_key(domain) {
                    let oldest =
                        self.refusing.iter().min_by_key(|(_, since)| **since).map(|(name, _)| name.clone());
                    self.refusing.retain(|name, _| Some(name) != oldest.as_ref());
                }
                if self.refusing.insert(domain.clone(), Some(view.at)).is_some() {
                    return Ok(Vec::new());
                }
                let text = format!(
                    "mail for {domain} now goes through {}, since it is not taken from this home's address: {why}",
                    relay.host
                );
                Ok(event(Weight::Mail, domain, text))
            }
            RelaysChange::TryDirectly => {
                for since in self.refusing.values_mut().filter(|since| is_expired(**since, view.at)) {
                    *since = None;
                }
                Ok(Vec::new())
            }
            RelaysChange::Fails { why } if !self.is_failing => {
                self.is_failing = true;
                let text = format!(
                    "mail waits, since the relay does not take it: {why}. Check `relay:` in home.yaml and its \
                     password, then run `thermidor mail queue retry`"
                );
                Ok(event(Weight::Mail, "fails", text))
            }
            RelaysChange::Works if self.is_failing => {
                self.is_failing = false;
                Ok(event(Weight::Note, "works", "no mail waits for the relay any more".to_owned()))
            }
            RelaysChange::Fails { .. } | RelaysChange::Works => Ok(Vec::new()),
        }
    }
}

fn is_expired(since: Option<UnixMs>, now: UnixMs) -> bool {
    since.is_some_and(|since| now.saturating_sub(since) > RELAYED_MS)
}
