//! A new password takes an account's app passwords with it: whoever knew the old one may have made them.

use super::Applied;
use crate::event::{MailEvent, MailEventKind, PeopleEvent};
use crate::name::{ServiceName, UnixMs};
use crate::state::{Sealed, State};

#[derive(PartialEq)]
enum StoredPassword {
    Hash(String),
    Secret(Sealed),
}

/// The passwords of the accounts that have app passwords, as they were before a command.
struct EarlierPasswords(Vec<(ServiceName, String, Option<StoredPassword>)>);

impl State {
    /// Carries out a command that may give an account another password.
    pub(super) fn minding_passwords(
        &mut self,
        at: UnixMs,
        command: impl FnOnce(&mut Self) -> Applied,
    ) -> Applied {
        let earlier = self.mail_passwords();
        let outcome = command(self)?;
        self.forget_older_app_passwords(at, earlier);
        Ok(outcome)
    }

    fn mail_passwords(&self) -> EarlierPasswords {
        let mut all = Vec::new();
        for (service, _) in self.mail_services() {
            let Some(records) = self.mail.get(service) else { continue };
            for account in records.people.app_passwords.keys() {
                all.push((service.clone(), account.clone(), self.stored_password(service, account)));
            }
        }
        EarlierPasswords(all)
    }

    /// Deletes the app passwords of the accounts that have another password now, or have lost theirs.
    fn forget_older_app_passwords(&mut self, at: UnixMs, earlier: EarlierPasswords) {
        for (service, account, was) in earlier.0 {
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
