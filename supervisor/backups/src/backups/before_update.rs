//! The backup by which an update can be undone for a week.

use super::commands::{BackupRequest, query_radiators, send_to_first};
use super::wanted::backup_radiators;
use anyhow::{Context as _, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::backups::{BackupTask, EndedRequest};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::ServiceName;
use thermidor_model::backup::Subject;
use thermidor_model::kept_backups::NamedBackup;
use thermidor_model::name::HomeName;
use thermidor_model::way_back::UpdateBackup;
use thermidor_radiator::command_support::COMMAND_TIMEOUT;
use thermidor_raft::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Backs a service up at all its places, and returns as soon as one has the backup. The caller sets the time limit.
pub async fn back_up_before_update(node: &Node, service: &ServiceName) -> anyhow::Result<UpdateBackup> {
    let state = node.state().borrow();
    let subject = Subject::Service(service.clone());
    let backers = backup_radiators(&state, service);

    // For each place, the time of the request by the clock of the radiator that makes the backup.
    let mut requested = BTreeMap::new();
    let mut failures = Vec::new();
    for place in state.places_before_update(service) {
        let request =
            BackupRequest::Do { subject: subject.clone(), friend: place.clone(), prove: false, drill: false };
        match send_to_first(node, &state, &backers, &request).await {
            Ok(accepted) => {
                requested.insert(place.as_str(), (place, accepted.now_ms));
            }
            Err(reason) => failures.push(reason.unwrap_or_else(|| "no radiator has its data".to_owned())),
        }
    }

    while !requested.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let responses = query_radiators(node, &state, &BTreeSet::new()).await;
        let ended =
            responses.into_iter().filter_map(|(_, response)| response.ok()).flat_map(|it| it.ended_requests);

        for EndedRequest { subject: name, friend, task, begun_ms, failure } in ended {
            let Some(&(place, requested_ms)) = requested.get(friend.as_str()) else { continue };
            if name != subject.as_str() || task != BackupTask::Make || begun_ms < requested_ms {
                continue;
            }

            let Some(reason) = failure else { return recorded_backup(node, &subject, place).await };
            failures.push(format!("{place}: {reason}"));
            requested.remove(friend.as_str());
        }
    }

    if failures.is_empty() {
        bail!("it has no place for backups any more");
    }
    bail!("{}", failures.join("; "))
}

async fn recorded_backup(node: &Node, subject: &Subject, place: &HomeName) -> anyhow::Result<UpdateBackup> {
    let record = node.current_state(within(COMMAND_TIMEOUT)).await?.backup_record(subject, place);
    let (snapshot, order) = record.snapshot.zip(record.order).context("the home has not recorded it")?;
    Ok(UpdateBackup { named: NamedBackup::new(place.clone(), &snapshot), order, made_ms: unix_ms() })
}
