//! Looks up mail's settings and keys in the home's state.

use crate::name::{ServiceName, UnixMs};
use crate::spec::{MailSpec, RecipeSpec};
use crate::state::State;

/// The context that is available while a change is applied to one of a mail service's records.
#[derive(Clone, Copy)]
pub struct MailView<'a> {
    pub at: UnixMs,
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    /// The state as it was before the change.
    pub state: &'a State,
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

    pub fn former_mail_hosts(&self, service: &ServiceName) -> Vec<&String> {
        self.mail.get(service).into_iter().flat_map(|records| records.former_hosts.names()).collect()
    }

    pub fn dkim_secrets(&self) -> Vec<String> {
        self.mail.values().flat_map(|records| records.dkim.secrets()).collect()
    }
}
