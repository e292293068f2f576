//! Places a running service to which home.yaml has given other volumes. The service keeps its old volumes until a
//! radiator has all the new ones in sync; then it is stopped and started with them.

use super::feasible::feasible;
use super::service::{ServiceCase, ServiceDecision};
use super::view::View;
use std::collections::BTreeSet;
use thermidor_model::placement::StopReason;
use thermidor_model::{NodeId, ServiceName};

/// Decides for a service whose volumes are to change. Returns `None` if it has those that home.yaml gives it.
pub(super) fn decide(case: &ServiceCase<'_>, active: NodeId) -> Option<ServiceDecision> {
    let view = case.view;
    let name = case.name;
    if !view.state.has_pending_volume_change(name) {
        return None;
    }

    let here = view.name(active);
    let is_welcome = |node: &NodeId| !case.must_leave(*node);

    // The order of preference: the radiator of a requested move, the present one unless the service must leave it, a
    // better one, the present one all the same, and any other.
    let stays = could_restart_here(case, active).then_some(active);
    let requested = case.service.requested_move.filter(|to| case.feasible(*to)).filter(is_welcome);
    let to = requested.or(stays.filter(is_welcome)).or_else(|| case.better_than(active)).or(stays);
    if let Some(to) = to.or_else(|| case.others(active).next().map(|r| r.node)) {
        return Some(case.stop(active, Some(to), StopReason::VolumesChanged));
    }

    // No radiator can start the service with its new volumes yet.
    let obstacle = feasible(view, name, case.spec, active).err();
    if view.report(active).is_some_and(|report| report.awaited_images.contains(name)) {
        return Some(case.stay(active, "it keeps its old volumes until its new image is there".into()));
    }
    let reason = obstacle.map_or_else(|| "they are not ready".into(), |o| o.hindrance.to_string());
    Some(
        case.stay(
            active,
            format!("no radiator has all the volumes that home.yaml gives it ({here}: {reason})"),
        ),
    )
}

/// Whether the service could start again where it is, with its new volumes.
fn could_restart_here(case: &ServiceCase<'_>, active: NodeId) -> bool {
    let view = case.view;
    let may_stay =
        view.state.members.get(&active).is_some_and(|member| view.forbidden(case.spec, member).is_none())
            && !view.state.is_powered_off(active);
    let Some(report) = view.report(active) else { return false };

    let is_ready = view
        .state
        .volumes_of(case.name)
        .all(|(name, volume)| volume.in_sync.contains(&active) && report.replicas.contains_key(name));
    let waits = other_users(view, case.name).next().is_some() && !is_circular(view, case.name);
    let has_image = !report.awaited_images.contains(case.name);
    may_stay && is_ready && has_image && !waits && view.broken_volume(case.name, active).is_none()
}

/// Services that still use volumes which now belong to this one.
fn other_users<'a>(
    view: &View<'a>,
    name: &'a ServiceName,
) -> impl Iterator<Item = &'a ServiceName> + use<'a> {
    let volumes = view.state.volumes_of(name).filter(move |(_, v)| v.service != *name && v.active.is_some());
    volumes.map(|(_, volume)| &volume.service)
}

/// Whether services exchange volumes in a circle: each waits for the next, so all of them have to stop first.
fn is_circular(view: &View<'_>, name: &ServiceName) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending: Vec<&ServiceName> = other_users(view, name).collect();
    while let Some(other) = pending.pop() {
        if other == name {
            return true;
        }
        if visited.insert(other) {
            pending.extend(other_users(view, other));
        }
    }
    false
}
