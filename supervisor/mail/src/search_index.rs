//! Tells the mail container's indexer whether its radiator wants heat.

use super::daemon_parts::MailParts;
use super::turns::{LastTroubles, next_turn};
use std::time::Duration;
use thermidor_model::telemetry::Report;
use thermidor_services::recipe::mail::pace_indexer;
use tokio::sync::watch;
use tracing::warn;

const LOOK_EVERY: Duration = Duration::from_secs(30);

pub(super) async fn run(parts: &MailParts, reports: watch::Receiver<Option<Report>>) {
    let mut troubles = LastTroubles::new();
    loop {
        let (_, services) = next_turn(parts, LOOK_EVERY, |_, _, mail| !mail.features.no_search_index).await;
        let demand_w = reports.borrow().as_ref().and_then(|report| report.demand_w);
        for (service, _) in services {
            let folder = parts.paths.service(service.as_str()).join("config");
            if !folder.is_dir() {
                continue;
            }
            let told = pace_indexer(&folder, demand_w).map_err(anyhow::Error::from);
            if let Some(why) = troubles.news(service.clone(), told) {
                warn!(%service, "can't tell the search index whether heat is wanted: {why}");
            }
        }
    }
}
