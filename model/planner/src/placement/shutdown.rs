//! A machine that shuts down hands over its services, the floating address and its vote. The shutdown appears only in
//! its reports, so its next boot has nothing to undo.

use super::feasible::feasible;
use super::service::{ServiceCase, ServiceDecision};
use super::view::{has_shutdown_lasted, is_handing_over, location};
use crate::voters::is_reachable;
use thermidor_model::placement::{Compulsion, StopReason, Unwelcome};
use thermidor_model::state::Phase;
use thermidor_model::telemetry::Observed;
use thermidor_model::{NodeId, State};

/// How long a service waits for another radiator to become ready for it.
const STANDBY_TIMEOUT_MS: u64 = 20_000;

/// The radiators that answer, and keep their power as far as the leader knows.
fn staying<'a>(state: &'a State, observed: &'a Observed) -> impl Iterator<Item = NodeId> + 'a {
    let powered = state.radiators().filter(|(_, member)| !member.is_powered_off());
    let stays = |node: &NodeId| observed.shutdown_ms(*node).is_none() && is_reachable(observed, *node);
    powered.map(|(node, _)| *node).filter(stays)
}

/// Changes the usual decision, so that no service stays on a radiator that shuts down.
pub(super) fn amend(case: &ServiceCase<'_>, usual: ServiceDecision) -> ServiceDecision {
    let view = case.view;
    let name = case.name;
    let active = match case.service.active {
        Some(active) if case.service.phase == Phase::Run && view.is_shutting_down(active) => active,
        _ => return usual,
    };

    let here = view.name(active);
    if !is_handing_over(view.state, view.observed, active) {
        return (vec![], format!("{name} is about to leave {here}, which is shutting down"));
    }
    if !usual.0.is_empty() {
        return usual;
    }

    // Even a radiator that is off, or on which the service has crashed, is better than none.
    if let Some(to) = case.others(active).next() {
        return case.leave(active, to.node, Compulsion::Unwelcome(Unwelcome::ShuttingDown));
    }

    let others: Vec<NodeId> = staying(view.state, view.observed).collect();
    let may_get_ready =
        |node: &NodeId| feasible(view, name, case.spec, *node).is_err_and(|it| it.is_transient);
    if others.iter().any(may_get_ready)
        && !has_shutdown_lasted(view.state, view.observed, active, STANDBY_TIMEOUT_MS)
    {
        return (
            vec![],
            format!("{name} leaves {here}, which is shutting down, once another radiator is ready"),
        );
    }

    // When the whole home shuts down, this is a restart, of which nobody is notified.
    case.stop(active, others.is_empty().then_some(active), StopReason::ShuttingDown)
}

/// What a radiator that shuts down still waits for. Returns `None` if it may lose its power.
pub fn awaited_at_shutdown(state: &State, observed: &Observed, node: NodeId) -> Option<String> {
    // The services of other machines that shut down may need its vote and its replicas to end cleanly.
    let is_leaving = |active: NodeId| active == node || observed.shutdown_ms(active).is_some();
    if let Some((name, _)) = state.services.iter().find(|(_, it)| it.active.is_some_and(is_leaving)) {
        return Some(format!("{name} to stop"));
    }

    // This holds even if both shut down: either would otherwise need its partner or the place to start again.
    if observed.has_stand_in() && observed.voters.contains(&node) {
        return Some("the tie-breaker to disarm".into());
    }

    let others = || staying(state, observed).filter(move |other| *other != node);
    let has_heir = others().any(|other| state.can_use_vote(other));
    if has_heir && (observed.leader == node || observed.voters.contains(&node)) {
        return Some("another radiator to take its vote".into());
    }

    // Other voters keep the other services running, and those need the address.
    let has_service = |other: NodeId| state.services.values().any(|it| location(it) == Some(other));
    let goes_on = observed.voters.iter().any(|voter| *voter != node) && others().any(has_service);
    if !has_heir && !goes_on {
        return None;
    }
    let has_address =
        state.spec().is_some_and(|spec| spec.address.is_some()) && state.superseded_by().is_none();
    (has_address && state.address.holder.is_none_or(|holder| holder == node))
        .then(|| "another radiator to take the floating address".into())
}
