//! Who gets the mail of which address, from home.yaml and from commands.

use crate::name::ServiceName;
use crate::refusal::{MailRefusal, Refusal};
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// RFC 2142 requires these names. Unless they belong to somebody, the first account gets their mail. The accounts of
/// home.yaml come first, so that no new member of the family gets that mail by coming earlier in the alphabet.
const REQUIRED_NAMES: [&str; 2] = ["abuse", "postmaster"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailAlias {
    /// A name in all domains, a whole address, or `@domain` for a catch-all.
    pub name: String,
    pub accounts: BTreeSet<String>,
    /// Whether the alias is in home.yaml.
    pub is_declared: bool,
}

impl State {
    /// Returns the accounts of home.yaml and those made by command, without the probe's account.
    pub fn mail_account_names(&self, service: &ServiceName) -> BTreeSet<String> {
        let declared = self.mail_settings(service).into_iter().flat_map(|settings| settings.accounts.keys());
        let made = self.mail_accounts.get(service).into_iter().flat_map(BTreeMap::keys);
        declared.chain(made).cloned().collect()
    }

    pub fn ensure_mail_account(&self, service: &ServiceName, account: &str) -> Result<(), Refusal> {
        if self.mail_account_names(service).contains(account) {
            return Ok(());
        }
        Err(MailRefusal::NoAccount { service: service.clone(), account: account.to_owned() }.into())
    }

    /// Refuses a name whose mail goes to anybody but this account.
    pub fn ensure_mail_name_is_free(
        &self,
        service: &ServiceName,
        name: &str,
        account: &str,
    ) -> Result<(), Refusal> {
        if name != account && self.mail_account_names(service).contains(name) {
            return Err(MailRefusal::NameIsAccount(name.to_owned()).into());
        }

        let aliases = self.mail_aliases(service);
        let mut owners = aliases.iter().filter(|alias| alias.name == name).flat_map(|alias| &alias.accounts);
        match owners.find(|owner| *owner != account) {
            Some(owner) => {
                Err(MailRefusal::NameIsAlias { name: name.to_owned(), owner: owner.clone() }.into())
            }
            None => Ok(()),
        }
    }

    /// Returns the aliases, sorted by name. A name that is both in home.yaml and made by command comes twice.
    pub fn mail_aliases(&self, service: &ServiceName) -> Vec<MailAlias> {
        let Some(settings) = self.mail_settings(service) else { return Vec::new() };
        let mut all: BTreeMap<(String, bool), BTreeSet<String>> = BTreeMap::new();
        let mut add = |name: &str, account: &str, is_declared: bool| {
            all.entry((name.to_owned(), is_declared)).or_default().insert(account.to_owned());
        };

        // These aliases are declared in home.yaml.
        for (account, declared) in &settings.accounts {
            declared.aliases.iter().for_each(|alias| add(alias, account, true));
        }
        for (alias, accounts) in &settings.features.aliases {
            accounts.iter().for_each(|account| add(alias, account, true));
        }
        for (domain, account) in &settings.features.catch_all {
            add(&format!("@{domain}"), account, true);
        }

        // These aliases were made by command.
        for (account, made) in self.mail_accounts.get(service).into_iter().flatten() {
            made.aliases.iter().for_each(|alias| add(alias, account, false));
        }
        for (alias, accounts) in
            self.mail.get(service).into_iter().flat_map(|records| &records.people.aliases)
        {
            accounts.iter().for_each(|account| add(alias, account, false));
        }

        all.into_iter()
            .map(|((name, is_declared), accounts)| MailAlias { name, accounts, is_declared })
            .collect()
    }

    /// Returns the accounts that get the mail of each address; `@domain` is a catch-all. A whole address takes
    /// precedence over a name, and no alias can take an account's own address in the first domain.
    pub fn mail_recipients(&self, service: &ServiceName) -> BTreeMap<String, BTreeSet<String>> {
        let Some(settings) = self.mail_settings(service) else { return BTreeMap::new() };
        let accounts = self.mail_account_names(service);

        let mut by_name: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for alias in self.mail_aliases(service) {
            for account in alias.accounts.intersection(&accounts) {
                by_name.entry(alias.name.clone()).or_default().insert(account.clone());
            }
        }

        // An account's own name overrides any alias.
        for account in &accounts {
            by_name.insert(account.clone(), [account.clone()].into());
            by_name.remove(&format!("{account}@{}", settings.domain));
        }
        if let Some(first) = settings.accounts.keys().next().or(accounts.first()) {
            for required in REQUIRED_NAMES {
                by_name.entry(required.to_owned()).or_insert_with(|| [first.clone()].into());
            }
        }

        // A name without a domain holds in all domains.
        let mut recipients = BTreeMap::new();
        for (name, to) in by_name {
            match name.split_once('@') {
                None => {
                    for domain in settings.all_domains() {
                        recipients.entry(format!("{name}@{domain}")).or_insert_with(|| to.clone());
                    }
                }
                Some((_, domain)) if settings.all_domains().any(|own| own == domain) => {
                    recipients.insert(name, to);
                }
                // The domain of this address has left home.yaml.
                Some(_) => {}
            }
        }
        recipients
    }

    /// Every address that gets mail; `@domain` is a catch-all.
    pub fn mail_addresses(&self, service: &ServiceName) -> BTreeSet<String> {
        self.mail_recipients(service).into_keys().collect()
    }

    /// An account's own quota, or else that of the service.
    pub fn mail_quota_bytes(&self, service: &ServiceName, account: &str) -> Option<u64> {
        let settings = self.mail_settings(service)?;
        let own = if settings.accounts.contains_key(account) {
            settings.features.quotas.get(account)
        } else {
            self.mail.get(service).and_then(|records| records.people.quotas.get(account))
        };
        own.copied().or(settings.features.quota_bytes)
    }

    /// Drops the aliases, quotas and app passwords of accounts that no longer exist. A service that has left home.yaml
    /// keeps its records until it returns.
    pub(crate) fn forget_removed_mail_accounts(&mut self) {
        let services = self.mail_services().map(|(name, _)| (name.clone(), self.mail_account_names(name)));
        for (service, accounts) in services.collect::<Vec<_>>() {
            if let Some(records) = self.mail.get_mut(&service) {
                records.people.keep_only(&accounts);
            }
        }
    }
}

#[cfg(test)]
#[path = "people_tests.rs"]
mod tests;
