//! Changes of a mail service's records.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::{MailEvent, MailEventKind};
use crate::mail::dkim::{DKIM_SECRET_PREFIX, DkimChange};
use crate::mail::imports::{IMPORT_SECRET_PREFIX, ImportsChange, import_secret};
use crate::mail::{MailChange, MailView};
use crate::name::{ServiceName, UnixMs};
use crate::refusal::MailRefusal;
use crate::spec::{HomeSpec, RecipeSpec};
use crate::state::State;

impl State {
    pub(super) fn change_mail(&mut self, at: UnixMs, service: &ServiceName, change: &MailChange) -> Applied {
        let Some(settings) = self.mail_settings(service) else {
            return refuse(MailRefusal::NotMail(service.clone()));
        };

        // The change is made on a copy, so that a refusal leaves the records as they were.
        let view = MailView { at, service, settings, state: self };
        let mut records = self.mail.get(service).cloned().unwrap_or_default();
        let events = match change {
            MailChange::People(change) => records.people.change(view, change),
            MailChange::Dkim(change) => records.dkim.change(view, change),
            MailChange::Checks(change) => Ok(Vec::from_iter(records.checks.change(at, change))),
            MailChange::Imports(change) => records.imports.change(view, change),
            MailChange::Holding(change) => records.holding.change(view, change),
            MailChange::Acme(change) => {
                records.acme.change(change);
                Ok(Vec::new())
            }
            MailChange::Relays(change) => records.relays.change(view, change),
            MailChange::AutoUpdate(change) => {
                let event = records.auto_update.change(self, at, service, change)?;
                Ok(Vec::from_iter(event.map(MailEventKind::SecurityUpdate)))
            }
            MailChange::FormerHosts(change) => Ok(records.former_hosts.change(view, change)),
        }?;
        self.mail.insert(service.clone(), records);

        // Passwords and private keys are kept among the secrets.
        match change {
            MailChange::Imports(ImportsChange::Start { id, password, .. }) => {
                self.secrets.insert(import_secret(*id), password.clone());
            }
            MailChange::Dkim(DkimChange::Made { public, private }) => {
                self.secrets.insert(public.secret(), private.clone());
            }
            _ => {}
        }
        self.forget_unused_mail_secrets();

        for kind in events {
            self.record(at, MailEvent::new(service, kind));
        }
        Ok(Outcome::Done)
    }

    /// Remembers each host name that the declaration `new` replaces, if the MX record of a domain that stays may have
    /// that name. The former declaration must still be in force.
    pub(super) fn keep_former_mail_hosts(&mut self, new: &HomeSpec) {
        let renamed = self.renamed(new);
        for (name, service) in &new.services {
            let Some(RecipeSpec::Mail(now)) = &service.recipe else { continue };
            let former_name = renamed.iter().find(|(_, heir)| *heir == name).map_or(name, |(was, _)| was);
            let is_kept = |domain: &str| now.all_domains().any(|kept| kept == domain);
            let was = self.mail_settings(former_name).filter(|was| was.hostname != now.hostname);
            let former = was.filter(|was| was.all_domains().any(is_kept)).map(|was| was.hostname.clone());

            if let Some(former) = former {
                self.mail.entry(name.clone()).or_default().former_hosts.unused_since_ms.insert(former, None);
            }
            if let Some(records) = self.mail.get_mut(name) {
                records.former_hosts.unused_since_ms.remove(&now.hostname);
            }
        }
    }

    /// Deletes the passwords of imports that no longer run, and the DKIM keys that no longer sign. Both are kept among
    /// the secrets, so that they are sealed again with them.
    pub(super) fn forget_unused_mail_secrets(&mut self) {
        let running = self.mail.values().flat_map(|records| records.imports.running());
        let needed: Vec<String> =
            running.map(|job| import_secret(job.id)).chain(self.dkim_secrets()).collect();
        let is_mail_secret =
            |name: &str| name.starts_with(IMPORT_SECRET_PREFIX) || name.starts_with(DKIM_SECRET_PREFIX);
        self.secrets.retain(|name, _| !is_mail_secret(name) || needed.contains(name));
    }
}
