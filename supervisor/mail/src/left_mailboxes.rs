//! Tells the home of mailboxes that have no account, each time mail starts on a radiator. The state does not know those
//! that an earlier release has left, or that came with a volume.

use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use super::turns::{LastTroubles, next_turn, record};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::people::PeopleChange;
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::mail::is_account;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(parts: &MailParts) {
    let mut troubles = LastTroubles::new();
    let mut searched_epochs = BTreeMap::new();
    loop {
        let (state, services) = next_turn(parts, POLL_INTERVAL, |_, _, _| true).await;
        for (service, _) in services {
            let epoch = state.services.get(&service).map(|known| known.epoch);
            if searched_epochs.get(&service) == Some(&epoch) || !parts.shared.lock().is_running(&service) {
                continue;
            }

            let outcome = report(parts, &state, &service).await;
            if outcome.is_ok() {
                searched_epochs.insert(service.clone(), epoch);
            }
            if let Some(why) = troubles.news(service.clone(), outcome) {
                warn!(%service, "can't look for the mailboxes of removed accounts: {why}");
            }
        }
    }
}

async fn report(parts: &MailParts, state: &State, service: &ServiceName) -> anyhow::Result<()> {
    let accounts = state.mail_account_names(service);
    let listed = run_in(parts, service, Tool::ListMailboxes).await?;
    let names: BTreeSet<String> = listed
        .lines()
        .filter(|name| {
            is_account(name) && !accounts.contains(*name) && !state.is_removed_mail_account(service, name)
        })
        .map(str::to_owned)
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    record(parts, service, MailChange::People(PeopleChange::FoundMailboxes { names })).await
}
