//! Who gets the mail of which address, from home.yaml and from commands.

use crate::name::ServiceName;
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailAlias {
    /// A name in all domains, a whole address, or `@domain` for a catch-all.
    pub name: String,
    pub accounts: BTreeSet<String>,
    /// Whether it is in home.yaml.
    pub is_declared: bool,
}

impl State {
    /// Those of home.yaml and those made by command, without the probe's.
    pub fn mail_account_names(&self, service: &ServiceName) -> BTreeSet<String> {
        let declared = self.mail_settings(service).into_iter().flat_map(|settings| settings.accounts.keys());
        declared
            .chain(self.mail_accounts.get(service).into_iter().flat_map(BTreeMap::keys))
            .cloned()
            .collect()
    }

    pub fn ensure_mail_account(&self, service: &ServiceName, account: &str) -> Result<(), MailNameError> {
        if self.mail_account_names(service).contains(account) {
            return Ok(());
        }
        Err(MailNameError::NoAccount { service: service.clone(), account: account.to_owned() })
    }

    /// Sorted by name. A name that is both in home.yaml and made by command comes twice.
    pub fn mail_aliases(&self, service: &ServiceName) -> Vec<MailAlias> {
        let Some(settings) = self.mail_settings(service) else { return Vec::new() };
        let mut all: BTreeMap<(String, bool), BTreeSet<String>> = BTreeMap::new();
        let mut lead = |name: &str, account: &str, is_declared: bool| {
            all.entry((name.to_owned(), is_declared)).or_default().insert(account.to_owned());
        };
        for (account, declared) in &settings.accounts {
            declared.aliases.iter().for_each(|alias| lead(alias, account, true));
        }
        for (alias, accounts) in &settings.features.aliases {
            accounts.iter().for_each(|account| lead(alias, account, true));
        }
        for (domain, account) in &settings.features.catch_all {
            lead(&format!("@{domain}"), account, true);
        }
        for (account, made) in self.mail_accounts.get(service).into_iter().flatten() {
            made.aliases.iter().for_each(|alias| lead(alias, account, false));
        }
        for (alias, accounts) in
            self.mail.get(service).into_iter().flat_map(|records| &records.people.aliases)
        {
            accounts.iter().for_each(|account| lead(alias, account, false));
        }
        all.into_iter()
            .map(|((name, is_declared), accounts)| MailAlias { name, accounts, is_declared })
            .collect()
    }

    /// A service that has left home.yaml keeps its records until it returns.
    pub(crate) fn forget_removed_mail_accounts(&mut self) {
        let services = self.mail_services().map(|(name, _)| (name.clone(), self.mail_account_names(name)));
        for (service, accounts) in services.collect::<Vec<_>>() {
            if let Some(records) = self.mail.get_mut(&service) {
                records.people.keep_only(&accounts);
            }
        }
    }
}

/// Why the name of an account or an alias is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MailNameError {
    #[error("{service} has no account {account}: `thermidor mail account ls` lists all accounts")]
    NoAccount { service: ServiceName, account: String },
    #[error("{0} is an account: choose another name for the alias")]
    IsAccount(String),
}
