//! The files of a mail container for relays, and for mail that friends hold.

use super::MailConfigs;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::friends::Friend;
use thermidor_model::mail::MailRecords;
use thermidor_model::spec::{MailSpec, SecretName};
use thermidor_model::state::State;
use thermidor_services::recipe::mail_routes::MailRoutes;

impl MailConfigs {
    pub(super) fn route_files(
        &self,
        state: &State,
        name: &ServiceName,
        settings: &MailSpec,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let none = MailRecords::default();
        let routes = MailRoutes {
            settings,
            records: state.mail.get(name).unwrap_or(&none),
            is_friend: &|home| state.friends.get(home).is_some_and(Friend::is_confirmed),
            secret: &|secret| self.secret(state, &SecretName(secret.to_owned())),
        };
        Ok(routes.files())
    }
}
