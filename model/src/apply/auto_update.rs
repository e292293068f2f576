//! Applies the steps of the web server's security updates. Mail's updates are among the changes of the mail records.

use super::{Applied, refuse};
use crate::auto_update::AutoUpdateChange;
use crate::command::Outcome;
use crate::event::{MailEvent, MailEventKind};
use crate::name::{ServiceName, UnixMs};
use crate::refusal::MailRefusal;
use crate::state::State;

impl State {
    pub(super) fn change_web_auto_update(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        change: &AutoUpdateChange,
    ) -> Applied {
        if !self.is_web_server(service) {
            return refuse(MailRefusal::NotWebServer(service.clone()));
        }

        let mut record = self.web_auto_update.clone();
        let event = record.change(self, at, service, change)?;
        self.web_auto_update = record;
        if let Some(event) = event {
            self.record(at, MailEvent::new(service, MailEventKind::SecurityUpdate(event)));
        }
        Ok(Outcome::Done)
    }
}
