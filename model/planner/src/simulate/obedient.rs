//! Radiators that do at once what the leader decides: what they report, and what their primaries propose.

use std::collections::BTreeMap;
use thermidor_model::state::{Service, Volume};
use thermidor_model::telemetry::{Instance, Readiness, ReplicaReport, ReplicaState, Report};
use thermidor_model::{Command, NodeId, State, VolumeName};

/// The report of a radiator on which everything works, without any measurement.
pub(crate) fn healthy_report(state: &State, node: NodeId) -> Report {
    let declared = state.spec().into_iter().flat_map(|spec| spec.services.keys());
    let actives = state.services.iter().filter(|(_, service)| service.active == Some(node));
    let replicas = state.volumes.iter().filter(|(_, volume)| volume.replicas.contains_key(&node));

    let instance = |service: &Service| Instance {
        epoch: service.epoch,
        running: true,
        healthy: Some(true),
        ..Instance::default()
    };
    let replica = |volume: &Volume| ReplicaReport {
        epoch: volume.epoch,
        state: if volume.active == Some(node) { ReplicaState::Active } else { ReplicaState::Following },
        behind_bytes: 0,
        used_bytes: 0,
        not_grown_bytes: 0,
        resyncs: BTreeMap::new(),
        scrub: None,
        unproved: false,
        torn: false,
        disk_full: false,
    };

    Report {
        node,
        memory_free_bytes: u64::MAX,
        cores: 2,
        images: declared.map(|name| (name.clone(), Readiness::Ready)).collect(),
        instances: actives.map(|(name, service)| (name.clone(), instance(service))).collect(),
        replicas: replicas.map(|(name, volume)| (name.clone(), replica(volume))).collect(),
        ..Report::default()
    }
}

/// What a volume's primary proposes next: an unreachable replica leaves the in-sync set, any other joins it.
pub(crate) fn replica_change(
    name: &VolumeName,
    volume: &Volume,
    is_alive: impl Fn(NodeId) -> bool,
    is_broken: impl Fn(NodeId) -> bool,
) -> Option<Command> {
    volume.active.filter(|active| is_alive(*active))?;
    let epoch = volume.epoch;
    let set_was = volume.set_version;

    if let Some(&node) = volume.in_sync.iter().find(|n| !is_alive(**n)) {
        return Some(Command::DropFromSet {
            volume: name.clone(),
            epoch,
            set_was,
            node,
            passed_over_at: None,
        });
    }

    let is_behind = |n: NodeId| !volume.in_sync.contains(&n) && is_alive(n) && !is_broken(n);
    let (&node, &id) = volume.replicas.iter().find(|(n, _)| is_behind(**n))?;
    Some(Command::JoinSet { volume: name.clone(), epoch, set_was, node, id })
}
