//! While one radiator has the only vote, a service on another one depends on both. The vote follows the main service, so
//! the other services follow that too.

use super::site::location;
use super::view::{View, principal, silence_ms};
use thermidor_model::spec::{HeatClass, RecipeSpec};
use thermidor_model::telemetry::Observed;
use thermidor_model::{NodeId, ServiceName, State};

/// The service whose radiator has the vote: the principal service, else the first one that has a place.
fn main_service(state: &State) -> Option<&ServiceName> {
    let mut names = state.spec().and_then(principal).into_iter().chain(state.services.keys());
    names.find(|name| state.services.get(*name).and_then(location).is_some())
}

/// Where the main service runs, or starts next.
pub(crate) fn main_radiator(state: &State) -> Option<NodeId> {
    let service = &state.services[main_service(state)?];
    service.active.or(location(service))
}

/// Whether the only vote would be of use on this radiator: it has a service, or the principal service's data.
pub(crate) fn can_use_vote(state: &State, node: NodeId) -> bool {
    let has_data = |name| state.volumes_of(name).all(|(_, volume)| volume.in_sync.contains(&node));
    state.services.values().any(|service| location(service) == Some(node))
        || state.spec().and_then(principal).is_none_or(has_data)
}

/// The main service, if the home stays with one voter. It does not while a third member may only be rebooting.
pub(super) fn followed<'a>(state: &'a State, observed: &Observed) -> Option<&'a ServiceName> {
    let powered = state.members.iter().filter(|(_, member)| !member.off.is_some_and(|off| off.power_off));
    let expected = powered.filter(|(node, _)| silence_ms(observed, **node) <= state.timing.forget_after_ms);
    (observed.voters.len() == 1 && expected.count() <= 2).then(|| main_service(state))?
}

/// The radiator on which a service belongs for that reason. Services that exist for their heat belong anywhere.
pub(super) fn place_of(view: &View<'_>, service: &ServiceName) -> Option<NodeId> {
    let (main, spec) = (view.followed?, view.spec.services.get(service)?);
    let is_free = main == service
        || view.group_of(service).contains(&main)
        || spec.heat == HeatClass::Elastic
        || spec.recipe == Some(RecipeSpec::Jobs);
    location(view.state.services.get(main)?).filter(|node| !is_free && view.is_reachable(*node))
}
