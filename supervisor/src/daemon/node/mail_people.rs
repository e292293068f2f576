//! The files that tell a mail container of addresses, quotas and further passwords.

use super::container_specs::ContainerSpecs;
use super::mail_config::import_password;
use anyhow::Context as _;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_services::recipe::mail::{IMPORT_LOGIN, PeopleConfig};

impl ContainerSpecs {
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
            quotas: state.mail_account_names(name).into_iter().filter_map(quota).collect(),
            managesieve: settings.features.sieve,
        };
        Ok(people.files()?)
    }

    /// The hash of an account's password, if there is such an account.
    pub(in crate::daemon) fn account_hash(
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
        let password = self.secret(state, &declared.password);
        let password =
            password.with_context(|| format!("run `thermidor secret set {}`", declared.password.0))?;
        self.hash(&format!("{name}/{account}"), &password).map(Some)
    }
}
