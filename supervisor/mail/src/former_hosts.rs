//! Checks whether MX records still have a former host name of a mail service, so that the name can be given up.

use super::daemon_parts::MailParts;
use super::dns::lookup::mx_hosts;
use super::turns::{LastErrors, Turn, Turns, record};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::former_hosts::{FormerHostsChange, FormerHostsRecord};
use thermidor_model::spec::MailSpec;
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(600);

/// Records which former host names of mail are still in MX records.
pub(super) struct FormerHostsMonitor {
    parts: MailParts,
    turns: Turns,
    errors: LastErrors<ServiceName>,
}

impl FormerHostsMonitor {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |state, service, _| {
            !state.former_mail_hosts(service).is_empty()
        });
        Self { parts, turns, errors: LastErrors::new() }
    }
}

impl Worker for FormerHostsMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-former-hosts"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, settings) in services {
            let Some(records) = state.mail.get(&service) else { continue };
            let outcome = check_mx(&self.parts, &service, &settings, &records.former_hosts).await;
            if let Some(error) = self.errors.record(service.clone(), outcome) {
                warn!(%service, "it keeps its former host names, since its MX records are not known: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

async fn check_mx(
    parts: &MailParts,
    service: &ServiceName,
    settings: &MailSpec,
    known: &FormerHostsRecord,
) -> anyhow::Result<()> {
    let sought: BTreeSet<String> = known.names().cloned().collect();
    let found = &sought & &mx_hosts(settings).await?;
    let change = FormerHostsChange { sought, found };
    if known.after(&change, unix_ms()) == *known {
        return Ok(());
    }
    record(parts, service, MailChange::FormerHosts(change)).await
}
