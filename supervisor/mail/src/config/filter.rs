//! The files of a mail container for signing and for the spam filter.

use super::MailConfigs;
use anyhow::Context as _;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_radiator::home_keys;
use thermidor_services::recipe::mail_filter::{self, SigningKey};

impl MailConfigs {
    pub(super) fn filter_files(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let key = if settings.features.dkim { self.signing_key(state, name)? } else { None };
        Ok(mail_filter::files(settings, key.as_ref()))
    }

    /// `None` until the first is made, which takes a running container.
    fn signing_key(&self, state: &State, name: &ServiceName) -> anyhow::Result<Option<SigningKey>> {
        let signing = state.mail.get(name).and_then(|records| records.dkim.signing.as_ref());
        let Some(public) = signing.map(|key| &key.public) else { return Ok(None) };
        let secret = public.secret();
        let Some(sealed) = state.secrets.get(&secret) else { return Ok(None) };
        let opened = home_keys::open(&self.node, &secret, sealed)?;
        let key = SigningKey::from_secret(public, &opened);
        key.map(Some)
            .with_context(|| format!("the DKIM key is damaged: `thermidor secret rm {secret}` makes another"))
    }
}
