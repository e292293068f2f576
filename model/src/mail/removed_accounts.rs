//! A removed account leaves its mailbox on the volume, and a mailbox belongs to a name. So that name gets an account again
//! only if somebody asks to reopen the mailbox.

use crate::name::ServiceName;
use crate::refusal::{MailRefusal, Refusal};
use crate::spec::{HomeSpec, MailSpec, RecipeSpec, SecretName};
use crate::state::State;
use std::collections::BTreeSet;

fn mail_services(spec: &HomeSpec) -> impl Iterator<Item = (&ServiceName, &MailSpec)> {
    spec.services.iter().filter_map(|(name, service)| match &service.recipe {
        Some(RecipeSpec::Mail(settings)) => Some((name, settings)),
        _ => None,
    })
}

/// An account that a declaration adds, or to which it gives another secret.
pub struct ChangedLogin<'a> {
    /// The name that its service has in the declaration.
    pub declared_in: &'a ServiceName,
    /// The name that its service has before the declaration.
    pub service: ServiceName,
    pub account: &'a str,
    pub secret: &'a SecretName,
    pub is_new: bool,
    pub reopens: bool,
}

impl State {
    pub fn is_removed_mail_account(&self, service: &ServiceName, account: &str) -> bool {
        self.mail.get(service).is_some_and(|records| records.people.removed.contains(account))
    }

    /// Returns the accounts of `new` that are not declared with the same secret now.
    pub fn changed_mail_logins<'a>(&self, new: &'a HomeSpec) -> Vec<ChangedLogin<'a>> {
        let renamed = self.renamed(new);
        let mut changed = Vec::new();
        for (service, settings) in mail_services(new) {
            let former = renamed.iter().find(|(_, heir)| *heir == service).map_or(service, |(was, _)| was);
            for (account, declared) in &settings.accounts {
                let present = self.mail_settings(former).and_then(|present| present.accounts.get(account));
                if present.is_some_and(|present| present.password == declared.password) {
                    continue;
                }

                changed.push(ChangedLogin {
                    declared_in: service,
                    service: former.clone(),
                    account,
                    secret: &declared.password,
                    is_new: present.is_none(),
                    reopens: settings.features.reopened.contains(account),
                });
            }
        }
        changed
    }

    /// Returns a refusal for each account of `new` that would get another account's mailbox without `reopen: true`.
    pub fn reused_mail_accounts(&self, new: &HomeSpec) -> Vec<Refusal> {
        let mut refusals = Vec::new();
        for ChangedLogin { declared_in, service, account, is_new, reopens, .. } in
            self.changed_mail_logins(new)
        {
            if !is_new || reopens {
                continue;
            }

            if self.is_removed_mail_account(&service, account) {
                refusals.push(
                    MailRefusal::MailboxLeft { service: declared_in.clone(), account: account.to_owned() }
                        .into(),
                );
            } else if self.is_made_mail_account(&service, account) {
                refusals.push(
                    MailRefusal::AccountMadeByCommand {
                        service: declared_in.clone(),
                        account: account.to_owned(),
                    }
                    .into(),
                );
            }
        }
        refusals
    }

    /// Whether the account was made by command. An earlier release let home.yaml declare the same name beside it.
    pub fn is_made_mail_account(&self, service: &ServiceName, account: &str) -> bool {
        self.mail_accounts.get(service).is_some_and(|made| made.contains_key(account))
    }

    /// Lets each declared account that `takes_over` selects replace the account of the same name that was made by
    /// command. The aliases stay, and the former passwords end.
    pub(crate) fn replace_made_mail_accounts(
        &mut self,
        takes_over: impl Fn(&ServiceName, &MailSpec, &str) -> bool,
    ) {
        let mut selected = Vec::new();
        for (service, settings) in self.mail_services() {
            let accounts = settings.accounts.keys().filter(|account| takes_over(service, settings, account));
            selected.extend(accounts.map(|account| (service.clone(), account.clone())));
        }

        for (service, account) in selected {
            let made = self.mail_accounts.get_mut(&service).and_then(|made| made.remove(&account));
            let Some(made) = made else { continue };
            let people = &mut self.mail.entry(service).or_default().people;
            people.app_passwords.remove(&account);
            for alias in made.aliases {
                people.aliases.entry(alias).or_default().insert(account.clone());
            }
        }
    }

    /// Must be called before `new` is declared. An account that is both declared and made by command must not keep the
    /// command's password when `new` removes it or gives it another secret.
    pub(crate) fn end_superseded_mail_passwords(&mut self, new: &HomeSpec) {
        let renamed = self.renamed(new);
        self.replace_made_mail_accounts(|service, settings, account| {
            let heir = renamed.get(service).unwrap_or(service);
            let Some((_, now)) = mail_services(new).find(|(name, _)| *name == heir) else { return false };
            now.accounts.get(account).is_none_or(|now| now.password != settings.accounts[account].password)
        });
    }

    /// The secret for which a new service waits, because none of its accounts has a password yet. A service that has run,
    /// or has removed an account, does not wait: its former passwords would stay in force.
    pub fn awaited_mail_secret<'a>(
        &self,
        service: &ServiceName,
        settings: &'a MailSpec,
    ) -> Option<&'a SecretName> {
        let has_secret = settings.accounts.values().any(|own| self.secrets.contains_key(&own.password.0));
        let has_made = self.mail_accounts.get(service).is_some_and(|made| !made.is_empty());
        let has_removed = self.mail.get(service).is_some_and(|records| !records.people.removed.is_empty());
        let has_run = self.services.get(service).is_some_and(|known| known.epoch > 0);
        if has_secret || has_made || has_removed || has_run {
            return None;
        }
        settings.accounts.values().next().map(|first| &first.password)
    }

    /// Records the accounts that `new` removes. Must be called before `new` is declared, and after the records of
    /// renamed services have got their new names.
    pub(crate) fn record_undeclared_mail_accounts(&mut self, new: &HomeSpec) {
        let renamed = self.renamed(new);
        let mut leaving = Vec::new();
        for (service, settings) in self.mail_services() {
            let heir = renamed.get(service).filter(|heir| mail_services(new).any(|(name, _)| name == *heir));
            let service = heir.unwrap_or(service);
            let stays = mail_services(new).find(|(name, _)| *name == service).map(|(_, now)| &now.accounts);

            // A service that leaves home.yaml may return with the same people. If it returns with fewer, the daemon
            // finds their mailboxes.
            if let Some(now) = stays {
                let gone = settings.accounts.keys().filter(|account| !now.contains_key(*account));
                leaving.push((service.clone(), gone.cloned().collect::<BTreeSet<String>>()));
            }
        }

        for (service, gone) in leaving {
            if !gone.is_empty() {
                self.mail.entry(service).or_default().people.removed.extend(gone);
            }
        }
    }
}
