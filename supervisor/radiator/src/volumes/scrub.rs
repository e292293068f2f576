//! Compares the replicas of a volume: the request goes to the primary, and what the comparison finds becomes an event,
//! once.

use super::super::command_support::{find_volume, tell};
use crate::member_call::{MemberCall, call};
use crate::observed::SharedObserved;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::scrub::StartedCheck;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::tick;
use thermidor_model::VolumeName;
use thermidor_model::memory::FINDINGS_TOPIC;
use thermidor_model::scrub::ScrubRecord;
use thermidor_model::state::{State, Weight};
use thermidor_model::telemetry::ReplicaState;
use thermidor_raft::Node;
use thermidor_volume::control::{ControlError, VolumeControl};
use tracing::warn;

/// How long another radiator may take to start the comparison.
const BEGIN_MAX: Duration = Duration::from_secs(10);
/// How often the results are read.
const EVERY: Duration = Duration::from_secs(1);

/// Answered with the number of the pass.
#[derive(Debug, Serialize, Deserialize)]
pub struct BeginCheck(VolumeName);

impl MemberCall for BeginCheck {
    const NAME: &'static str = "check";
    type Answer = u64;
}

/// Starts comparing a volume's replicas: [`StartedCheck::Pass`].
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
    let pass = call(node, active, &BeginCheck(volume.clone()), BEGIN_MAX)
        .await
        .map_err(|e| CommandError::new(format!("{} did not start the check: {e}", state.name_of(active))))?;
    Ok(StartedCheck::Pass(pass))
}

async fn record_findings(node: &Node, shared: &SharedObserved, told: &mut BTreeSet<String>) {
    let state = node.state().borrow();
    let found: Vec<(VolumeName, ScrubRecord)> = {
        let found = shared.lock();
        let here = found.replicas.iter().filter(|(_, r)| r.state == ReplicaState::Active);
        here.filter_map(|(volume, r)| Some((volume.clone(), r.scrub.clone()?))).collect()
    };
    for (volume, record) in found {
        for text in sentences(&state, &volume, &record) {
            let key = format!("{FINDINGS_TOPIC}/{volume}");
            // The home also remembers what another primary reported, or this daemon before its restart.
            if told.contains(&text) || state.told_under(&key).iter().any(|event| event.text == text) {
                continue;
            }
            warn!("{text}");
            if !tell(node, Weight::Mail, key, text.clone()).await {
                return;
            }
            told.insert(text);
        }
    }
}

/// The events about repairs. What could not be repaired is a problem of the verdict.
fn sentences(state: &State, volume: &VolumeName, record: &ScrubRecord) -> Vec<String> {
    let name = |node| state.name_of(node);
    record.repairs.iter().map(|repair| format!("{volume}: {}", repair.describe(name))).collect()
}

/// Reports for as long as the daemon lives.
pub async fn run(node: Node, shared: SharedObserved) {
    let mut told = BTreeSet::new();
    loop {
        tick(EVERY).await;
        record_findings(&node, &shared, &mut told).await;
    }
}

/// Answers a request of another member.
pub async fn answer(paths: &Paths, BeginCheck(volume): BeginCheck) -> Result<u64, ControlError> {
    VolumeControl::new(&paths.run, volume).check().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::scrub::{Finding, Repair};
    use thermidor_model::testing::{box_volume, serving_home};

    #[test]
    fn scrub_events_name_the_radiators() {
        let state = serving_home(3, 1);
        let mut record = ScrubRecord::default();
        assert!(sentences(&state, &box_volume(), &record).is_empty());
        record.repairs.push(Repair { at_ms: 1, extent: 4, wrong: vec![2] });
        let undecided =
            Finding { at_ms: 1, groups: vec![vec![1], vec![2]], unreadable: vec![], undecided: true };
        record.open.insert(9, undecided);
        assert_eq!(
            sentences(&state, &box_volume(), &record),
            ["box: MiB 4 was wrong on bureau and was repaired from another replica"]
        );
    }
}
