//! While one radiator has the only vote, a service on another one depends on both. The vote follows the main service, so
//! the other services follow that too.

use super::view::{View, location, main_service, principal};
use thermidor_model::spec::{HeatClass, RecipeSpec};
use thermidor_model::{NodeId, ServiceName, State};

/// Where the main service runs, or starts next.
pub(crate) fn main_radiator(state: &State) -> Option<NodeId> {
    let service = &state.services[main_service(state)?];
    service.active.or(location(service))
}

/// Whether this radiator may get the only vote: it has the principal service's data. Any may if none has that, or if a
/// person has powered off all radiators with replicas, because there is nothing to wait for then.
pub(crate) fn can_use_vote(state: &State, node: NodeId) -> bool {
    let Some(name) = state.spec().and_then(principal) else { return true };
    let holders = state.members_with_data(name);
    let has_replicas = |id: &NodeId| state.volumes_of(name).all(|(_, it)| it.replicas.contains_key(id));
    let is_awaited = state.radiators().any(|(id, member)| !member.is_powered_off() && has_replicas(id));
    holders.contains(&node) || holders.is_empty() || !is_awaited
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
