//! Tells the mail container's indexer whether its radiator wants heat.

use super::daemon_parts::MailParts;
use super::turns::{LastErrors, Turn, Turns};
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::telemetry::Report;
use thermidor_services::recipe::mail::pace_indexer;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Passes this radiator's demand for heat on to the indexer of each mail service.
pub(super) struct IndexerPacer {
    parts: MailParts,
    turns: Turns,
    reports: watch::Receiver<Option<Report>>,
    errors: LastErrors<ServiceName>,
}

impl IndexerPacer {
    pub fn new(parts: MailParts, reports: watch::Receiver<Option<Report>>) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |_, _, mail| !mail.features.no_search_index);
        Self { parts, turns, reports, errors: LastErrors::new() }
    }
}

impl Worker for IndexerPacer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-search-index"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { services, .. }) = self.turns.begin() else { return Ok(()) };
        let demand_w = self.reports.borrow().as_ref().and_then(|report| report.demand_w);

        for (service, _) in services {
            let folder = self.parts.paths.service(service.as_str()).join("config");
            if !folder.is_dir() {
                continue;
            }
            let paced = pace_indexer(&folder, demand_w).map_err(anyhow::Error::from);
            if let Some(error) = self.errors.record(service.clone(), paced) {
                warn!(%service, "can't tell the search index whether heat is wanted: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}
