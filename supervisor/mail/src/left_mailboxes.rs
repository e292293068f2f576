//! Records the mailboxes that have no account, each time mail starts on a radiator. The state does not know the
//! mailboxes that an earlier release has left, or that came with a volume.

use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use super::turns::{LastErrors, Turn, Turns, record};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::people::PeopleChange;
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::mail::is_account;
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Searches each mail service for mailboxes without an account, once in each of its epochs.
pub(super) struct LeftMailboxFinder {
    parts: MailParts,
    turns: Turns,
    errors: LastErrors<ServiceName>,
    searched_epochs: BTreeMap<ServiceName, Option<u64>>,
}

impl LeftMailboxFinder {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |_, _, _| true);
        Self { parts, turns, errors: LastErrors::new(), searched_epochs: BTreeMap::new() }
    }
}

impl Worker for LeftMailboxFinder {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-left-mailboxes"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, _) in services {
            let epoch = state.services.get(&service).map(|known| known.epoch);
            if self.searched_epochs.get(&service) == Some(&epoch)
                || !self.parts.shared.lock().is_running(&service)
            {
                continue;
            }

            let outcome = report(&self.parts, &state, &service).await;
            if outcome.is_ok() {
                self.searched_epochs.insert(service.clone(), epoch);
            }
            if let Some(error) = self.errors.record(service.clone(), outcome) {
                warn!(%service, "can't look for the mailboxes of removed accounts: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

async fn report(parts: &MailParts, state: &State, service: &ServiceName) -> anyhow::Result<()> {
    let accounts = state.mail_account_names(service);
    let listed = run_in(parts, service, Tool::ListMailboxes).await?;
    let is_left = |name: &&str| {
        is_account(name) && !accounts.contains(*name) && !state.is_removed_mail_account(service, name)
    };
    let names: BTreeSet<String> = listed.lines().filter(is_left).map(str::to_owned).collect();

    if names.is_empty() {
        return Ok(());
    }
    record(parts, service, MailChange::People(PeopleChange::FoundMailboxes { names })).await
}
