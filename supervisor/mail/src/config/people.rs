//! The files that tell a mail container of addresses, quotas and further passwords.

use super::{MailConfigs, import_password};
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::send_limit::SEND_LIMIT_DEFAULT;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_services::recipe::mail::{IMPORT_LOGIN, ImportClient, PeopleConfig};

impl MailConfigs {
    pub(super) fn people_files(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut app_passwords = Vec::new();
        for (account, own) in
            state.mail.get(name).into_iter().flat_map(|records| &records.people.app_passwords)
        {
            app_passwords.extend(own.values().map(|password| (account.clone(), password.hash.clone())));
        }

        let quota = |account: String| state.mail_quota_bytes(name, &account).map(|bytes| (account, bytes));
        let import_password = import_password(&self.node, name)?;
        let people = PeopleConfig {
            domain: settings.domain.clone(),
            other_domains: settings.features.domains.clone(),
            recipients: state.mail_recipients(name),
            app_passwords,
            import_hash: Some(self.hash(&format!("{name}/*{IMPORT_LOGIN}"), &import_password)?),
            import_clients: state.mail.get(name).map(import_clients).unwrap_or_default(),
            quotas: state.mail_account_names(name).into_iter().filter_map(quota).collect(),
            send_limit: settings.features.send_limit.unwrap_or(SEND_LIMIT_DEFAULT),
            send_limits: settings.features.send_limits.clone(),
            managesieve: settings.features.sieve,
        };
        Ok(people.files()?)
    }

    /// The hash of an account's password, if there is such an account and it has one.
    pub(crate) fn account_hash(
        &self,
        state: &State,
        name: &ServiceName,
        account: &str,
    ) -> anyhow::Result<Option<String>> {
        if let Some(made) = state.mail_accounts.get(name).and_then(|all| all.get(account)) {
            return Ok(Some(made.password_hash.clone()));
        }
        let Some(declared) = state.mail_settings(name).and_then(|all| all.accounts.get(account)) else {
            return Ok(None);
        };
        if !state.secrets.contains_key(&declared.password.0) {
            return Ok(None);
        }
        let password = self.required_secret(state, &declared.password)?;
        self.hash(&format!("{name}/{account}"), &password).map(Some)
    }
}

/// From where the login for imports must work at present.
fn import_clients(records: &MailRecords) -> Vec<ImportClient> {
    let host = records.imports.running().next().map(|_| ImportClient::Host);
    host.into_iter().chain(records.people.importers.keys().copied().map(ImportClient::Radiator)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::mail::imports::{
        ImportEnd, ImportEndReason, ImportJob, ImportProgress, ImportSource,
    };

    #[test]
    fn the_login_for_imports_has_a_client_only_while_one_needs_it() {
        let mut records = MailRecords::default();
        records.imports.jobs.push(ImportJob {
            id: 1,
            account: "marie".into(),
            source: ImportSource {
                host: "old.example".into(),
                port: 993,
                user: "marie".into(),
                root_pem: None,
                certificate: None,
            },
            started_ms: 0,
            progress: ImportProgress::default(),
            ended: None,
        });

        assert_eq!(import_clients(&records), [ImportClient::Host]);
        records.imports.jobs[0].ended =
            Some(ImportEnd { reason: ImportEndReason::Stopped, was_behind: false });
        assert!(import_clients(&records).is_empty());

        let address = [192, 0, 2, 1].into();
        records.people.importers.insert(address, 1);
        assert_eq!(import_clients(&records), [ImportClient::Radiator(address)]);
    }
}
