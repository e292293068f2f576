//! Looks whether MX records still have a former host name of a mail service, so that it can be given up.

use super::daemon_parts::MailParts;
use super::dns::lookup::mx_hosts;
use super::turns::{LastTroubles, next_turn, record};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::former_hosts::{FormerHostsChange, FormerHostsRecord};
use thermidor_model::spec::MailSpec;
use tracing::warn;

const LOOK_EVERY: Duration = Duration::from_secs(600);

pub(super) async fn run(parts: &MailParts) {
    let mut troubles = LastTroubles::new();
    loop {
        let (state, services) =
            next_turn(parts, LOOK_EVERY, |state, service, _| !state.former_mail_hosts(service).is_empty())
                .await;
        for (service, settings) in services {
            let Some(records) = state.mail.get(&service) else { continue };
            let looked = look(parts, &service, &settings, &records.former_hosts).await;
            if let Some(why) = troubles.news(service.clone(), looked) {
                warn!(%service, "it keeps its former host names, since its MX records are not known: {why}");
            }
        }
    }
}

async fn look(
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
