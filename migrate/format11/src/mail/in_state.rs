//! Mail's settings and keys in the home's state, what a change of one of mail's records may look at, and what it returns.

use crate::name::{ServiceName, UnixMs};
use crate::spec::{MailSpec, RecipeSpec};
use crate::state::{State, Weight};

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
        match &self.declared_service(service)?.recipe {
            Some(RecipeSpec::Mail(settings)) => Some(settings),
            _ => None,
        }
    }

    pub fn mail_services(&self) -> impl Iterator<Item = (&ServiceName, &MailSpec)> {
        let names = self.spec().into_iter().flat_map(|spec| spec.services.keys());
        names.filter_map(|name| Some((name, self.mail_settings(name)?)))
    }

    pub fn dkim_secrets(&self) -> Vec<String> {
        self.mail.values().flat_map(|records| records.dkim.secrets()).collect()
    }
}
