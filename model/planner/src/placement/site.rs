//! Chooses the *site* of a group of apps: the radiator on which the most of them can run.

use super::REPEATED_LOSS_MS;
use super::feasible::{Obstacle, Remedy, feasible, feasible_on_request};
use super::rank::rank;
use super::view::{View, location, within};
use std::cmp::Reverse;
use thermidor_model::placement::Hindrance;
use thermidor_model::state::Phase;
use thermidor_model::telemetry::{ENGINE_AWAY_TIMEOUT_MS, LeaseState};
use thermidor_model::{NodeId, ServiceName};

fn has_lost_lease(view: &View<'_>, app: &ServiceName, node: NodeId) -> bool {
    view.state.services[app].active == Some(node) && view.observed.leases.get(app) == Some(&LeaseState::Ended)
}

/// What keeps an app from running on a radiator. The obstacle is transient unless the group should look for another
/// radiator.
pub(super) fn obstacle(view: &View<'_>, app: &ServiceName, node: NodeId) -> Option<Obstacle> {
    let spec = view.spec.services.get(app)?;
    let service = view.state.services.get(app)?;
    let lasting = |hindrance| Some(Obstacle { hindrance, is_transient: false, remedy: Remedy::Replica });

    // The project that is imported still has the ports.
    let check = if view.state.awaits_data(app) { feasible } else { feasible_on_request };
    let Err(mut obstacle) = check(view, app, spec, node) else {
        let since = |span_ms| within(view.now, service.since_ms, span_ms);
        let is_unsteady =
            service.phase == Phase::Run && since(REPEATED_LOSS_MS) && !since(view.start_grace_ms());
        return if is_unsteady && has_lost_lease(view, app, node) {
            lasting(Hindrance::LosesLease)
        } else {
            None
        };
    };

    let elsewhere = view.state.volumes_of(app).find(|(_, volume)| {
        !volume.replicas.contains_key(&node) && volume.replicas.len() >= volume.replicas_wanted as usize
    });
    if let Some((name, _)) = elsewhere
        && obstacle.is_transient
    {
        return lasting(Hindrance::ReplicasElsewhere { volume: name.clone() });
    }

    // A new image that can't be had does not stop the old one.
    let report = view.report(node).filter(|report| report.engine_away_ms < ENGINE_AWAY_TIMEOUT_MS);
    obstacle.is_transient |= matches!(obstacle.remedy, Remedy::Correct(_))
        && report.and_then(|report| report.instances.get(app)).is_some_and(|instance| instance.running);
    Some(obstacle)
}

pub(super) fn can_stay(view: &View<'_>, app: &ServiceName, node: NodeId) -> bool {
    obstacle(view, app, node).is_none_or(|obstacle| obstacle.is_transient)
}

pub(super) fn folders_of<'a>(
    view: &View<'a>,
    app: &ServiceName,
) -> impl Iterator<Item = &'a ServiceName> + use<'a> {
    view.state.declared_app(app).into_iter().flat_map(|app| app.shared_folders())
}

/// Returns how many apps satisfy `can_run` together with their folders, and whether the radiator is on.
fn score(
    view: &View<'_>,
    group: &[&ServiceName],
    node: NodeId,
    can_run: impl Fn(&ServiceName) -> bool,
) -> (usize, bool) {
    let able = group.iter().filter(|app| can_run(app) && folders_of(view, app).all(&can_run));
    (able.count(), view.state.members.get(&node).is_some_and(|member| member.off.is_none()))
}

/// The radiator that has the most of the group, and has not failed.
pub(super) fn present(view: &View<'_>, group: &[&ServiceName]) -> Option<NodeId> {
    let occupied = view.radiators().filter_map(|(node, _)| {
        let has_failed = (!view.answered_just_now(node) || view.lacks_guard(node))
            && group.iter().any(|app| has_lost_lease(view, app, node));
        let there =
            || group.iter().map(|app| &view.state.services[*app]).filter(|it| location(it) == Some(node));
        let since_ms = there().map(|service| service.since_ms).min()?;
        if has_failed {
            return None;
        }
        Some((Reverse(there().count()), since_ms, node))
    });
    occupied.min().map(|(.., node)| node)
}

/// The best radiator, if it is better than the present one. Transient obstacles are ignored only on the present one,
/// so an image that arrives elsewhere first moves nothing, and every move raises the score.
pub(super) fn better(view: &View<'_>, group: &[&ServiceName], present: Option<NodeId>) -> Option<NodeId> {
    let score_to_beat =
        present.map_or((0, true), |node| score(view, group, node, |app| can_stay(view, app, node)));
    let first = *group.first()?;
    if score_to_beat >= (group.len(), true) {
        return None;
    }

    let scored = view.radiators().filter_map(|(node, _)| {
        let score = score(view, group, node, |app| obstacle(view, app, node).is_none());
        let rank = rank(view, first, &view.spec.services[first], node);
        // A radiator that has not answered just now may be the one that has failed.
        (score > score_to_beat && score.0 > 0 && view.answered_just_now(node)).then_some((
            Reverse(score),
            rank,
            node,
        ))
    });
    scored.min().map(|(.., node)| node)
}

/// What keeps the other apps of the group from coming along. An app that can't run where it is holds nobody back.
pub(super) fn obstacle_of_group(view: &View<'_>, app: &ServiceName, to: NodeId) -> Option<Obstacle> {
    let obstacles = view.group_of(app).iter().filter(|other| **other != app).filter_map(|other| {
        let cause = obstacle(view, other, to)?;
        view.state.services[*other].active.filter(|node| can_stay(view, other, *node))?;
        Some(Obstacle {
            hindrance: Hindrance::Companion { app: (*other).clone(), hindrance: Box::new(cause.hindrance) },
            ..cause
        })
    });
    obstacles.min_by_key(|obstacle| obstacle.is_transient)
}
