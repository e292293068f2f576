//! A removed account leaves its mailbox on the volume, and a mailbox belongs to a name. So that name gets an account again
//! only if somebody asks to reopen the mailbox.

use crate::name::ServiceName;
use crate::spec::{HomeSpec, MailSpec, RecipeSpec};
use crate::state::State;
use std::collections::BTreeSet;

fn mail_services(spec: &HomeSpec) -> impl Iterator<Item = (&ServiceName, &MailSpec)> {
    spec.services.iter().filter_map(|(name, service)| match &service.recipe {
        Some(RecipeSpec::Mail(settings)) => Some((name, settings)),
        _ => None,
    })
}

impl State {
    pub fn is_removed_mail_account(&self, service: &ServiceName, account: &str) -> bool {
        self.mail.get(service).is_some_and(|records| records.people.removed.contains(account))
    }

    /// One refusal for each account of `new` that would get the mailbox of a removed one without `reopen: true`.
    pub fn reused_mail_accounts(&self, new: &HomeSpec) -> Vec<String> {
        let renamed = self.renamed(new);
        let mut refusals = Vec::new();
        for (service, settings) in mail_services(new) {
            let former = renamed.iter().find(|(_, heir)| *heir == service).map_or(service, |(was, _)| was);
            for account in settings.accounts.keys() {
                if self.is_removed_mail_account(former, account)
                    && !settings.features.reopened.contains(account)
                {
                    refusals.push(format!(
                        "`services.{service}.settings.accounts.{account}`: a removed account {account} still has its \
                         mailbox: choose another name, or add `reopen: true` to give that mail to this account"
                    ));
                }
            }
        }
        refusals
    }

    /// Before `new` is declared, and after the records of renamed services have their new names.
    pub(crate) fn note_undeclared_mail_accounts(&mut self, new: &HomeSpec) {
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

        for (service, mut gone) in leaving {
            gone.retain(|account| {
                !self.mail_accounts.get(&service).is_some_and(|made| made.contains_key(account))
            });
            if !gone.is_empty() {
                self.mail.entry(service).or_default().people.removed.extend(gone);
            }
        }
    }
}
