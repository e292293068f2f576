//! Decides which radiator holds the home's floating address. The holder changes only once the old holder's lease has
//! surely ended. A holder is asked to release the address when it is off and the services have started elsewhere, or
//! when the principal service has settled on another radiator: clients then reach the service without a detour. In a
//! planned move the address goes along at once, so that the service's clients are cut only once.
//! All clients come in through the holder, so radiators on which the services' ports are open come first.

use super::Action;
use super::view::{View, within};
use thermidor_model::state::{Phase, Service};
use thermidor_model::telemetry::LeaseState;
use thermidor_model::{Command, NodeId, ServiceName, State};

/// How long a new leader keeps an address without a holder for the principal service, which may be starting.
const IDLE_WAIT_MS: u64 = 10_000;

/// How long the principal service must have run on one radiator before the address follows it.
const SETTLED_MS: u64 = 5_000;

/// Returns the principal service while it moves, and the radiator to which it takes the address along.
pub fn moves_with_address(state: &State) -> Option<(&ServiceName, NodeId)> {
    let spec = state.spec().filter(|spec| spec.address.is_some())?;
    let name = spec.principal()?;
    Some((name, state.services.get(name)?.moving?.to?))
}

pub(super) fn reconcile(view: &View<'_>, actions: &mut Vec<Action>) {
    let address = &view.state.address;
    if view.spec.address.is_none() {
        if address.holder.is_some() {
            actions.push(Action::Propose(Command::HoldAddress { epoch_was: address.epoch, to: None }));
        }
        return;
    }
    if view.observed.address_lease == LeaseState::Paused {
        return;
    }

    let has_lease_ended = view.observed.address_lease == LeaseState::Ended;
    let destination = moves_with_address(view.state).map(|(_, to)| to);
    let wanted = wanted_holder(view, next_active(view, actions).or(destination));
    let is_unfit = |holder: NodeId| {
        is_off(view, holder)
            || wanted.is_some_and(|w| blocked_services(view, w) < blocked_services(view, holder))
    };
    let must_release = address.holder.is_some_and(is_unfit) && !is_any_service_moving(view, actions);

    // A holder that is silent for a moment, as under a new leader, may be the one on which all ports are open.
    let follows_service = wanted.is_some_and(|w| {
        destination.or_else(|| settled_radiator(view)) == wanted
            && (blocked_services(view, w).1 == 0 || address.holder.is_some_and(|h| view.is_reachable(h)))
    });

    let mut hold = |to: Option<NodeId>| {
        actions.push(Action::Propose(Command::HoldAddress { epoch_was: address.epoch, to }));
    };
    match address.holder {
        None if has_lease_ended && wanted.is_some() => hold(wanted),
        // The same holder gets it again only after it released this epoch: until then it may still ask for that lease.
        Some(holder)
            if has_lease_ended && wanted.is_some_and(|w| w != holder || view.observed.address_given_back) =>
        {
            hold(wanted);
        }
        Some(holder)
            if !has_lease_ended
                && wanted.is_some_and(|w| w != holder)
                && (must_release || follows_service) =>
        {
            hold(None);
        }
        _ => {}
    }
}

/// Where the principal service runs, once it has been there for [`SETTLED_MS`].
fn settled_radiator(view: &View<'_>) -> Option<NodeId> {
    let (name, service) = view.principal().and_then(|name| view.state.services.get_key_value(name))?;
    let steady = service.phase == Phase::Run && !within(view.now, service.since_ms, SETTLED_MS);
    let active = service.active?;
    (steady && is_running_on(view, name, active)).then_some(active)
}

fn is_running_on(view: &View<'_>, service: &ServiceName, node: NodeId) -> bool {
    view.report(node).and_then(|r| r.instances.get(service)).is_some_and(|i| i.running)
}

/// Whether a service is moving: the address's holder has parked its clients, and would turn them away if it lost the
/// address. A service that does not start is waited for as long as clients are parked.
fn is_any_service_moving(view: &View<'_>, actions: &[Action]) -> bool {
    let begins_move =
        |action: &Action| matches!(action, Action::Propose(Command::Activate { .. } | Command::Stop { .. }));
    let is_under_way = |(name, service): (&ServiceName, &Service)| match service.active {
        _ if matches!(service.phase, Phase::Stop { .. }) => true,
        Some(active) => {
            !is_running_on(view, name, active)
                && within(view.now, service.since_ms, view.state.timing.park_timeout_ms)
        }
        None => false,
    };
    actions.iter().any(begins_move) || view.state.services.iter().any(is_under_way)
}

fn is_off(view: &View<'_>, node: NodeId) -> bool {
    view.is_shutting_down(node) || view.state.members.get(&node).is_some_and(|m| m.off.is_some())
}

/// Returns whether the principal service's port is blocked on a radiator, and for how many services that is so.
/// For the holder, a port that is blocked only for a moment does not count.
fn blocked_services(view: &View<'_>, node: NodeId) -> (bool, usize) {
    let holds = view.state.address.holder == Some(node);
    let is_blocked = |name: &ServiceName| {
        !view.state.overrides.stopped.contains(name)
            && view.blocked_port(name, node).is_some_and(|blocked| !holds || view.has_lasted(blocked))
    };
    let count = view.spec.services.keys().filter(|name| is_blocked(name)).count();
    (view.principal().is_some_and(is_blocked), count)
}

/// The least of [`blocked_services`] among the radiators that could hold the address and keep it.
fn fewest_blocked(view: &View<'_>) -> Option<(bool, usize)> {
    view.radiators()
        .filter(|(_, member)| !member.is_powered_off())
        .filter(|(id, _)| view.is_reachable(*id) && !view.lacks_guard(*id) && !view.is_shutting_down(*id))
        .map(|(id, _)| blocked_services(view, id))
        .min()
}

/// The radiator on which this plan activates the principal service.
fn next_active(view: &View<'_>, actions: &[Action]) -> Option<NodeId> {
    let principal = view.principal()?;
    actions.iter().find_map(|action| match action {
        Action::Propose(Command::Activate { service, to, .. }) if service == principal => Some(*to),
        _ => None,
    })
}

/// The radiator that should hold the address: the principal service's active or next active; else the present holder;
/// else any service's active; else, when no service started in time, any radiator, those that are on first.
/// A radiator is passed over if another one lets more clients in.
fn wanted_holder(view: &View<'_>, next: Option<NodeId>) -> Option<NodeId> {
    let services = &view.state.services;
    let fewest = fewest_blocked(view);
    let is_responsive =
        |node: &NodeId| view.is_reachable(*node) && view.answered_just_now(*node) && !view.lacks_guard(*node);
    let can_hold =
        |node: &NodeId| is_responsive(node) && fewest.is_none_or(|few| blocked_services(view, *node) <= few);

    let principal = next.or_else(|| view.principal().and_then(|name| services.get(name)?.active));
    let holder = view.state.address.holder.filter(|h| !is_off(view, *h));
    let awaits_principal = view.observed.leading_ms < IDLE_WAIT_MS
        && view.state.address.holder.is_none()
        && !principal.is_some_and(|node| is_responsive(&node));
    let staying = view.radiators().map(|(id, _)| id).filter(|id| !view.is_shutting_down(*id));
    let any = || staying.filter(can_hold).min_by_key(|id| (is_off(view, *id), *id));

    principal
        .filter(can_hold)
        .or(holder.filter(can_hold))
        .or_else(|| services.values().filter_map(|s| s.active).find(can_hold))
        .or_else(|| if awaits_principal { None } else { any() })
}
