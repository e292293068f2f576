//! The steps of the web server's security updates. Those of mail are among the changes of its records.

use super::{Applied, invalid};
use crate::Feature;
use crate::auto_update::AutoUpdateChange;
use crate::command::Outcome;
use crate::name::{ServiceName, UnixMs};
use crate::state::State;

impl State {
    pub(super) fn change_web_auto_update(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        change: &AutoUpdateChange,
    ) -> Applied {
        if !self.has(Feature::Safeguards) {
            return invalid("a member of the home has an older version: upgrade it first");
        }
        if !self.is_web_server(service) {
            return invalid(format!("{service} is not a service with the recipe `web`"));
        }
        let mut record = self.web_auto_update.clone();
        let told = record.change(self, at, service, change)?;
        self.web_auto_update = record;
        if let Some((weight, text)) = told {
            self.record_event(at, weight, &format!("web/{service}/auto-update"), text);
        }
        Ok(Outcome::Done)
    }
}
