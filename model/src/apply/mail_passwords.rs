//! A new password ends an account's app passwords, because whoever knew the old password may have made them.

use super::Applied;
use crate::event::{MailEvent, MailEventKind, PeopleEvent};
use crate::name::{ServiceName, UnixMs};
use crate::state::{Sealed, State};

#[derive(PartialEq)]
enum StoredPassword {
    Hash(String),
    Secret(Sealed),
}

/// The password of an account that has app passwords, as it was before a command.
struct EarlierPassword {
    service: ServiceName,
    account: String,
    password: Option<StoredPassword>,
}

impl State {
    /// Carries out a command that may give an account another password, and ends that account's app passwords if so.
    pub(super) fn with_password_check(
        &mut self,
        at: UnixMs,
        command: impl FnOnce(&mut Self) -> Applied,
    ) -> Applied {
        let earlier = self.mail_passwords();
        let outcome = command(self)?;
        self.forget_older_app_passwords(at, earlier);
        Ok(outcome)
    }

    fn mail_passwords(&self) -> Vec<EarlierPassword> {
        let mut all = Vec::new();
        for (service, _) in self.mail_services() {
            let Some(records) = self.mail.get(service) else { continue };
            for account in records.people.app_passwords.keys() {
                let password = self.stored_password(service, account);
                all.push(EarlierPassword { service: service.clone(), account: account.clone(), password });
            }
        }
        all
    }

    /// Deletes the app passwords of the accounts that have another password now, or have lost theirs.
    fn forget_older_app_passwords(&mut self, at: UnixMs, earlier: Vec<EarlierPassword>) {
        for EarlierPassword { service, account, password: was } in earlier {
            let now = self.stored_password(&service, &account);
            // A service that leaves home.yaml may return with the same people.
            if now == was || self.mail_settings(&service).is_none() {
                continue;
            }

            let records = self.mail.get_mut(&service);
            if records.and_then(|records| records.people.app_passwords.remove(&account)).is_some() {
                let event = PeopleEvent::AppPasswordsDropped { account, has_password: now.is_some() };
                self.record(at, MailEvent::new(&service, MailEventKind::People(event)));
            }
        }
    }

    fn stored_password(&self, service: &ServiceName, account: &str) -> Option<StoredPassword> {
        if let Some(made) = self.mail_accounts.get(service).and_then(|all| all.get(account)) {
            return Some(StoredPassword::Hash(made.password_hash.clone()));
        }
        let secret = &self.mail_settings(service)?.accounts.get(account)?.password;
        self.secrets.get(&secret.0).cloned().map(StoredPassword::Secret)
    }
}
