//! Snapshots of volumes: the request goes to the radiator that is named, or to the most suitable one, and its volume
//! process does the work.

use super::super::command_support::{find_volume, member};
use super::write_back;
use crate::command_errors::order_error;
use crate::member_call::{MemberCall, MemberError, call};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use thermidor_api::status::{SnapshotLine, SnapshotList};
use thermidor_api::{CommandError, SnapshotCommand};
use thermidor_host::paths::Paths;
use thermidor_model::state::Volume;
use thermidor_model::{NodeId, RadiatorName, SnapshotName, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::ControlError;
use thermidor_volume::control::VolumeControl;
use thermidor_volume::snapshot::SnapshotView;

/// How long a radiator may take to list its snapshots.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a radiator may take for anything else: it may have to replay a journal or wait for a flush.
const ACTION_TIMEOUT: Duration = Duration::from_secs(50);

/// A request to one radiator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotRequest {
    volume: VolumeName,
    order: SnapshotCommand,
}

impl MemberCall for SnapshotRequest {
    const NAME: &'static str = "snapshot";
    type Response = SnapshotResponse;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SnapshotResponse {
    /// The snapshots that the radiator has listed or taken.
    pub snapshots: Vec<SnapshotView>,
    mount: Option<PathBuf>,
}

/// Handles the request of another member.
pub async fn handle(paths: &Paths, request: SnapshotRequest) -> Result<SnapshotResponse, CommandError> {
    carry_out(paths, request).await.map_err(order_error)
}

async fn carry_out(paths: &Paths, request: SnapshotRequest) -> Result<SnapshotResponse, ControlError> {
    let control = VolumeControl::new(&paths.run, request.volume);
    let mut response = SnapshotResponse::default();
    match request.order {
        SnapshotCommand::List => response.snapshots = control.snapshots().await?,
        SnapshotCommand::Take { name } => response.snapshots.push(control.take_snapshot(name).await?),
        SnapshotCommand::Mount { name } => response.mount = Some(control.mount_snapshot(name).await?),
        SnapshotCommand::Unmount { name } => control.unmount_snapshot(name).await?,
        SnapshotCommand::Remove { name } => control.remove_snapshot(name).await?,
    }
    Ok(response)
}

/// Has a radiator carry out an order.
pub async fn call_radiator(
    node: &Node,
    holder: NodeId,
    volume: &VolumeName,
    order: SnapshotCommand,
) -> Result<SnapshotResponse, MemberError> {
    let timeout = if order == SnapshotCommand::List { LIST_TIMEOUT } else { ACTION_TIMEOUT };
    call(node, holder, &SnapshotRequest { volume: volume.clone(), order }, timeout).await
}

/// Carries out a request about snapshots. Returns a [`SnapshotList`] with all of them, or with the one that was
/// changed.
pub async fn snapshot(
    node: &Node,
    state: &State,
    volume: &VolumeName,
    on: Option<&RadiatorName>,
    order: SnapshotCommand,
) -> Result<SnapshotList, CommandError> {
    let record = find_volume(state, volume)?;
    if record.driver.is_folder() {
        let error = format!("{volume} is {}: only replicated volumes have snapshots", record.driver);
        return Err(CommandError::new(error));
    }

    let on = on.map(|name| holder(state, volume, record, name)).transpose()?;
    let holder = match (&order, on) {
        (SnapshotCommand::List, _) => {
            let holders = on.map_or_else(|| record.replicas.keys().copied().collect(), |node| vec![node]);
            return Ok(list(node, state, volume, holders).await);
        }
        (_, Some(holder)) => holder,
        (SnapshotCommand::Take { .. }, None) => {
            best_holder(record, node.id()).ok_or_else(|| no_copy_error(volume))?
        }
        (
            SnapshotCommand::Mount { name }
            | SnapshotCommand::Unmount { name }
            | SnapshotCommand::Remove { name },
            None,
        ) => {
            let all = list(node, state, volume, record.replicas.keys().copied().collect()).await;
            let found = find_holder(&all, volume, name, &state.name_of(node.id()))?;
            RadiatorName::new(found)
                .ok()
                .and_then(|name| state.node(&name))
                .ok_or_else(|| no_copy_error(volume))?
        }
    };

    let radiator = state.name_of(holder);
    let warning = match order {
        SnapshotCommand::Take { .. } => write_back::before_snapshot(node, state, &record.service).await,
        _ => None,
    };
    let response = call_radiator(node, holder, volume, order).await;
    let response = response.map_err(|e| CommandError::from(e).context(&radiator))?;
    let items = response.snapshots.into_iter().map(|s| SnapshotLine::of(&radiator, s)).collect();
    Ok(SnapshotList { items, silent: vec![], radiator: Some(radiator), mount: response.mount, warning })
}

async fn list(node: &Node, state: &State, volume: &VolumeName, holders: Vec<NodeId>) -> SnapshotList {
    let requests = holders.into_iter().map(|holder| async move {
        (state.name_of(holder), call_radiator(node, holder, volume, SnapshotCommand::List).await)
    });

    let mut list = SnapshotList::default();
    for (radiator, response) in futures::future::join_all(requests).await {
        match response {
            Ok(response) => {
                list.items.extend(response.snapshots.into_iter().map(|s| SnapshotLine::of(&radiator, s)));
            }
            Err(error) => list.silent.push(format!("{radiator}: {error}")),
        }
    }
    list.items.sort_by(|a, b| (a.taken_ms, &a.radiator).cmp(&(b.taken_ms, &b.radiator)));
    list
}

fn no_copy_error(volume: &VolumeName) -> CommandError {
    CommandError::advised(
        format!("no radiator has an up-to-date copy of {volume}"),
        ": ",
        format!("see `thermidor volume show {volume}`"),
    )
}

/// The radiator that was named, if it has a replica.
fn holder(
    state: &State,
    volume: &VolumeName,
    record: &Volume,
    name: &RadiatorName,
) -> Result<NodeId, CommandError> {
    let node = member(state, name)?;
    if record.replicas.contains_key(&node) {
        return Ok(node);
    }
    let holders: Vec<String> = record.replicas.keys().map(|n| state.name_of(*n)).collect();
    Err(CommandError::new(format!(
        "{name} has no replica of {volume}. Radiators that have one: {}",
        holders.join(", ")
    )))
}

/// Where a snapshot is taken if no radiator is named: here if this replica is in sync, else on the primary.
fn best_holder(record: &Volume, me: NodeId) -> Option<NodeId> {
    let in_sync = |node: &NodeId| record.in_sync.contains(node);
    Some(me).filter(in_sync).or(record.active.filter(in_sync)).or(record.in_sync.first().copied())
}

/// The radiator that has a snapshot of that name: this one, or the only one.
fn find_holder(
    list: &SnapshotList,
    volume: &VolumeName,
    name: &SnapshotName,
    me: &str,
) -> Result<String, CommandError> {
    let mut found: Vec<&str> =
        list.items.iter().filter(|s| s.name == name.as_str()).map(|s| s.radiator.as_str()).collect();
    found.dedup();

    match found.as_slice() {
        [one] => Ok((*one).to_string()),
        several if several.contains(&me) => Ok(me.to_string()),
        [] => {
            let silent = match list.silent.as_slice() {
                [] => String::new(),
                silent => format!(" (no answer from {})", silent.join("; ")),
            };
            Err(CommandError::advised(
                format!("there is no snapshot {name} of {volume}"),
                ": ",
                format!("`thermidor volume snapshots {volume}` lists them{silent}"),
            ))
        }
        several => Err(CommandError::advised(
            format!("{} each have a snapshot {name} of {volume}", several.join(" and ")),
            ": ",
            "choose one with --on",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{box_volume, serving_home};

    fn list(of: &[(&str, &str)]) -> SnapshotList {
        let line = |(radiator, name): &(&str, &str)| SnapshotLine {
            radiator: (*radiator).into(),
            name: (*name).into(),
            taken_ms: 1,
            way: "reflink".into(),
            epoch: 1,
            kept_bytes: 0,
            mounted: None,
            lost: None,
        };
        SnapshotList { items: of.iter().map(line).collect(), ..SnapshotList::default() }
    }

    #[test]
    fn a_snapshot_is_looked_for_where_it_is() {
        let volume = box_volume();
        let name = SnapshotName::new("s").unwrap();
        let found =
            |of: &[(&str, &str)]| find_holder(&list(of), &volume, &name, "salon").map_err(|e| e.to_string());
        assert_eq!(found(&[("bureau", "s"), ("salon", "t")]), Ok("bureau".into()));
        assert_eq!(found(&[("bureau", "s"), ("salon", "s")]), Ok("salon".into()));
        assert!(found(&[("bureau", "s"), ("ballon", "s")]).unwrap_err().contains("choose one with --on"));
        assert!(found(&[("bureau", "t")]).unwrap_err().contains("thermidor volume snapshots box"));
    }

    #[test]
    fn it_is_taken_here_if_this_replica_is_in_sync_else_on_the_active() {
        let mut record = serving_home(3, 1).volumes[&box_volume()].clone();
        let active = record.active;
        assert_eq!(best_holder(&record, 2), Some(2));
        record.in_sync.remove(&2);
        assert_eq!(best_holder(&record, 2), active);
        record.in_sync.clear();
        assert_eq!(best_holder(&record, 2), None);
    }

    #[test]
    fn an_error_names_the_radiators_that_have_a_replica() {
        let mut state = serving_home(3, 1);
        state.volumes.get_mut(&box_volume()).unwrap().replicas.remove(&2);
        let record = state.volumes[&box_volume()].clone();
        let second = RadiatorName::new(state.name_of(2)).unwrap();
        let refused = holder(&state, &box_volume(), &record, &second).unwrap_err().to_string();
        assert!(refused.contains("has no replica of box") && refused.contains("salon"), "{refused}");
    }
}
