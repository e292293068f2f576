//! What the home knows of a mail service besides home.yaml and the accounts' passwords.

pub mod acme;
pub mod addresses;
pub mod auto_update;
mod certificates;
pub mod checks;
pub mod dkim;
pub mod dns_plan;
pub mod dns_providers;
pub mod dns_records;
pub mod findings;
pub mod holding;
pub mod imports;
pub mod people;
pub mod relays;
pub mod spf;
pub mod sts;

use crate::name::{ServiceName, UnixMs};
use crate::spec::{MailSpec, RecipeSpec, is_default};
use crate::state::{State, Weight};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailRecords {
    #[serde(skip_serializing_if = "is_default")]
    pub people: people::PeopleRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub dkim: dkim::DkimRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub checks: checks::ChecksRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub imports: imports::ImportsRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub holding: holding::HoldingRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub acme: acme::AcmeRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub relays: relays::RelaysRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub auto_update: auto_update::AutoUpdateRecord,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailChange {
    People(people::PeopleChange),
    Dkim(dkim::DkimChange),
    Checks(checks::ChecksChange),
    Imports(imports::ImportsChange),
    Holding(holding::HoldingChange),
    Acme(acme::AcmeChange),
    Relays(relays::RelaysChange),
    AutoUpdate(auto_update::AutoUpdateChange),
}

/// What a change of one record may look at. It is refused with a [`crate::Refusal`], or returns its events.
#[derive(Clone, Copy)]
pub struct MailView<'a> {
    pub at: UnixMs,
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    /// As it was before the change.
    pub state: &'a State,
}

/// An event that a change causes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailEvent {
    pub weight: Weight,
    pub key: String,
    pub text: String,
}

impl State {
    pub fn mail_settings(&self, service: &ServiceName) -> Option<&MailSpec> {
        match &self.spec()?.services.get(service)?.recipe {
            Some(RecipeSpec::Mail(settings)) => Some(settings),
            _ => None,
        }
    }

    pub fn mail_services(&self) -> impl Iterator<Item = (&ServiceName, &MailSpec)> {
        let names = self.spec().into_iter().flat_map(|spec| spec.services.keys());
        names.filter_map(|name| Some((name, self.mail_settings(name)?)))
    }
}
