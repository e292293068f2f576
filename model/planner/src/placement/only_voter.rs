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

/// Whether the only vote would be of use on this radiator: it has a service, or the principal service's data.
pub(crate) fn can_use_vote(state: &State, node: NodeId) -> bool {
    let has_data = |name| state.volumes_of(name).all(|(_, volume)| volume.in_sync.contains(&node));
    state.services.values().any(|service| location(service) == Some(node))
        || state.spec().and_then(principal).is_none_or(has_data)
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
