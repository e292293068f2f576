//! When services get networks of their own. Earlier versions had all on the engine's default bridge, with the LAN open,
//! and an upgrade alone does not change that.

use super::{Difference, RESTARTS};
use thermidor_model::spec::{HomeSpec, RecipeSpec, ServiceSpec};
use thermidor_model::{Feature, State};

const STAY_SHARED: &str = "the services still share one network, and reach one another and the LAN. To give each its \
    own, write `lan: true` for those that need the LAN, or `lan: false` for any one, and run `thermidor apply` on a terminal";

/// Gives every service its own network, and adds those that run without one to the plan. If the plan is empty they
/// stay as they are: the same file means the same after an upgrade. So they do if nobody `can_be_asked`, unless the
/// file has a key that needs own networks; then this returns a warning.
#[must_use]
pub fn separate_networks(
    spec: &mut HomeSpec,
    state: &State,
    plan: &mut Difference,
    can_be_asked: bool,
) -> Option<&'static str> {
    if !state.has(Feature::OwnNetworks) {
        return None;
    }
    let changes = !plan.changes.is_empty();
    let has_shared = state.spec().is_some_and(|old| old.services.values().any(|was| !was.own_network));
    let needs_them = spec.gateway.is_some() || spec.services.values().any(needs_own_network);
    if changes && has_shared && !can_be_asked && !needs_them {
        return Some(STAY_SHARED);
    }
    let renamed = state.renamed(spec);
    for (name, service) in &mut spec.services {
        let former = renamed.iter().find(|(_, heir)| *heir == name).map_or(name, |(former, _)| former);
        let was = state.declared_service(former);
        let is_shared = was.is_some_and(|was| !was.own_network);
        service.own_network = changes || !is_shared;
        if is_shared && changes {
            let loss = match service.reaches_lan() {
                true => "other services only at their published ports",
                false => "only the internet and published ports; `lan: true` keeps the LAN open",
            };
            let memory = match service.memory_max_bytes {
                Some(_) => "",
                None => ". Without `mem_limit` it gets at most three quarters of a radiator's memory",
            };
            let consequence = format!("{RESTARTS}, and then reaches {loss}{memory}");
            plan.lose(format!("services.{name}"), "shared network", "its own", consequence);
        }
    }
    None
}

/// Whether it has a key that came with own networks or after them.
fn needs_own_network(service: &ServiceSpec) -> bool {
    let is_later_recipe = match &service.recipe {
        Some(RecipeSpec::Mail(settings)) => {
            thermidor_model::spec::older_members::first_new_key(settings).is_some()
        }
        recipe => matches!(recipe, Some(RecipeSpec::Web(_))),
    };
    service.lan.is_some() || !service.web.is_empty() || is_later_recipe
}
