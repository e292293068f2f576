//! Compares the replicas of a volume: the request goes to the primary, and what the comparison finds becomes an event,
//! once.

use super::super::command_support::{find_volume, record_event};
use crate::member_call::{MemberCall, call};
use crate::observed::SharedObserved;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::events::Wording;
use thermidor_api::scrub::StartedCheck;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::VolumeName;
use thermidor_model::event::{Fact, RadiatorEvent};
use thermidor_model::name::UnixMs;
use thermidor_model::scrub::ScrubRecord;
use thermidor_model::state::State;
use thermidor_model::telemetry::ReplicaState;
use thermidor_raft::Node;
use thermidor_volume::control::{ControlError, VolumeControl};
use thermidor_worker::Worker;
use tracing::warn;

/// How long another radiator may take to start the comparison.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the results are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A volume remembers its last repairs for longer than the home remembers their events, so older ones are no news.
const NEWS_AGE_MAX_MS: u64 = 86_400_000;

/// A request to begin comparing a volume's replicas. The response is the number of the pass.
#[derive(Debug, Serialize, Deserialize)]
pub struct BeginCheck(VolumeName);

impl MemberCall for BeginCheck {
    const NAME: &'static str = "check";
    type Response = u64;
}

/// Starts comparing a volume's replicas, and returns a [`StartedCheck::Pass`].
pub async fn check_volume(node: &Node, volume: &VolumeName) -> Result<StartedCheck, CommandError> {
    let state = node.state().borrow();
    let record = find_volume(&state, volume)?;
    if record.driver.is_folder() {
        return Err(CommandError::new(format!(
            "{volume} is {}: it has no replicas to compare",
            record.driver
        )));
    }
    let Some(active) = record.active else {
        return Err(CommandError::advised(
            format!("{volume} is not attached on any radiator, so its replicas can't be compared"),
            ": ",
            format!("see `thermidor explain {}`", record.service),
        ));
    };

    let pass = call(node, active, &BeginCheck(volume.clone()), REQUEST_TIMEOUT).await.map_err(|e| {
        CommandError::from(e).context(format!("{} did not start the check", state.name_of(active)))
    })?;
    Ok(StartedCheck::Pass(pass))
}

async fn record_findings(node: &Node, shared: &SharedObserved, recorded: &mut Vec<Fact>) {
    let state = node.state().borrow();
    let records: Vec<(VolumeName, ScrubRecord)> = {
        let observed = shared.lock();
        let here = observed.replicas().iter().filter(|(_, r)| r.state == ReplicaState::Active);
        here.filter_map(|(volume, r)| Some((volume.clone(), r.scrub.clone()?))).collect()
    };

    for (volume, record) in records {
        for fact in new_repairs(&state, &volume, &record, unix_ms()) {
            // The state here may not have this daemon's last events yet.
            if recorded.contains(&fact) {
                continue;
            }
            warn!("{}", Wording::of(&fact));
            if !record_event(node, fact.clone()).await {
                return;
            }
            recorded.push(fact);
        }
    }
}

/// The recent repairs of which the home has no event. What could not be repaired is a problem of the verdict.
fn new_repairs(state: &State, volume: &VolumeName, record: &ScrubRecord, now_ms: UnixMs) -> Vec<Fact> {
    let recent = record.repairs.iter().filter(|repair| now_ms.saturating_sub(repair.at_ms) < NEWS_AGE_MAX_MS);
    let facts = recent.map(|repair| {
        Fact::from(RadiatorEvent::ExtentRepaired {
            volume: volume.clone(),
            extent: repair.extent,
            radiators: repair.wrong.iter().map(|node| state.name_of(*node)).collect(),
            repaired_ms: repair.at_ms,
        })
    });
    facts.filter(|fact| state.last_event(|known| known == fact).is_none()).collect()
}

/// Records what the checks of the volumes have found as events.
pub struct ScrubRecorder {
    node: Node,
    shared: SharedObserved,
    recorded: Vec<Fact>,
}

impl ScrubRecorder {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self { recorded: Vec::new(), node, shared }
    }
}

impl Worker for ScrubRecorder {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "volume-scrub"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        record_findings(&self.node, &self.shared, &mut self.recorded).await;
        Ok(())
    }
}

/// Handles the request of another member.
pub async fn handle(paths: &Paths, BeginCheck(volume): BeginCheck) -> Result<u64, ControlError> {
    VolumeControl::new(&paths.run, volume).check().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::scrub::{Finding, Repair};
    use thermidor_model::testing::{self, box_volume, serving_home};

    #[test]
    fn a_recent_repair_becomes_an_event_once() {
        let mut state = serving_home(3, 1);
        let mut record = ScrubRecord::default();
        assert!(new_repairs(&state, &box_volume(), &record, 1).is_empty());
        record.repairs.push(Repair { at_ms: 1, extent: 4, wrong: vec![2] });
        let undecided =
            Finding { at_ms: 1, groups: vec![vec![1], vec![2]], unreadable: vec![], undecided: true };
        record.open.insert(9, undecided);

        let radiators = vec!["bureau".to_owned()];
        let event =
            RadiatorEvent::ExtentRepaired { volume: box_volume(), extent: 4, radiators, repaired_ms: 1 };
        assert_eq!(new_repairs(&state, &box_volume(), &record, 1), [Fact::from(event.clone())]);
        assert!(new_repairs(&state, &box_volume(), &record, 1 + NEWS_AGE_MAX_MS).is_empty());
        testing::record(&mut state, 2, event);
        assert!(new_repairs(&state, &box_volume(), &record, 3).is_empty());
    }
}
