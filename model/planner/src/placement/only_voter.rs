//! Keeps services together while only one radiator votes in Raft. A service on another radiator would depend on both
//! machines. The vote follows the main service (see [`main_service`]), so the other services follow that service too.

use super::view::{View, location, main_service};
use thermidor_model::spec::{HeatClass, RecipeSpec};
use thermidor_model::{NodeId, ServiceName, State};

/// Where the main service runs, or starts next.
pub(crate) fn main_radiator(state: &State) -> Option<NodeId> {
    let service = &state.services[main_service(state)?];
    service.active.or(location(service))
}

/// The only voter's radiator, if the service should follow the vote. Services that exist for their heat need not.
pub(super) fn place_of(view: &View<'_>, service: &ServiceName) -> Option<NodeId> {
    let main = view.followed?;
    let spec = view.spec.services.get(service)?;
    let is_free = main == service
        || view.group_of(service).contains(&main)
        || spec.heat == HeatClass::Elastic
        || spec.recipe == Some(RecipeSpec::Jobs);
    let node = location(view.state.services.get(main)?)?;
    (!is_free && view.is_reachable(node)).then_some(node)
}
