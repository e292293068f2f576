//! Mail's settings, keys and surroundings in the home's state.

use super::MailSurroundings;
use super::addresses::MailNameError;
use crate::feature::Feature;
use crate::name::ServiceName;
use crate::spec::{MailSpec, RecipeSpec};
use crate::state::State;
use std::collections::BTreeSet;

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

    pub fn former_mail_hosts(&self, service: &ServiceName) -> Vec<&String> {
        self.mail.get(service).into_iter().flat_map(|records| records.former_hosts.names()).collect()
    }

    pub fn dkim_secrets(&self) -> Vec<String> {
        self.mail.values().flat_map(|records| records.dkim.secrets()).collect()
    }
}

impl MailSurroundings for State {
    fn has_feature(&self, feature: Feature) -> bool {
        self.has(feature)
    }

    fn has_secret(&self, name: &str) -> bool {
        self.secrets.contains_key(name)
    }

    fn sealed_under(&self) -> u64 {
        self.keys.sealed_under
    }

    fn accounts(&self, service: &ServiceName) -> BTreeSet<String> {
        self.mail_account_names(service)
    }

    fn ensure_account(&self, service: &ServiceName, account: &str) -> Result<(), MailNameError> {
        self.ensure_mail_account(service, account)
    }

    fn declares_alias(&self, service: &ServiceName, alias: &str) -> bool {
        self.mail_aliases(service).iter().any(|known| known.is_declared && known.name == alias)
    }
}
