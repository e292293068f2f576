//! Checks the last copy of a volume after it has failed: the request goes to the radiator that has it, and its volume
//! process does the work.

use super::super::command_support::{find_volume, member};
use crate::command_errors::order_error;
use crate::member_call::{MemberCall, call};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::leader_view::LeaderView;
use thermidor_api::scrub::StartedCheck;
use thermidor_host::paths::Paths;
use thermidor_model::state::Volume;
use thermidor_model::telemetry::ReplicaState;
use thermidor_model::{NodeId, RadiatorName, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::VolumeControl;
use thermidor_volume::image_check::{CheckOptions, ImageCheck};

/// How long a radiator may take to answer; the check itself goes on.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to check a radiator's replica. Without options, only the progress is requested.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicaQuery(VolumeName, Option<CheckOptions>);

impl MemberCall for ReplicaQuery {
    const NAME: &'static str = "check-image";
    type Response = ImageCheck;
}

/// Handles the request of another member.
pub async fn handle(
    paths: &Paths,
    ReplicaQuery(volume, begin): ReplicaQuery,
) -> Result<ImageCheck, CommandError> {
    VolumeControl::new(&paths.run, volume).check_image(begin).await.map_err(order_error)
}

/// Begins to check a replica, or asks for the progress.
pub async fn query_holder(
    node: &Node,
    state: &State,
    volume: &VolumeName,
    holder: NodeId,
    begin: Option<CheckOptions>,
) -> Result<ImageCheck, CommandError> {
    let checked = call(node, holder, &ReplicaQuery(volume.clone(), begin), REQUEST_TIMEOUT).await;
    checked.map_err(|e| CommandError::from(e).context(state.name_of(holder)))
}

/// Begins to check the last copy of a volume. Returns `None` if it has not failed, so the replicas can be compared.
pub async fn begin(
    node: &Node,
    state: &State,
    leader: Option<&LeaderView>,
    volume: &VolumeName,
    on: Option<&RadiatorName>,
    accept_loss: bool,
) -> Result<Option<StartedCheck>, CommandError> {
    let record = find_volume(state, volume)?;
    let failed = failed_copies(volume, record, leader);
    let Some(holder) = holder(state, volume, &failed, on)? else { return Ok(None) };
    let failed_too = failed.into_iter().filter(|other| *other != holder).collect();
    query_holder(node, state, volume, holder, Some(CheckOptions { failed_too, accept_loss })).await?;
    Ok(Some(StartedCheck::Failed { node: holder, radiator: state.name_of(holder) }))
}

/// Returns the radiators with all data of a volume, if the replicas of all of them have failed. Otherwise the set is
/// empty, because the home uses the other replicas or waits for them.
fn failed_copies(volume: &VolumeName, record: &Volume, leader: Option<&LeaderView>) -> BTreeSet<NodeId> {
    let has_failed = |node: &NodeId| {
        let report = leader.and_then(|leader| leader.reports.get(node)?.replicas.get(volume));
        report.is_some_and(|replica| matches!(replica.state, ReplicaState::Failed(_)) && !replica.disk_full)
    };
    if !record.driver.is_folder() && record.in_sync.iter().all(has_failed) {
        record.in_sync.clone()
    } else {
        BTreeSet::new()
    }
}

/// The radiator whose replica is checked.
fn holder(
    state: &State,
    volume: &VolumeName,
    failed: &BTreeSet<NodeId>,
    on: Option<&RadiatorName>,
) -> Result<Option<NodeId>, CommandError> {
    if let Some(name) = on {
        let node = member(state, name)?;
        return if failed.contains(&node) {
            Ok(Some(node))
        } else {
            Err(CommandError::new(format!(
                "{name} does not have the last copy of {volume}, or it has not failed"
            ))
            .with_hint(format!("`thermidor volume show {volume}` shows all replicas")))
        };
    }

    if failed.len() > 1 {
        let names: Vec<String> = failed.iter().map(|node| state.name_of(*node)).collect();
        return Err(CommandError::new(format!(
            "the replicas of {volume} on {} have failed, and each had all data",
            names.join(" and ")
        ))
        .with_hint(format!("check one of them: `thermidor volume check {volume} --on {}`", names[0])));
    }
    Ok(failed.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use thermidor_model::telemetry::Report;
    use thermidor_model::testing::{box_volume, serving_home};

    /// What radiators report about their replicas.
    fn reported(states: &[(NodeId, ReplicaState)]) -> LeaderView {
        let report = |(node, state): &(NodeId, ReplicaState)| {
            let replica = json!({ "epoch": 1, "state": state, "behind_bytes": 0, "used_bytes": 0 });
            let report = json!({
                "node": node, "power_w": 0.0, "service_w": {}, "memory_free_bytes": 0, "cores": 1, "images": {},
                "instances": {}, "replicas": { "box": replica },
            });
            (*node, serde_json::from_value::<Report>(report).unwrap())
        };
        LeaderView { leader: 1, reports: states.iter().map(report).collect(), ..LeaderView::default() }
    }

    #[test]
    fn a_failed_replica_is_checked_only_if_no_other_one_has_all_data() {
        let mut state = serving_home(3, 1);
        let volume = box_volume();
        let failed = || ReplicaState::Failed("the disk failed".into());
        let choose = |state: &State, leader: &LeaderView, on: Option<&str>| {
            let on = on.map(|name| RadiatorName::new(name).unwrap());
            let copies = failed_copies(&volume, &state.volumes[&volume], Some(leader));
            holder(state, &volume, &copies, on.as_ref())
        };

        let two = reported(&[(1, failed()), (2, failed()), (3, ReplicaState::Following)]);
        assert_eq!(choose(&state, &two, None), Ok(None), "cave has all data");
        assert!(
            choose(&state, &two, Some("salon"))
                .unwrap_err()
                .to_string()
                .contains("salon does not have the last")
        );

        let all = reported(&[(1, failed()), (2, failed()), (3, failed())]);
        assert!(choose(&state, &all, None).unwrap_err().hint.unwrap().contains("--on salon"));
        assert_eq!(choose(&state, &all, Some("bureau")), Ok(Some(2)));

        state.volumes.get_mut(&volume).unwrap().in_sync = [1].into();
        assert_eq!(choose(&state, &two, None), Ok(Some(1)));
        assert_eq!(choose(&state, &reported(&[]), None), Ok(None), "salon has not reported");
    }

    #[test]
    fn a_replica_that_waits_for_room_is_not_checked_whatever_its_words_are() {
        let mut state = serving_home(3, 1);
        let volume = box_volume();
        state.volumes.get_mut(&volume).unwrap().in_sync = [1].into();
        let is_checked = |message: &str, disk_full| {
            let mut leader = reported(&[(1, ReplicaState::Failed(message.into()))]);
            leader.reports.get_mut(&1).unwrap().replicas.get_mut(&volume).unwrap().disk_full = disk_full;
            !failed_copies(&volume, &state.volumes[&volume], Some(&leader)).is_empty()
        };
        assert!(is_checked("no room", false) && !is_checked("no room", true));
    }
}
